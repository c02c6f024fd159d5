//! Finds the rule for a request.

use super::{Paths, Rank, Rule, Table, wildcard};
use crate::filters::client_certificate::ClientAuth;
use crate::path;
use std::sync::Arc;

/// What a rule is chosen by, apart from the path.
pub struct Query<'a> {
    pub host: &'a str,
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

impl Table {
    /// The paths that apply to `host`, the most specific first.
    pub(crate) fn paths_of<'t>(&'t self, host: &str) -> impl Iterator<Item = &'t Paths> {
        let wildcard = std::iter::once_with(move || self.hosts.get(&wildcard(host)?)).flatten();
        self.hosts.get(host).into_iter().chain(wildcard).chain([&self.anywhere])
    }

    /// Routes by the `normalized` path, as nginx does. The backend gets the `raw` path, and backends differ in how they
    /// read it, so no reading may lead to a rule whose access control the request would not pass.
    pub(crate) fn find(&self, query: &Query<'_>, raw: &str, normalized: &[u8]) -> Result<Found<'_>, Miss> {
        let found = self.resolve(query, normalized);
        if path::is_plain(raw) || self.paths_of(query.host).all(|paths| paths.guards.is_empty()) {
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
        self.first(query, |paths| paths.find(path))
            .or_else(|| self.first(query, |paths| paths.default_backend.as_ref()))
    }

    fn first<'t>(&'t self, query: &Query<'_>, rule: impl Fn(&'t Paths) -> Option<&'t Arc<Rule>>) -> Option<Found<'t>> {
        let mut client_auth: &[Arc<ClientAuth>] = &[];
        for paths in self.paths_of(query.host) {
            if !paths.client_auth.is_empty() {
                client_auth = &paths.client_auth;
            }
            if let Some(rule) = rule(paths) {
                return Some(Found { rule, client_auth });
            }
        }
        None
    }
}

impl Paths {
    fn find(&self, path: &[u8]) -> Option<&Arc<Rule>> {
        let mut best = self.longest(path);
        let pattern = self.patterns.best(path, |(regex, rank, _), _| regex.is_match(path).then_some(*rank));
        if let Some((_, rank, rule)) = pattern.filter(|(_, rank, _)| best.is_none_or(|(other, _)| *rank > other)) {
            best = Some((*rank, rule));
        }
        let Some((guard_rank, guard)) = self.guards.find(path) else { return best.map(|(_, rule)| rule) };
        let keeps = |(rank, rule): &(Rank, &Arc<Rule>)| {
            let is_protected = rule.implies(guard) || (*rank == guard_rank && rule.is_restricted());
            *rank > guard_rank || (is_protected && guard.refusal().is_none())
        };
        Some(best.filter(keeps).map_or(guard, |(_, rule)| rule))
    }

    /// The exact match, or else the longest prefix.
    fn longest(&self, path: &[u8]) -> Option<(Rank, &Arc<Rule>)> {
        if let Some(rule) = self.exact.get(path) {
            return Some((Rank::exact(path), rule));
        }
        let mut part = path::without_trailing_slashes(path);
        loop {
            if part.len() <= self.longest_prefix
                && let Some(rule) = self.prefixes.get(part)
            {
                return Some((Rank::prefix(part), rule));
            }
            part = &part[..part.iter().rposition(|byte| *byte == b'/')?];
        }
    }
}
