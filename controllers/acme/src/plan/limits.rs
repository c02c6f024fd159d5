//! Keeps orders within the limits of Let's Encrypt, and each namespace within a share of them.
//! <https://letsencrypt.org/docs/rate-limits/>

use super::State;
use jiff::{SignedDuration, Timestamp};
use kubus_api::acme::{Order, Reason, Report};

const HOUR: SignedDuration = SignedDuration::from_hours(1);
const THREE_HOURS: SignedDuration = SignedDuration::from_hours(3);
pub const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);

#[derive(PartialEq)]
enum Scope {
    Cluster,
    Namespace,
}

struct Limit {
    count: usize,
    what: &'static str,
    window: SignedDuration,
    scope: Scope,
    /// Whether the earlier order, which is the second, counts against the new one.
    counts: fn(&Order, &Order) -> bool,
}

const LIMITS: [Limit; 8] = [
    Limit { count: 300, what: "orders", window: THREE_HOURS, scope: Scope::Cluster, counts: |_, _| true },
    // The rest is reserved for renewals.
    Limit {
        count: 200,
        what: "orders of new certificates",
        window: THREE_HOURS,
        scope: Scope::Cluster,
        counts: |new, earlier| !new.is_renewal && !earlier.is_renewal,
    },
    // Counted apart, so that a namespace's broken new sites do not stop its renewals.
    Limit {
        count: 30,
        what: "orders",
        window: THREE_HOURS,
        scope: Scope::Namespace,
        counts: |new, earlier| new.is_renewal == earlier.is_renewal,
    },
    Limit { count: 200, what: "new certificates", window: WEEK, scope: Scope::Namespace, counts: are_both_new },
    Limit { count: 50, what: PER_DOMAIN, window: WEEK, scope: Scope::Cluster, counts: share_domain },
    Limit { count: 25, what: PER_DOMAIN, window: WEEK, scope: Scope::Namespace, counts: share_domain },
    Limit {
        count: 5,
        what: "certificates for the same names",
        window: WEEK,
        scope: Scope::Cluster,
        counts: |new, earlier| are_both_new(new, earlier) && new.names == earlier.names,
    },
    // For a CA that wants each new certificate renewed at once.
    Limit {
        count: 10,
        what: "orders for the same names",
        window: THREE_HOURS,
        scope: Scope::Cluster,
        counts: |new, earlier| new.names == earlier.names,
    },
];
const FAILURES_PER_NAME_AND_HOUR: usize = 4;
const PER_DOMAIN: &str = "new certificates for one domain";

fn may_be_new_certificate(order: &Order) -> bool {
    !order.is_renewal && order.is_issued != Some(false)
}

fn are_both_new(new: &Order, earlier: &Order) -> bool {
    may_be_new_certificate(new) && may_be_new_certificate(earlier)
}

fn share_domain(new: &Order, earlier: &Order) -> bool {
    are_both_new(new, earlier) && overlap(&new.domains, &earlier.domains)
}

fn overlap(left: &[u64], right: &[u64]) -> bool {
    left.iter().any(|hash| right.contains(hash))
}

/// The last two labels, or three below a suffix such as `co.uk`. Other public suffixes count as one domain, which is
/// stricter than the CA, and spares the binary the Public Suffix List.
pub fn registered_domain(name: &str) -> &str {
    let mut labels = name.rsplit('.');
    let is_country = labels.next().is_some_and(|label| label.len() == 2);
    let is_category =
        labels.next().is_some_and(|label| ["ac", "co", "com", "edu", "gov", "net", "org"].contains(&label));
    let dots = if is_country && is_category { 2 } else { 1 };
    name.rmatch_indices('.').nth(dots).map_or(name, |(position, _)| &name[position + 1..])
}

pub fn still_counts(order: &Order, now: Timestamp) -> bool {
    let window = if may_be_new_certificate(order) { WEEK } else { THREE_HOURS };
    now.duration_since(order.time) < window || order.retry_at > Some(now)
}

/// Until when orders must leave out a name because of its failures, and why.
pub fn name_delay(state: &State, ca: u64, name: &str) -> Option<(Timestamp, Report)> {
    let hashed = crate::hash(name);
    let has_failed = |order: &&Order| {
        let names = if order.failed_names.is_empty() { &order.names } else { &order.failed_names };
        order.ca == ca && order.is_issued != Some(true) && names.contains(&hashed)
    };
    let mut failed = Vec::from_iter(state.values().flat_map(|state| &state.orders).filter(has_failed));
    failed.sort_by_key(|order| order.time);
    let until = failed.iter().nth_back(FAILURES_PER_NAME_AND_HOUR - 1)?.time.checked_add(HOUR).ok()?;
    let cause = format!("{name} has reached its limit of {FAILURES_PER_NAME_AND_HOUR} failed orders in 1 h");
    Some((until, Report::new(Reason::RateLimited, format!("{cause}; the next order is at {until:.0}"))))
}

/// Until when `new` must wait, and why.
pub fn delay(state: &State, namespace: &str, new: &Order) -> Option<(Timestamp, Report)> {
    let orders = |scope: &Scope| -> Vec<&Order> {
        let states = state.iter().filter(|(name, _)| *scope == Scope::Cluster || *name == namespace);
        states.flat_map(|(_, state)| &state.orders).filter(|order| order.ca == new.ca).collect()
    };
    let of_limits = LIMITS.iter().filter_map(|Limit { count, what, window, scope, counts }| {
        let mut counted = orders(scope);
        counted.retain(|earlier| counts(new, earlier));
        counted.sort_by_key(|order| order.time);
        let until = counted.iter().nth_back(count - 1)?.time.checked_add(*window).ok()?;
        let who = if *scope == Scope::Cluster { "cluster" } else { "namespace" };
        Some((until, format!("the {who} has reached its limit of {count} {what} in {} h", window.as_hours())))
    });
    let refused = orders(&Scope::Cluster).into_iter().filter(|earlier| earlier.names == new.names);
    let of_ca = refused.filter_map(|earlier| Some((earlier.retry_at?, "the CA has asked Kubus to wait".to_owned())));
    let (until, cause) = of_limits.chain(of_ca).max().filter(|(until, _)| *until > new.time)?;
    Some((until, Report::new(Reason::RateLimited, format!("{cause}; the next order is at {until:.0}"))))
}
