//! Adds the hosts, paths and canaries of Ingresses to the table.

use super::{Claim, Compiler, Observed, Requests, Strength, Subject, key_of, seniority};
use crate::filters::url::{Location, Redirect, Rewrite};
use crate::filters::{Filters, Refusal, Split};
use crate::path::is_acme_challenge;
use crate::settings::Settings;
use crate::table::{Key, PathKind, Rank, Route, Rule, Scope, literal_prefix};
use http::StatusCode;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressSpec};
use kubus_api::acme::DomainOwners;
use kubus_proto::ingress::{DEFAULT_BACKEND_IGNORED, is_served};
use kubus_proto::ingress_annotations::{Annotations, Effect, HeaderValueMatch, Hsts, Part, Template};
use regex::bytes::Regex;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// Stands for the Service of a blocked route, also in the access log. No Service can have this name.
const BLOCKED: &str = "(blocked)";

/// A served Ingress.
pub struct Source<'a> {
    pub ingress: &'a Ingress,
    pub key: Key,
    pub annotations: Annotations<'a>,
    pub spec: &'a IngressSpec,
    pub subject: Arc<Subject>,
    owners: &'a DomainOwners,
}

/// A path of an Ingress, or its default backend on one of its hosts.
struct Entry<'a> {
    host: String,
    path: Option<&'a HTTPIngressPath>,
    backend: &'a IngressBackend,
}

/// What a canary shares with its main Ingress: namespace, host, and the path with whether it is exact.
type Place<'a> = (String, String, Option<(&'a str, bool)>);

impl<'a> Entry<'a> {
    fn text(&self) -> &'a str {
        self.path.and_then(|path| path.path.as_deref()).filter(|text| !text.is_empty()).unwrap_or("/")
    }

    fn is(&self, path_type: &str) -> bool {
        self.path.is_some_and(|path| path.path_type == path_type)
    }

    fn place(&self, source: &Source<'_>) -> Place<'a> {
        (source.key.0.clone(), self.host.clone(), self.path.map(|_| (self.text(), self.is("Exact"))))
    }
}

impl<'a> Source<'a> {
    /// The hosts of its rules; the empty one if it has no rules.
    fn named_hosts(&self) -> BTreeSet<String> {
        let hosts: BTreeSet<String> = self.spec.rules.iter().flatten().map(|rule| host_of(&rule.host)).collect();
        if hosts.is_empty() { [String::new()].into() } else { hosts }
    }

    /// Those that are not reserved for other namespaces.
    pub fn hosts(&self) -> BTreeSet<String> {
        let mut hosts = self.named_hosts();
        hosts.retain(|host| !self.is_refused(host));
        hosts
    }

    fn is_refused(&self, host: &str) -> bool {
        self.owners.refuses(host, &self.key.0)
    }

    fn entries(&self) -> Vec<Entry<'a>> {
        let spec = self.spec;
        let paths = spec.rules.iter().flatten().flat_map(|rule| {
            let paths = rule.http.iter().flat_map(|http| &http.paths);
            paths.map(move |path| Entry { host: host_of(&rule.host), path: Some(path), backend: &path.backend })
        });
        let default = spec
            .default_backend
            .iter()
            .flat_map(|backend| self.hosts().into_iter().map(move |host| Entry { host, path: None, backend }));
        paths.filter(|entry| !self.is_refused(&entry.host)).chain(default).collect()
    }

    fn route(&self, service: &str) -> Arc<Route> {
        let settings = Settings::of(&self.annotations);
        Arc::new(Route { ingress: self.key.clone(), service: service.to_owned(), backends: Vec::new(), settings })
    }

    fn blocked(&self, backend: Option<&IngressBackend>) -> Arc<Rule> {
        let service = backend.and_then(|backend| backend.service.as_ref()).map(|service| service.name.clone());
        let refusal = Some(Refusal::of_ingress(service.unwrap_or_default()));
        Rule::new(self.route(BLOCKED), Filters { refusal, ..Filters::default() })
    }
}

fn host_of(host: &Option<String>) -> String {
    host.as_deref().unwrap_or_default().to_ascii_lowercase()
}

impl Compiler<'_> {
    pub fn add_ingresses(&mut self, observed: &Observed) {
        let mut ours: Vec<&Ingress> = observed
            .ingresses
            .iter()
            .map(|ingress| &**ingress)
            .filter(|ingress| is_served(ingress, &observed.classes))
            .collect();
        ours.sort_by_key(|&ingress| seniority(&ingress.metadata));
        self.compiled.table.ingresses = ours.len();
        let owners = &self.owners().clone();
        let sources: Vec<Source<'_>> = ours
            .into_iter()
            .filter_map(|ingress| {
                let (key, spec) = (key_of(&ingress.metadata), ingress.spec.as_ref()?);
                let subject = Subject::new("Ingress", &ingress.metadata);
                Some(Source { ingress, key, annotations: Annotations::of(ingress), spec, subject, owners })
            })
            .collect();
        let (canaries, mains): (Vec<_>, Vec<_>) =
            sources.iter().partition(|source| source.annotations.canary.is_some());
        let regex_hosts: HashSet<String> = mains
            .iter()
            .filter(|source| source.annotations.routing.uses_regex)
            .flat_map(|source| source.hosts())
            .collect();
        let mut unused = HashMap::new();
        for canary in &canaries {
            for entry in canary.entries() {
                unused.entry(entry.place(canary)).or_insert_with(Vec::new).push((*canary, entry));
            }
        }
        for source in &mains {
            self.regexes.charge_to(&source.key.0);
            self.claim_hosts(source);
            let shared = self.shared_filters(source);
            for entry in source.entries() {
                let canary =
                    unused.get_mut(&entry.place(source)).filter(|all| !all.is_empty()).map(|all| all.remove(0));
                // In ingress-nginx, one Ingress turns on regular expressions for its whole host.
                let is_regex = source.annotations.routing.uses_regex
                    || (regex_hosts.contains(&entry.host)
                        && entry.text().contains(['*', '(', '[', '|', '$', '+', '?']));
                self.add_entry(source, shared.as_ref(), &entry, is_regex && entry.path.is_some(), canary);
            }
        }
        for (canary, entry) in unused.into_values().flatten() {
            self.reject_canary(canary, &entry);
        }
        for source in &sources {
            self.regexes.charge_to(&source.key.0);
            self.add_host_settings(source);
            for host in source.named_hosts().iter().filter(|host| source.is_refused(host)) {
                self.refuse_host(&source.subject, host);
            }
            if source.annotations.routing.allows_http {
                self.compiled.table.anywhere.allowing_http.insert(source.key.clone());
            }
            if source.annotations.routing.hsts != Hsts::Default {
                let certified = source.spec.tls.iter().flatten().flat_map(|entry| entry.hosts.iter().flatten());
                let hosts = certified.map(|host| host.to_ascii_lowercase()).chain(source.named_hosts());
                self.compiled.table.anywhere.own_hsts.extend(hosts.filter(|host| !source.is_refused(host)));
            }
        }
        self.add_certificates(&sources);
        mains
            .iter()
            .filter(|source| source.annotations.routing.redirects_www)
            .for_each(|source| self.add_aliases(source));
    }

    fn claim_hosts(&mut self, source: &Source<'_>) {
        for host in &source.hosts() {
            self.ledger.add_user(&source.subject, host);
            let owners = &mut self.compiled.table.paths_mut(host).ingress_owners;
            if !host.is_empty() && !owners.contains(&source.key.0) {
                owners.push(source.key.0.clone());
            }
        }
    }

    fn add_entry(
        &mut self,
        source: &Source<'_>,
        shared: Option<&Filters>,
        entry: &Entry<'_>,
        is_regex: bool,
        canary: Option<(&Source<'_>, Entry<'_>)>,
    ) {
        let (text, routing) = (entry.text(), &source.annotations.routing);
        let regex = if is_regex { self.regexes.enclosed("(?i)^", text, "") } else { None };
        let Some(shared) = shared.filter(|_| self.may_reach(source, entry.backend)) else {
            return self.block(source, entry, is_regex);
        };
        if is_regex && regex.is_none() {
            let message = format!(
                "the path {text:?} returns 503: it is not a regular expression in RE2 syntax, or too large alone or with the namespace's others"
            );
            self.report(source, "RouteBlocked", message);
            return self.block(source, entry, is_regex);
        }
        let Some((route, own)) = self.destination(source, source, shared, entry.backend) else {
            if shared.access.is_some() {
                self.block(source, entry, is_regex);
            }
            return;
        };
        let mut filters = Filters { backend_tls: own.backend_tls, external_host: own.external_host, ..shared.clone() };
        if is_acme_challenge(&format!("{}/", text.trim_end_matches('/'))) && !text.contains('|') {
            filters.is_acme_solver = true;
            filters.access = filters.access.and_then(|access| access.without_authentication());
        }
        // ingress-nginx skips a rewrite to the path itself, such as the common `/` to `/`.
        let is_change = |target: &Template| regex.is_some() && target.0 != [Part::Text(text.to_owned())];
        let (target, forwarded_prefix) = (routing.rewrite.clone().filter(is_change), routing.forwarded_prefix.clone());
        if target.is_some() || forwarded_prefix.is_some() {
            filters.rewrite = Some(Rewrite::Target { regex: regex.clone(), target, forwarded_prefix });
        }
        if let Some(affinity) = &mut filters.affinity {
            affinity.path.get_or_insert_with(|| if is_regex || text.contains(';') { "/" } else { text }.to_owned());
        }
        filters.split = canary.and_then(|(canary, entry)| self.canary(source, shared, canary, entry.backend));
        self.insert(source, entry, regex, &Rule::new(route, filters));
    }

    fn may_reach(&mut self, source: &Source<'_>, backend: &IngressBackend) -> bool {
        let cause = backend.service.as_ref().and_then(|service| self.service_protection(&source.key.0, &service.name));
        let Some(cause) = cause else { return true };
        self.report(source, "RouteBlocked", format!("{cause}: its paths return 503 until it is removed"));
        false
    }

    fn claim_path(&mut self, source: &Source<'_>, entry: &Entry<'_>, is_regex: bool, rule: &Rule) {
        let strength = match rule.refusal() {
            Some(_) => Strength::Blocked,
            None if rule.is_restricted() => Strength::Protected,
            None if is_regex => Strength::Pattern,
            None => Strength::Literal,
        };
        let requests = Requests::new(&entry.host, entry.text(), entry.is("Exact") && !is_regex, String::new());
        let subject = source.subject.clone();
        let service = rule.route.service.clone();
        self.ledger.add_claim(requests, Claim { subject, service, strength, entrance: None, is_on_ingress_port: true });
    }

    /// The route of `owner` to a Service, with the settings of `main`, and the filters that reach it. Resource
    /// backends are not supported.
    fn destination(
        &self,
        owner: &Source<'_>,
        main: &Source<'_>,
        shared: &Filters,
        backend: &IngressBackend,
    ) -> Option<(Arc<Route>, Filters)> {
        let service = backend.service.as_ref()?;
        let (found, external_host) = self.backends.of_ingress(&owner.key.0, service);
        let settings = Settings::of(&main.annotations);
        let settings = Settings { speech: settings.speech.or(Some(found.speech)), ..settings };
        let tls = shared.backend_tls.clone().map(|mut tls| {
            if tls.name.is_empty() {
                let outside = external_host.as_ref().map(|(host, _)| host.clone());
                Arc::make_mut(&mut tls).name =
                    outside.unwrap_or_else(|| format!("{}.{}.svc", service.name, owner.key.0));
            }
            tls
        });
        Some((
            Arc::new(Route { ingress: owner.key.clone(), service: found.name, backends: found.addresses, settings }),
            Filters { backend_tls: tls, external_host, ..Filters::default() },
        ))
    }

    fn insert(&mut self, source: &Source<'_>, entry: &Entry<'_>, regex: Option<Arc<Regex>>, rule: &Arc<Rule>) {
        if entry.path.is_none() {
            return self.set_default(source, &entry.host, rule);
        }
        self.claim_path(source, entry, regex.is_some(), rule);
        let (text, paths) = (entry.text(), self.compiled.table.paths_mut(&entry.host));
        let (scope, rank) = if let Some(regex) = regex {
            paths.add_pattern(text, regex.clone(), Rank::prefix(text.as_bytes()), rule.clone());
            (Scope::Regex(regex), Rank::prefix(text.as_bytes()))
        } else if entry.is("Exact") {
            paths.add_rule(text, PathKind::Exact, rule.clone());
            (Scope::Exact, Rank::exact(text.as_bytes()))
        } else if entry.is("Prefix") {
            paths.add_rule(text, PathKind::Prefix, rule.clone());
            (Scope::Prefix, Rank::prefix(text.as_bytes()))
        } else {
            paths.add_string_prefix(text, rule.clone());
            (Scope::StringPrefix, Rank::prefix(text.as_bytes()))
        };
        if rule.is_restricted() {
            paths.guards.add(text, scope, rank, rule);
        }
    }

    fn set_default(&mut self, source: &Source<'_>, host: &str, rule: &Arc<Rule>) {
        let oldest = self.ledger.first_user(host).filter(|oldest| !host.is_empty() && oldest.key.0 != source.key.0);
        let provider = oldest.clone().unwrap_or_else(|| self.ledger.claim_default(&source.subject, host));
        if provider != source.subject {
            let what = format!("the default backend of {}", if host.is_empty() { "other hosts" } else { host });
            self.report_shadowed(&provider, &source.subject, DEFAULT_BACKEND_IGNORED, &what);
        }
        if oldest.is_some() {
            return;
        }
        let paths = self.compiled.table.paths_mut(host);
        paths.set_default_rule(rule.clone());
        // Otherwise the route of a Gateway could come before this default backend.
        if rule.is_restricted() && source.spec.rules.as_ref().is_some_and(|rules| !rules.is_empty()) {
            let rank = if rule.refusal().is_some() { Rank::exact(b"/") } else { Rank::below(b"/") };
            paths.guards.add("/", Scope::Prefix, rank, rule);
        }
    }

    /// Blocks everything that ingress-nginx might have matched with `entry`.
    fn block(&mut self, source: &Source<'_>, entry: &Entry<'_>, is_regex: bool) {
        let (text, rule) = (entry.text(), source.blocked(Some(entry.backend)));
        let (path, scope) = match entry.path.map(|path| path.path_type.as_str()) {
            None => return self.set_default(source, &entry.host, &rule),
            Some("Exact") if !is_regex => (text, Scope::Exact),
            Some("Prefix") if !is_regex => (text, Scope::Prefix),
            Some(_) => (literal_prefix(text), Scope::StringPrefix),
        };
        self.claim_path(source, entry, is_regex, &rule);
        self.compiled.table.paths_mut(&entry.host).guards.add(path, scope, Rank::exact(text.as_bytes()), &rule);
    }

    /// A canary passes the filters of its main Ingress, and then its own access control.
    fn canary(
        &mut self,
        main: &Source<'_>,
        shared: &Filters,
        canary: &Source<'_>,
        backend: &IngressBackend,
    ) -> Option<Split> {
        let (own, theirs) = (&canary.annotations, &main.annotations);
        let selector = own.canary.clone()?;
        let regex = match &selector.header {
            Some((_, HeaderValueMatch::Pattern(pattern))) => self.regexes.get(pattern),
            _ => None,
        };
        let inherited = |all: &Annotations<'_>| {
            (
                all.routing.clone(),
                all.backend.clone(),
                all.cors.clone(),
                all.affinity.clone(),
                all.limits.clone(),
                all.body_limit,
            )
        };
        if inherited(own) != inherited(theirs) && inherited(own) != inherited(&Annotations::default()) {
            let message =
                format!("a canary uses the annotations of its main Ingress {}, except for access control", main.key.1);
            self.report(canary, "AnnotationIgnored", message);
        }
        let rule = match self.shared_filters(canary).filter(|_| self.may_reach(canary, backend)) {
            None => canary.blocked(Some(backend)),
            Some(filters) => {
                let (route, reaching) = self.destination(canary, main, shared, backend)?;
                let access = filters.access.filter(|_| own.access != theirs.access);
                Rule::new(route, Filters { access, ..reaching })
            }
        };
        Some(Split::Canary { selector, regex, rule })
    }

    fn reject_canary(&mut self, canary: &Source<'_>, entry: &Entry<'_>) {
        let message = format!(
            "the canary for {}{} gets no requests: it needs a main Ingress in its namespace that has this host and path, \
             and no older canary",
            entry.host,
            entry.text()
        );
        self.report(canary, "CanaryIgnored", message);
        if canary.annotations.effect() != Effect::Ignored || !canary.annotations.access.is_open() {
            // Only broader routes yield, since the main Ingress may be there with another canary.
            let (path, rule) = (literal_prefix(entry.text()), canary.blocked(Some(entry.backend)));
            let rank = Rank::below(entry.text().as_bytes());
            self.compiled.table.paths_mut(&entry.host).guards.add(path, Scope::StringPrefix, rank, &rule);
        }
    }

    /// Applies the annotations that affect every path of a host.
    fn add_host_settings(&mut self, source: &Source<'_>) {
        let annotations = &source.annotations;
        let auth =
            annotations.client_certificate.as_ref().map(|settings| self.client_auth(source, settings)).transpose();
        if let Err(cause) = &auth {
            self.report(source, "RouteBlocked", format!("{cause}; this Ingress's hosts return 503"));
        }
        let root = annotations.routing.app_root.clone().filter(|_| annotations.canary.is_none()).and_then(|location| {
            let redirect = Some(Redirect { status: StatusCode::FOUND, location: Location::Template(location) });
            Some((self.regexes.get("^/$")?, Rule::new(source.route(""), Filters { redirect, ..Filters::default() })))
        });
        let is_blocked = auth.is_err() || annotations.effect() == Effect::BlocksHosts;
        for host in source.hosts() {
            let paths = self.compiled.table.paths_mut(&host);
            if is_blocked {
                self.ledger.add_blocker(&source.subject, &host);
                paths.guards.add("", Scope::StringPrefix, Rank::HIGHEST, &source.blocked(None));
            }
            if let Ok(Some(auth)) = &auth
                && !paths
                    .client_auth
                    .iter()
                    .any(|known| known.settings == auth.settings && Arc::ptr_eq(&known.authority, &auth.authority))
            {
                paths.client_auth.push(auth.clone());
            }
            if let Some((regex, rule)) = &root {
                paths.add_pattern("/", regex.clone(), Rank::HIGHEST, rule.clone());
            }
        }
    }

    /// Redirects the names with or without `www.`, unless they have rules of their own.
    fn add_aliases(&mut self, source: &Source<'_>) {
        for host in source.hosts().into_iter().filter(|host| !host.is_empty() && !host.starts_with('*')) {
            let alias = host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            if source.is_refused(&alias) {
                self.refuse_host(&source.subject, &alias);
            } else if !self.compiled.table.hosts.contains_key(&alias) {
                let redirect =
                    Some(Redirect { status: StatusCode::PERMANENT_REDIRECT, location: Location::Host(host) });
                let rule = Rule::new(source.route(""), Filters { redirect, ..Filters::default() });
                self.compiled.table.paths_mut(&alias).add_rule("/", PathKind::Prefix, rule);
            }
        }
    }
}
