//! Finds the rule for a request.

use super::{Attachment, Entrance, Paths, Rank, Route, Rule, Table, covers};
use crate::filters::client_certificate::ClientAuth;
use crate::path;
use crate::termination::Termination;
use http::request;
use kubus_api::acme::Reservation;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The longest DNS name. A longer host matches no wildcard.
const HOST_LIMIT_BYTES: usize = 253;
/// Limits the work for a request that matches no rule.
const COMPARED_RULES_LIMIT: usize = 32;

/// What a rule is chosen by, apart from the path.
pub struct Query<'a> {
    pub host: &'a str,
    pub entrance: Entrance,
    /// False on a port that only Gateways have.
    pub serves_ingresses: bool,
    pub request: Option<&'a request::Parts>,
}

impl<'a> Query<'a> {
    /// Finds only rules of Ingresses.
    pub fn of_host(host: &'a str) -> Self {
        Self { host, entrance: Entrance::default(), serves_ingresses: true, request: None }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Found<'t> {
    pub rule: &'t Arc<Rule>,
    /// What the host requires of a client's certificate.
    pub client_auth: &'t [Arc<ClientAuth>],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Miss {
    NotFound,
    /// A backend might read the path as that of a protected rule.
    Ambiguous,
}

/// The namespaces that name a host. Its requests carry their users' cookies, so they must not fall back to others.
#[derive(Clone, Copy)]
pub(super) struct Owners<'t> {
    of_ingresses: &'t [String],
    of_gateways: &'t BTreeSet<String>,
}

impl<'t> Owners<'t> {
    pub fn of(paths: &'t Paths, with_ingresses: bool) -> Option<Self> {
        let of_ingresses = if with_ingresses { &paths.ingress_owners[..] } else { &[] };
        let is_named = !of_ingresses.is_empty() || !paths.gateway_owners.is_empty();
        is_named.then_some(Self { of_ingresses, of_gateways: &paths.gateway_owners })
    }

    /// Whether any of them may serve a host with this reservation.
    fn are_admitted(self, reservation: Option<Reservation<'_>>) -> bool {
        reservation
            .is_none_or(|reserved| self.of_ingresses.iter().chain(self.of_gateways).any(|user| reserved.admits(user)))
    }

    pub fn contains(self, namespace: &str) -> bool {
        self.of_ingresses.iter().any(|owner| owner == namespace) || self.of_gateways.contains(namespace)
    }
}

/// The paths of a name that covers the requested host.
pub(crate) struct Candidate<'t> {
    pub paths: &'t Paths,
    /// Whether its Ingress rules apply. As in ingress-nginx, those of the narrowest name hide all others.
    pub with_ingresses: bool,
    /// The owners of a narrower name.
    narrower: Option<Owners<'t>>,
    /// Of the requested host. A wildcard or a rule without a host can match a reserved one.
    reservation: Option<Reservation<'t>>,
}

impl Candidate<'_> {
    fn applies(&self, rule: &Rule, query: &Query<'_>) -> bool {
        match &rule.conditions {
            Some(conditions) => self.permits(&conditions.attachment, rule) && conditions.hold(query),
            None => {
                self.with_ingresses && self.reservation.is_none_or(|reserved| reserved.admits(&rule.route.ingress.0))
            }
        }
    }

    fn permits(&self, listener: &Attachment, rule: &Rule) -> bool {
        let namespace = &rule.route.ingress.0;
        self.narrower.is_none_or(|owners| owners.contains(namespace)) && listener.admits(self.reservation, namespace)
    }
}

impl Table {
    /// The paths that apply to `host`, the most specific first. Each comes with whether its Ingress rules apply too,
    /// since only a Gateway's wildcard matches several labels.
    pub(super) fn paths_of<'t>(&'t self, host: &str) -> impl Iterator<Item = (&'t Paths, bool)> {
        let has_wildcards = host.len() <= HOST_LIMIT_BYTES && !self.hosts.is_empty();
        let parents = host.match_indices('.').take_while(move |_| has_wildcards).enumerate();
        let wildcards = parents
            .filter_map(move |(depth, (at, _))| Some((self.hosts.get(&format!("*{}", &host[at..]))?, depth == 0)));
        self.hosts.get(host).map(|paths| (paths, true)).into_iter().chain(wildcards).chain([(&self.anywhere, true)])
    }

    /// Where to look for the rule of a request, in order.
    pub(crate) fn candidates<'t>(&'t self, query: &Query<'_>) -> impl Iterator<Item = Candidate<'t>> {
        let (mut owners, serves_ingresses) = (None, query.serves_ingresses);
        let is_shared = query.entrance.address.is_none();
        let reservation = self.anywhere.owners.reservation(query.host);
        self.paths_of(query.host).map(move |(paths, with_ingresses)| {
            let users = &paths.ingress_owners;
            let with_ingresses = with_ingresses
                && reservation
                    .is_none_or(|reserved| users.is_empty() || users.iter().any(|user| reserved.admits(user)));
            let narrower = owners.filter(|_| is_shared);
            owners = narrower.or_else(|| Owners::of(paths, with_ingresses).filter(|all| all.are_admitted(reservation)));
            Candidate {
                paths,
                with_ingresses: with_ingresses && serves_ingresses && narrower.is_none(),
                narrower,
                reservation,
            }
        })
    }

    /// The TLS settings of the HTTPS listener for `host`, unless an Ingress has a certificate for a narrower name.
    pub(crate) fn termination(&self, query: &Query<'_>) -> Option<&Arc<Termination>> {
        let host = query.host;
        let wildcards = host.match_indices('.').map(|(at, _)| format!("*{}", &host[at..]));
        for (depth, name) in [host.to_owned()].into_iter().chain(wildcards).chain([String::new()]).enumerate() {
            let is_usable = |(namespace, _): &(String, String)| self.may_certify(&name, host, namespace);
            if query.serves_ingresses
                && depth <= 1
                && !name.is_empty()
                && self.certificates.get(&name).is_some_and(is_usable)
            {
                return None;
            }
            let paths = if name.is_empty() { Some(&self.anywhere) } else { self.hosts.get(&name) };
            if let Some(found) = paths.and_then(|paths| self.termination_in(paths, query)) {
                return Some(found);
            }
        }
        None
    }

    /// A listener terminates TLS for a reserved host only if an owner has it, or has attached a route for that host.
    fn termination_in<'t>(&self, paths: &'t Paths, query: &Query<'_>) -> Option<&'t Arc<Termination>> {
        let (_, found) = paths.terminations.iter().find(|(entrance, _)| *entrance == query.entrance)?;
        let is_permitted = self.anywhere.owners.reservation(query.host).is_none()
            || paths.termination_users.iter().any(|(entrance, namespace, name)| {
                *entrance == query.entrance && covers(name, query.host) && self.may_certify(name, query.host, namespace)
            });
        is_permitted.then_some(found)
    }

    /// Whether another listener than that of the TLS handshake's `name` has the requested host.
    pub(crate) fn is_misdirected(&self, query: &Query<'_>, name: &str) -> bool {
        let has_host = |one: &&Arc<Attachment>| one.entrance == query.entrance && one.serves(query.host);
        let mut listeners = self.anywhere.listeners.iter().filter(has_host).peekable();
        listeners.peek().is_some() && listeners.all(|one| !one.serves(name))
    }

    /// A route of the one Ingress or HTTPRoute that has rules for the requested host, if there is only one.
    pub(crate) fn sole_route(&self, query: &Query<'_>) -> Option<&Route> {
        let Candidate { paths, .. } = self.candidates(query).next()?;
        let mut routes = paths.exact.values().chain(paths.prefixes.values()).flatten().map(|rule| &*rule.route);
        let first = routes.next()?;
        let is_sole = routes.by_ref().take(COMPARED_RULES_LIMIT).all(|other| other.ingress == first.ingress);
        (is_sole && routes.next().is_none()).then_some(first)
    }

    /// Whether any connections at `entrance` are for TLSRoutes.
    pub(crate) fn has_streams(&self, entrance: Entrance) -> bool {
        self.anywhere.stream_entrances.contains(&entrance)
    }

    /// The TLS listener and rule for a server name. An Ingress or an HTTPS listener keeps its name, and those below it.
    pub(crate) fn stream(&self, query: &Query<'_>) -> Option<&(Arc<Attachment>, Arc<Rule>)> {
        for candidate in self.candidates(query) {
            let Candidate { paths, with_ingresses, .. } = candidate;
            let is_fallback = std::ptr::eq(paths, &self.anywhere);
            if with_ingresses && (is_fallback || !paths.ingress_owners.is_empty()) {
                return None;
            }
            let applies = |(attachment, rule): &&(Arc<Attachment>, Arc<Rule>)| {
                attachment.entrance == query.entrance
                    && attachment.serves(query.host)
                    && candidate.permits(attachment, rule)
            };
            if self.termination_in(paths, query).is_some() {
                return None;
            } else if let Some(found) = paths.streams.iter().find(applies) {
                return Some(found);
            }
        }
        None
    }

    /// Routes by the `normalized` path, as nginx does. The backend gets the `raw` path, and backends differ in how they
    /// read it, so no reading may lead to a rule whose access control the request would not pass.
    pub(crate) fn find(&self, query: &Query<'_>, raw: &str, normalized: &[u8]) -> Result<Found<'_>, Miss> {
        let found = self.resolve(query, normalized);
        if path::is_plain(raw) || self.paths_of(query.host).all(|(paths, _)| paths.guards.is_empty()) {
            return found.ok_or(Miss::NotFound);
        }
        let readings = [found, self.resolve(query, raw.as_bytes()), self.resolve(query, &path::lenient(raw))];
        let readings = || readings.into_iter().flatten();
        if let Some(blocked) = readings().find(|reading| reading.rule.refusal().is_some()) {
            return Ok(blocked);
        }
        let is_passed =
            |reading: Found<'_>| found.map_or(!reading.rule.is_restricted(), |found| found.rule.implies(reading.rule));
        // Dot segments have too many readings to try.
        if path::has_dot_segment(raw) || !readings().all(is_passed) {
            return Err(Miss::Ambiguous);
        }
        found.ok_or(Miss::NotFound)
    }

    fn resolve(&self, query: &Query<'_>, path: &[u8]) -> Option<Found<'_>> {
        let by_path = self.first(query, |one| one.paths.find(path, &|rule: &Rule| one.applies(rule, query)));
        by_path.or_else(|| {
            self.first(query, |one| one.paths.default_backend.as_ref().filter(|rule| one.applies(rule, query)))
        })
    }

    fn first<'t>(
        &'t self,
        query: &Query<'_>,
        rule: impl Fn(&Candidate<'t>) -> Option<&'t Arc<Rule>>,
    ) -> Option<Found<'t>> {
        let mut client_auth: &[Arc<ClientAuth>] = &[];
        for candidate in self.candidates(query) {
            if candidate.with_ingresses && !candidate.paths.client_auth.is_empty() {
                client_auth = &candidate.paths.client_auth;
            }
            if let Some(rule) = rule(&candidate) {
                return Some(Found { rule, client_auth });
            }
        }
        None
    }
}

impl Paths {
    fn find(&self, path: &[u8], applies: &impl Fn(&Rule) -> bool) -> Option<&Arc<Rule>> {
        let mut best = self.longest(path, applies);
        let partial = self
            .string_prefixes
            .best(path, |(prefix, rule), _| (applies(rule) && path.starts_with(prefix)).then(|| Rank::prefix(prefix)));
        let partial = partial.map(|(prefix, rule)| (Rank::prefix(prefix), rule));
        best = partial.filter(|(rank, _)| best.is_none_or(|(other, _)| *rank > other)).or(best);
        let pattern = self.patterns.best(path, |(regex, rank, rule), _| {
            (applies(rule) && regex.is_match(path)).then(|| (*rank, rule.precedence()))
        });
        if let Some((_, rank, rule)) = pattern.filter(|(_, rank, _)| best.is_none_or(|(other, _)| *rank > other)) {
            best = Some((*rank, rule));
        }
        let Some((guard_rank, guard)) = self.guards.find(path, applies) else { return best.map(|(_, rule)| rule) };
        let keeps = |(rank, rule): &(Rank, &Arc<Rule>)| {
            let is_protected = rule.implies(guard) || (*rank == guard_rank && rule.is_restricted());
            *rank > guard_rank || (is_protected && guard.refusal().is_none())
        };
        Some(best.filter(keeps).map_or(guard, |(_, rule)| rule))
    }

    /// The exact match, or else the longest prefix.
    fn longest(&self, path: &[u8], applies: &impl Fn(&Rule) -> bool) -> Option<(Rank, &Arc<Rule>)> {
        if let Some(rule) = self.exact.get(path).and_then(|rules| rules.iter().find(|rule| applies(rule))) {
            return Some((Rank::exact(path), rule));
        }
        let mut part = path::without_trailing_slashes(path);
        loop {
            if part.len() <= self.longest_prefix
                && let Some(rule) = self.prefixes.get(part).and_then(|rules| rules.iter().find(|rule| applies(rule)))
            {
                return Some((Rank::prefix(part), rule));
            }
            part = &part[..part.iter().rposition(|byte| *byte == b'/')?];
        }
    }
}
