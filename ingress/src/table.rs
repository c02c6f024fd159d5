//! The routing table: maps hosts and paths to backends, and hosts to TLS Secrets. No I/O.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#path-types>

use crate::blocklist::Blocklist;
use crate::settings::Settings;
use std::collections::HashMap;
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

/// Stands for the Service of a blocked route, also in the access log. No Service can have this name.
const BLOCKED: &str = "(blocked)";

impl Route {
    /// A route of `ingress` that has no backends because its access control cannot be honoured.
    pub(crate) fn blocked(ingress: Key) -> Self {
        Self { ingress, service: BLOCKED.to_owned(), ..Self::default() }
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.service == BLOCKED
    }
}

/// Paths of one host.
#[derive(Debug, Default)]
pub struct Paths {
    exact: HashMap<String, Arc<Route>>,
    /// Keyed by path without a trailing slash.
    prefixes: HashMap<String, Arc<Route>>,
    /// Used if no path matches.
    default_backend: Option<Arc<Route>>,
    pub(crate) blocked: Blocklist,
}

/// How a path is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// The whole path must match.
    Exact,
    /// Matches whole path segments. Also used for `ImplementationSpecific`.
    Prefix,
}

impl Paths {
    /// Adds a path, unless it already has a route.
    pub fn add(&mut self, path: &str, kind: PathKind, route: Arc<Route>) {
        match kind {
            PathKind::Exact => self.exact.entry(path.to_owned()).or_insert(route),
            PathKind::Prefix => self.prefixes.entry(path.trim_end_matches('/').to_owned()).or_insert(route),
        };
    }

    /// Sets the default backend, unless there already is one.
    pub fn set_default(&mut self, route: Arc<Route>) {
        self.default_backend.get_or_insert(route);
    }

    fn find(&self, path: &str) -> Option<&Arc<Route>> {
        let blocked = self.blocked.find(path, |path| self.longest(path).map(|(length, _)| length));
        blocked.or_else(|| self.longest(path).map(|(_, route)| route))
    }

    /// Returns the longest matching path's length and route. An exact match wins a tie.
    fn longest(&self, path: &str) -> Option<(usize, &Arc<Route>)> {
        if let Some(exact) = self.exact.get(path) {
            return Some((path.trim_end_matches('/').len(), exact));
        }
        let mut part = path.trim_end_matches('/');
        loop {
            if let Some(found) = self.prefixes.get(part) {
                return Some((part.len(), found));
            }
            part = &part[..part.rfind('/')?];
        }
    }
}

/// The routes and certificates of all served Ingresses.
#[derive(Debug, Default)]
pub struct Table {
    /// Rules by lowercase host name, including wildcards such as `*.example.com`.
    pub hosts: HashMap<String, Paths>,
    /// Rules without a host, which apply to all hosts.
    pub anywhere: Paths,
    /// TLS Secrets by host. The empty name is the fallback for all other hosts.
    pub certificates: HashMap<String, Key>,
    /// The number of served Ingresses.
    pub ingresses: usize,
}

impl Table {
    /// Finds the route for a request. Rules for the exact host come first, then wildcard rules, then rules without a
    /// host, and finally default backends in the same order.
    pub fn route(&self, host: &str, path: &str) -> Option<&Arc<Route>> {
        let wildcard = wildcard(host);
        let named = || [self.hosts.get(host), wildcard.as_ref().and_then(|name| self.hosts.get(name))];
        let all = || named().into_iter().flatten().chain([&self.anywhere]);
        all().find_map(|paths| paths.find(path)).or_else(|| all().find_map(|paths| paths.default_backend.as_ref()))
    }

    /// Finds the TLS Secret for a host.
    pub fn certificate(&self, host: &str) -> Option<&Key> {
        let found = self.certificates.get(host).or_else(|| self.certificates.get(&wildcard(host)?));
        found.or_else(|| self.certificates.get(""))
    }
}

/// The wildcard name that covers `host`. A wildcard matches exactly one label.
fn wildcard(host: &str) -> Option<String> {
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
