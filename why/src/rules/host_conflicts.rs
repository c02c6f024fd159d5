//! Explains conflicts over hosts from the Ingress controllers' events, which a tenant may read.

use crate::finding::Finding;
use crate::object::Object;
use crate::view::View;
use kubus_proto::ingress::{HOST_RESERVED, HOST_SHARED, REASONS, REPEAT_SECONDS, RESOLVED, RULE_SHADOWED};
use std::collections::BTreeMap;

pub const KINDS: [&str; 6] = ["Ingress", "Gateway", "ListenerSet", "HTTPRoute", "GRPCRoute", "TLSRoute"];
/// An event that has not been repeated for this long has ended while no controller ran.
const STALE_SECONDS: i64 = 2 * REPEAT_SECONDS as i64 + 60;

/// Adds the conflicts of an Ingress, a route or the owner of listeners to its `finding`.
pub fn with_conflicts(view: &View, object: &Object, finding: Finding) -> Finding {
    let mut current = BTreeMap::new();
    for event in view.optional(|| view.events(object)) {
        let is_fresh = event.reason == HOST_SHARED || view.age(event.last_seen) < STALE_SECONDS;
        if event.reason == RESOLVED {
            current.remove(event.message);
        } else if REASONS.contains(&event.reason) && is_fresh {
            current.insert(event.message, event.reason);
        }
    }
    let first = |wanted: &str| current.iter().find(|(_, reason)| **reason == wanted);
    // Nothing else matters to a refused rule. Another problem may be why a rule is shadowed.
    let cause = first(HOST_RESERVED).or_else(|| first(RULE_SHADOWED).filter(|_| !finding.is_unhealthy()));
    let Some((message, reason)) = cause else { return finding.evidence(current.keys().copied()) };
    let also = finding.is_problem() && !finding.summary.contains(*message);
    Finding::unhealthy(reason, format!("does not get all its requests: {message}"))
        .evidence(current.keys().copied().filter(|other| other != message))
        .evidence(also.then(|| format!("it also {}", finding.summary)))
        .next(object.reference().command("edit"))
}
