//! Records which objects use each host and path, and reports every refused or shadowed rule to both sides.

use super::{Compiler, Problem, Subject};
use crate::path::{normalize, without_trailing_slashes};
use crate::table::{Entrance, covers, wildcard};
use kubus_proto::ingress::{HOST_CONTESTED, HOST_RESERVED, HOST_SHARED, REASONS, RULE_SHADOWED};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The most conflicts of one reason that an object gets events for, so that a tenant cannot flood a neighbour.
const EVENTS_LIMIT: usize = 4;
/// The longest message of an event, which can quote a path of any length.
const MESSAGE_LIMIT_BYTES: usize = 1_024;

/// The requests that a rule matches.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Requests {
    host: String,
    path: Vec<u8>,
    is_exact: bool,
    /// Stands for the method, headers and parameters. It is empty without any.
    criteria: String,
}

impl Requests {
    pub fn new(host: &str, path: &str, is_exact: bool, criteria: String) -> Self {
        let normalized = normalize(path);
        let path = if is_exact { &*normalized } else { without_trailing_slashes(&normalized) };
        Self { host: host.to_owned(), path: path.to_vec(), is_exact, criteria }
    }
}

/// Among rules for the same requests, the table prefers the strongest, and then the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strength {
    Pattern,
    Literal,
    Protected,
    Blocked,
}

pub struct Claim {
    pub subject: Arc<Subject>,
    pub service: String,
    pub strength: Strength,
    /// `None` for an Ingress.
    pub entrance: Option<Entrance>,
    pub is_on_ingress_port: bool,
}

impl Claim {
    fn meets(&self, other: &Self) -> bool {
        match self.entrance.zip(other.entrance) {
            Some((own, theirs)) => own == theirs,
            None => self.is_on_ingress_port && other.is_on_ingress_port,
        }
    }
}

#[derive(Default)]
pub struct Ledger {
    /// The Ingresses, routes and owners of listeners, by host.
    users: BTreeMap<String, Vec<Arc<Subject>>>,
    claims: BTreeMap<Requests, Vec<Claim>>,
    refused: Vec<(Arc<Subject>, String)>,
    /// The Ingresses that block a whole host.
    blockers: BTreeMap<String, Arc<Subject>>,
    default_backends: HashMap<String, Arc<Subject>>,
    events: HashMap<(Arc<Subject>, &'static str), usize>,
}

impl Ledger {
    pub fn add_user(&mut self, subject: &Arc<Subject>, host: &str) {
        let users = self.users.entry(host.to_owned()).or_default();
        if users.last() != Some(subject) {
            users.push(subject.clone());
        }
    }

    pub fn add_claim(&mut self, requests: Requests, claim: Claim) {
        self.claims.entry(requests).or_default().push(claim);
    }

    pub fn add_blocker(&mut self, subject: &Arc<Subject>, host: &str) {
        self.blockers.entry(host.to_owned()).or_insert_with(|| subject.clone());
    }

    /// Returns the first Ingress with a default backend for `host`.
    pub fn claim_default(&mut self, subject: &Arc<Subject>, host: &str) -> Arc<Subject> {
        self.default_backends.entry(host.to_owned()).or_insert_with(|| subject.clone()).clone()
    }

    pub fn first_user(&self, host: &str) -> Option<Arc<Subject>> {
        self.users.get(host)?.first().cloned()
    }
}

fn shown(host: &str) -> &str {
    if host.is_empty() { "*" } else { host }
}

impl Compiler<'_> {
    /// Adds an event, and returns whether it is new and within the limit.
    pub fn report_on(&mut self, subject: &Arc<Subject>, reason: &'static str, mut message: String) -> bool {
        let count = self.ledger.events.entry((subject.clone(), reason)).or_default();
        message.truncate(message.floor_char_boundary(MESSAGE_LIMIT_BYTES));
        let is_added = (*count < EVENTS_LIMIT || !REASONS.contains(&reason))
            && self.compiled.problems.insert(Problem { subject: subject.clone(), reason, message });
        *count += usize::from(is_added);
        is_added
    }

    /// Reports that `host` is reserved for others, and returns the message.
    pub fn refuse_host(&mut self, subject: &Arc<Subject>, host: &str) -> String {
        let message = format!(
            "{host} is reserved for another namespace; an administrator can add {}={} to acme-domain-owners",
            self.owners().reservation(host).map_or(host, |reservation| reservation.domain),
            subject.key.0
        );
        if self.report_on(subject, HOST_RESERVED, message.clone()) {
            self.ledger.refused.push((subject.clone(), host.to_owned()));
        }
        message
    }

    /// Reports that `winner` gets `what` instead of `loser`.
    pub fn report_shadowed(&mut self, winner: &Arc<Subject>, loser: &Arc<Subject>, reason: &'static str, what: &str) {
        let remedy = if winner.key.0 == loser.key.0 { "" } else { ", or reserve the host in acme-domain-owners" };
        self.report_on(
            loser,
            reason,
            format!("{winner} has precedence for {what}; remove it from one of them{remedy}"),
        );
        self.report_on(winner, HOST_CONTESTED, format!("{loser} also asks for {what}, and does not get it"));
    }

    /// Runs once all objects have been added.
    pub fn report_conflicts(&mut self) {
        for (requests, claims) in std::mem::take(&mut self.ledger.claims) {
            if claims.len() > 1 {
                self.report_claims(&requests, claims);
            }
        }
        let users = std::mem::take(&mut self.ledger.users);
        for (refused, host) in std::mem::take(&mut self.ledger.refused) {
            let below = users.iter().take_while(|_| host.starts_with('*')).filter(|(name, _)| covers(&host, name));
            let same = users.get(&host).or_else(|| users.get(&wildcard(&host)?));
            for user in same.into_iter().chain(below.map(|(_, all)| all)).flatten() {
                if self.owners().is_owner(&host, &user.key.0) {
                    self.report_on(user, HOST_CONTESTED, format!("{refused} was refused the reserved host {host}"));
                }
            }
        }
        for (host, blocker) in std::mem::take(&mut self.ledger.blockers) {
            let others = users.get(&host).into_iter().flatten().filter(|user| user.has_rules() && **user != blocker);
            for user in others {
                let message =
                    format!("{blocker} blocks all of {}, because its access control cannot be applied", shown(&host));
                self.report_on(user, RULE_SHADOWED, message);
                self.report_on(&blocker, HOST_CONTESTED, format!("the paths of {user} return 503 too"));
            }
        }
        for (host, all) in users.iter().filter(|(host, _)| !host.is_empty()) {
            let broader = wildcard(host).and_then(|name| users.get(&name)).filter(|_| !host.starts_with('*'));
            self.report_sharing(host, all, broader.map_or(&[], Vec::as_slice));
        }
    }

    fn report_claims(&mut self, requests: &Requests, mut claims: Vec<Claim>) {
        claims.sort_by_key(|claim| Reverse(claim.strength));
        let pairs =
            Vec::from_iter(claims.iter().filter_map(|own| Some((claims.iter().find(|first| first.meets(own))?, own))));
        // A route that yields port 80 to a redirect, or whose Service gets the requests anyway, works as intended.
        let is_served = |(first, own): &&(&Claim, &Claim)| {
            first.subject == own.subject || (first.subject.key.0 == own.subject.key.0 && first.service == own.service)
        };
        let served: HashSet<_> = pairs.iter().filter(is_served).map(|(_, own)| &own.subject).collect();
        let path = String::from_utf8_lossy(&requests.path);
        let what = format!("{}/{}", shown(&requests.host), path.trim_start_matches('/'));
        for (first, own) in pairs.iter().filter(|(_, own)| !served.contains(&own.subject)) {
            self.report_shadowed(&first.subject, &own.subject, RULE_SHADOWED, &what);
        }
    }

    /// A longer path or a narrower host takes requests without any rule being the same.
    fn report_sharing(&mut self, host: &str, users: &[Arc<Subject>], of_wildcard: &[Arc<Subject>]) {
        let Some(first) = users.iter().find(|user| user.has_rules()) else { return };
        let is_foreign = |user: &&Arc<Subject>| user.has_rules() && user.key.0 != first.key.0;
        let is_reserved = self.owners().reservation(host).is_some();
        for user in users.iter().filter(is_foreign).filter(|_| !is_reserved) {
            for (own, other) in [(first, user), (user, first)] {
                let message = format!("{other} also has rules for {host}; acme-domain-owners can reserve the host");
                self.report_on(own, HOST_SHARED, message);
            }
        }
        for user in of_wildcard.iter().filter(is_foreign) {
            self.report_on(user, HOST_SHARED, format!("{first} gets {host}, which this wildcard covers"));
            self.report_on(first, HOST_SHARED, format!("the wildcard of {user} does not get {host}"));
        }
    }
}
