//! The routing table: maps hosts and paths to rules, and hosts to TLS Secrets. A lookup costs a few hash lookups,
//! however many routes there are. No I/O.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#path-types>

mod conditions;
mod guards;
mod lookup;
mod patterns;
mod rule;

pub(crate) use conditions::{Attachment, Conditions, Criteria, Entrance, Expected, covers};
pub(crate) use guards::Scope;
pub(crate) use lookup::{Miss, Query};
pub(crate) use patterns::{Regexes, literal_prefix};
pub(crate) use rule::{Rank, Rule};

use crate::filters::client_certificate::ClientAuth;
use crate::path::{ACME_PREFIX, normalize, without_trailing_slashes};
use crate::settings::Settings;
use crate::termination::Termination;
use guards::Guards;
use kubus_api::acme::{Challenge, DomainOwners};
use lookup::Owners;
use patterns::PrefixIndex;
use regex::bytes::Regex;
use rustls::sign::CertifiedKey;
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

/// Namespace and name.
pub type Key = (String, String);

/// The destination of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The Ingress that defines the route.
    pub ingress: Key,
    /// The Service and port in the Ingress's namespace, such as `web:80`.
    pub service: String,
    /// The endpoint addresses.
    pub backends: Vec<SocketAddr>,
    /// The settings from the Ingress's annotations.
    pub settings: Settings,
}

/// Paths of one host.
#[derive(Debug, Default)]
pub struct Paths {
    /// Keyed by normalized path. The first rule whose conditions hold wins.
    exact: HashMap<Vec<u8>, Vec<Arc<Rule>>>,
    /// Keyed by normalized path without a trailing slash.
    prefixes: HashMap<Vec<u8>, Vec<Arc<Rule>>>,
    /// No key in `prefixes` is longer.
    longest_prefix: usize,
    /// The paths that also match a part of a segment.
    string_prefixes: PrefixIndex<(Vec<u8>, Arc<Rule>)>,
    patterns: PrefixIndex<(Arc<Regex>, Rank, Arc<Rule>)>,
    /// Used if no path matches.
    default_backend: Option<Arc<Rule>>,
    /// The namespaces of the Ingresses that name this host, the oldest first.
    pub(crate) ingress_owners: Vec<String>,
    /// The namespaces of the routes that name it, and of their Gateways.
    pub(crate) gateway_owners: BTreeSet<String>,
    /// The namespaces that ask for an automatic certificate for it.
    pub(crate) acme_owners: Vec<String>,
    pub(crate) guards: Guards,
    /// A client's certificate must satisfy all of these.
    pub(crate) client_auth: Vec<Arc<ClientAuth>>,
    /// The TLS settings of the HTTPS listeners that have this hostname, by entrance.
    pub(crate) terminations: Vec<(Entrance, Arc<Termination>)>,
    /// The namespaces that have those listeners or have attached a route to them, each with its hostname.
    pub(crate) termination_users: Vec<(Entrance, String, String)>,
    /// The rules of TLSRoutes, the oldest first.
    pub(crate) streams: Vec<(Arc<Attachment>, Arc<Rule>)>,
    /// In [`Table::anywhere`] only: all HTTPS listeners, and the entrances of all TLS listeners.
    pub(crate) listeners: Vec<Arc<Attachment>>,
    pub(crate) stream_entrances: BTreeSet<Entrance>,
    /// In [`Table::anywhere`] only: the challenges of Kubus' own ACME controller.
    pub(crate) challenges: Vec<Challenge>,
    /// In [`Table::anywhere`] only: the reserved domains, the certificate in use for each host, and the Ingresses that opt
    /// out of the redirect to HTTPS.
    pub(crate) owners: DomainOwners,
    pub(crate) served: HashMap<String, Arc<CertifiedKey>>,
    pub(crate) allowing_http: BTreeSet<Key>,
    /// In [`Table::anywhere`] only: the names in the rules and TLS entries of the Ingresses without the default HSTS.
    pub(crate) own_hsts: BTreeSet<String>,
}

/// How a path is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// The whole path must match.
    Exact,
    /// Matches whole path segments.
    Prefix,
}

impl Paths {
    /// Adds a path, unless it already has a route.
    pub fn add(&mut self, path: &str, kind: PathKind, route: Arc<Route>) {
        self.add_rule(path, kind, Rule::plain(route));
    }

    /// Sets the default backend, unless there already is one.
    pub fn set_default(&mut self, route: Arc<Route>) {
        self.set_default_rule(Rule::plain(route));
    }

    pub(crate) fn add_rule(&mut self, path: &str, kind: PathKind, rule: Arc<Rule>) {
        let path = normalize(path);
        let (rules, key) = match kind {
            PathKind::Exact => (&mut self.exact, &*path),
            PathKind::Prefix => (&mut self.prefixes, without_trailing_slashes(&path)),
        };
        self.longest_prefix = self.longest_prefix.max(key.len());
        let rules = rules.entry(key.to_vec()).or_default();
        rules.insert(rules.partition_point(|other| other.precedence() >= rule.precedence()), rule);
    }

    /// Adds a prefix that need not end with a segment, as nginx's `location` has.
    pub(crate) fn add_string_prefix(&mut self, path: &str, rule: Arc<Rule>) {
        let prefix = normalize(path).into_owned();
        if !path.ends_with('/') {
            self.string_prefixes.add(&prefix, (prefix.clone(), rule.clone()));
        }
        self.add_rule(path, PathKind::Prefix, rule);
    }

    /// Adds a path that is the regular expression `pattern`.
    pub(crate) fn add_pattern(&mut self, pattern: &str, regex: Arc<Regex>, rank: Rank, rule: Arc<Rule>) {
        self.patterns.add(literal_prefix(pattern).as_bytes(), (regex, rank, rule));
    }

    pub(crate) fn set_default_rule(&mut self, rule: Arc<Rule>) {
        self.default_backend.get_or_insert(rule);
    }
}

/// The routes and certificates of all served Ingresses.
#[derive(Debug, Default)]
pub struct Table {
    /// Rules by lowercase host name, including wildcards such as `*.example.com`.
    pub hosts: HashMap<String, Paths>,
    /// Rules without a host, which apply to the hosts that no Ingress or Gateway names.
    pub anywhere: Paths,
    /// TLS Secrets by host. The empty name is the fallback for other hosts, except those of other namespaces.
    pub certificates: HashMap<String, Key>,
    /// The number of served Ingresses.
    pub ingresses: usize,
}

impl Table {
    /// Finds the route for a request. Rules for the exact host come first, then wildcard rules, then rules without a
    /// host, and finally default backends in the same order. The search ends at a host that an Ingress names.
    pub fn route(&self, host: &str, path: &str) -> Option<&Arc<Route>> {
        self.find(&Query::of_host(host), path, &normalize(path)).ok().map(|found| &found.rule.route)
    }

    /// The paths of `host`, which is empty for all hosts.
    pub(crate) fn paths_mut(&mut self, host: &str) -> &mut Paths {
        if host.is_empty() { &mut self.anywhere } else { self.hosts.entry(host.to_owned()).or_default() }
    }

    /// The response to a pending ACME challenge.
    pub(crate) fn challenge_response(&self, host: &str, path: &str) -> Option<String> {
        let token = path.strip_prefix(ACME_PREFIX)?;
        let found =
            self.anywhere.challenges.iter().find(|challenge| challenge.token == token && challenge.host == host);
        found.map(|challenge| challenge.response.clone())
    }

    /// Whether Kubus gets the certificate of `host`, so that no route may serve the challenges of another ACME client. Only
    /// the namespace that provides the certificate counts, or any tenant could stop a neighbour's cert-manager.
    pub(crate) fn has_automatic_certificate(&self, host: &str) -> bool {
        let Some(paths) = self.hosts.get(host) else { return false };
        paths.acme_owners.iter().any(|namespace| match self.certificates.get(host) {
            _ if !paths.terminations.is_empty() && !paths.gateway_owners.contains(namespace) => false,
            secret => secret.is_none_or(|(provider, _)| provider == namespace),
        })
    }

    /// Finds the TLS Secret for a host.
    pub fn certificate(&self, host: &str) -> Option<&Key> {
        self.certificate_entry(host).map(|(_, secret)| secret)
    }

    /// Whether an Ingress of this host opts out of the default HSTS. One 404 with it would undo that for a year.
    pub(crate) fn has_own_hsts(&self, host: &str) -> bool {
        let wildcard = host.find('.').map(|dot| format!("*{}", &host[dot..])).unwrap_or_default();
        [host, wildcard.as_str(), ""].into_iter().any(|name| self.anywhere.own_hsts.contains(name))
    }

    /// Whether a TLS entry has this host's name, or a wildcard for it.
    pub(crate) fn has_named_certificate(&self, host: &str) -> bool {
        self.certificate_entry(host).is_some_and(|(name, _)| !name.is_empty())
    }

    /// The certificate of that Secret, or the host's previous one.
    pub(crate) fn served_certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        self.anywhere.served.get(host).or_else(|| self.anywhere.served.get(self.certificate_entry(host)?.0))
    }

    fn certificate_entry(&self, host: &str) -> Option<(&String, &Key)> {
        let entry =
            |name: &str| self.certificates.get_key_value(name).filter(|(_, key)| self.may_certify(name, host, &key.0));
        let is_shared = |(_, key): &(&String, &Key)| {
            let owners = self.paths_of(host).find_map(|(paths, with_ingresses)| Owners::of(paths, with_ingresses));
            owners.is_none_or(|owners| owners.contains(&key.0))
        };
        entry(host).or_else(|| entry(&wildcard(host)?)).or_else(|| entry("").filter(is_shared))
    }

    /// Whether the certificate that `namespace` provides for `name` may serve `host`. The wildcard of a domain's owner
    /// also covers the hosts of other owners below it.
    pub(crate) fn may_certify(&self, name: &str, host: &str, namespace: &str) -> bool {
        !self.anywhere.owners.refuses(host, namespace) || self.anywhere.owners.is_owner(name, namespace)
    }
}

/// The wildcard name that covers `host`. A wildcard matches exactly one label.
pub(crate) fn wildcard(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, parent)| format!("*.{parent}"))
}

/// Normalizes a `Host` header for lookup: `Example.com:8080` becomes `example.com`.
pub fn host_name(written: &str) -> String {
    let name = match written.strip_prefix('[') {
        // An IPv6 address, which contains colons.
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => written.split(':').next().unwrap_or_default(),
    };
    name.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rules: &[(&str, &str, PathKind, &str)]) -> Table {
        let mut table = Table::default();
        for (host, path, kind, service) in rules {
            let route = Arc::new(Route { service: (*service).to_owned(), ..Route::default() });
            let paths = match *host {
                "" => &mut table.anywhere,
                host => table.hosts.entry(host.to_owned()).or_default(),
            };
            match *path {
                "" => paths.set_default(route),
                path => paths.add(path, *kind, route),
            }
        }
        table
    }

    fn found<'t>(table: &'t Table, host: &str, path: &str) -> &'t str {
        table.route(host, path).map_or("", |route| &route.service)
    }

    #[test]
    fn only_the_provider_of_a_certificate_reserves_the_challenges_of_its_host() {
        let mut table = Table::default();
        table.certificates.insert("a.test".into(), ("shop".into(), "tls".into()));
        table.paths_mut("a.test").acme_owners.push("tenant".into());
        assert!(!table.has_automatic_certificate("a.test"));
        table.paths_mut("a.test").acme_owners.push("shop".into());
        assert!(table.has_automatic_certificate("a.test"));
    }

    #[test]
    fn acme_challenge_is_served_only_for_its_host_and_token() {
        let mut table = Table::default();
        table.anywhere.challenges.push(Challenge { host: "a.test".into(), token: "t".into(), response: "t.k".into() });
        let response = |host, token| table.challenge_response(host, &format!("{ACME_PREFIX}{token}"));
        assert_eq!(response("a.test", "t").as_deref(), Some("t.k"));
        assert_eq!(response("b.test", "t"), None);
        assert_eq!(response("a.test", "of-cert-manager"), None);
    }

    /// The examples of Kubernetes' documentation.
    #[test]
    fn paths_fit_as_kubernetes_says() {
        use PathKind::{Exact, Prefix};
        for (rules, path, expected) in [
            (&[("/", Prefix)][..], "/any/thing", "/"),
            (&[("/foo", Exact)], "/foo", "/foo"),
            (&[("/foo", Exact)], "/bar", ""),
            (&[("/foo", Exact)], "/foo/", ""),
            (&[("/foo/", Exact)], "/foo", ""),
            (&[("/foo", Prefix)], "/foo", "/foo"),
            (&[("/foo", Prefix)], "/foo/", "/foo"),
            (&[("/foo/", Prefix)], "/foo", "/foo/"),
            (&[("/foo/", Prefix)], "/foo/", "/foo/"),
            (&[("/aaa/bb", Prefix)], "/aaa/bbb", ""),
            (&[("/aaa/bbb", Prefix)], "/aaa/bbb", "/aaa/bbb"),
            (&[("/aaa/bbb/", Prefix)], "/aaa/bbb", "/aaa/bbb/"),
            (&[("/aaa/bbb", Prefix)], "/aaa/bbb/", "/aaa/bbb"),
            (&[("/aaa/bbb", Prefix)], "/aaa/bbb/ccc", "/aaa/bbb"),
            (&[("/aaa/bbb", Prefix)], "/aaa/bbbxyz", ""),
            (&[("/", Prefix), ("/aaa", Prefix)], "/aaa/ccc", "/aaa"),
            (&[("/", Prefix), ("/aaa", Prefix), ("/aaa/bbb", Prefix)], "/aaa/bbb", "/aaa/bbb"),
            (&[("/", Prefix), ("/aaa", Prefix), ("/aaa/bbb", Prefix)], "/ccc", "/"),
            (&[("/aaa", Prefix)], "/ccc", ""),
        ] {
            let rules: Vec<_> = rules.iter().map(|(path, kind)| ("a.b", *path, *kind, *path)).collect();
            assert_eq!(found(&table(&rules), "a.b", path), expected, "{rules:?} {path}");
        }
        let both = table(&[("", "/foo", Prefix, "prefix"), ("", "/foo", Exact, "exact")]);
        assert_eq!((found(&both, "x", "/foo"), found(&both, "x", "/foo/a")), ("exact", "prefix"));
    }

    #[test]
    fn hosts_fit_as_kubernetes_says() {
        use PathKind::Prefix;
        let table = table(&[
            ("foo.com", "/", Prefix, "foo"),
            ("*.foo.com", "/", Prefix, "any"),
            ("bar.foo.com", "/bar", Prefix, "bar"),
            ("rest.com", "", Prefix, "rest"),
            ("", "/all", Prefix, "all"),
            ("", "", Prefix, "default"),
        ]);
        for (host, path, expected) in [
            ("foo.com", "/", "foo"),
            ("bar.foo.com", "/bar", "bar"),
            ("bar.foo.com", "/else", "any"),
            ("baz.foo.com", "/", "any"),
            ("baz.bar.foo.com", "/", "default"),
            ("rest.com", "/all", "all"),
            ("rest.com", "/x", "rest"),
            ("other.com", "/all/x", "all"),
            ("", "/", "default"),
        ] {
            assert_eq!(found(&table, host, path), expected, "{host}{path}");
        }
        for (written, expected) in
            [("Foo.com:8080", "foo.com"), ("foo.com.", "foo.com"), ("[::1]:80", "::1"), ("", ""), ("foo", "foo")]
        {
            assert_eq!(host_name(written), expected);
        }
    }

    #[test]
    fn certificates_are_found_as_hosts_are() {
        let key = |name: &str| ("a".to_owned(), name.to_owned());
        let mut table = Table::default();
        assert_eq!(table.certificate("a.b"), None);
        table.certificates = [("a.b".to_owned(), key("one")), ("*.b".to_owned(), key("many"))].into();
        for (host, expected) in [("a.b", Some(key("one"))), ("c.b", Some(key("many"))), ("b", None)] {
            assert_eq!(table.certificate(host), expected.as_ref());
        }
        table.certificates.insert(String::new(), key("rest"));
        assert_eq!(table.certificate("b"), Some(&key("rest")));
    }
}
