//! Restores a Deployment's capacity when a node fails, and its spread when the node returns.
//!
//! A pod on a failed node stops counting as a replica, so its ReplicaSet creates another. The pod itself stays until its
//! toleration ends, because its host may only be partitioned. All state is in the ReplicaSet's status, so a new leader
//! continues where the last one stopped.

mod eligibility;
mod hosts;
mod mark;
mod messages;
mod spreading;

pub use eligibility::Surroundings;
pub use mark::CONDITION;

use super::status::Condition;
use super::{BURST, Desired, Observed, ranking};
use crate::object::{self, Key};
use crate::plan::{EventDraft, FailedVerb, Step};
use crate::pods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::Reason;
use mark::{Mark, Phase};
use spreading::{Move, Spreading};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The requeue interval of a marked set, which no watch tells about nodes without its pods, or about budgets.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same during a move. A pod's binding does not enqueue its set.
const MOVE_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How the plan of a set differs from the ordinary one.
#[derive(Default)]
pub struct Recovery {
    /// The uids of pods that are not replicas, for scaling and in the status. So a Deployment never sees them as a surge.
    pub uncounted: BTreeSet<String>,
    /// Whether a pod that is being created, or was refused, is the additional pod of a move.
    pub is_moving: bool,
    /// The set's condition.
    pub condition: Option<Condition>,
    /// Steps that precede scaling and the status update.
    pub first: Vec<Step>,
    /// Steps that must not run unless the status update has succeeded.
    pub last: Vec<Step>,
    pub events: Vec<EventDraft>,
    pub requeue_after: Option<Duration>,
}

/// A set's active pods, by what they count for.
#[derive(Default)]
struct Roles {
    replicas: Vec<Arc<Pod>>,
    /// Pods that others stand in for, but that may serve again.
    spares: Vec<Arc<Pod>>,
    /// Pods to delete.
    surplus: Vec<Arc<Pod>>,
}

/// What to do about failed and returned nodes. `claimed` are the set's pods.
pub fn plan(now: Timestamp, desired: &Desired<'_>, observed: &Observed<'_>, claimed: &[Arc<Pod>]) -> Recovery {
    let mut recovery = Recovery::default();
    let Some(around) = &observed.surroundings else { return recovery };
    let in_flight = observed.in_flight;
    let mut active: Vec<_> = claimed.iter().filter(|pod| pods::is_active(pod)).cloned().collect();
    let going: Vec<_> = active.extract_if(.., |pod| in_flight.deleted.contains(object::uid(&pod.metadata))).collect();
    active.sort_by_cached_key(|pod| (object::created(&pod.metadata), object::uid(&pod.metadata).to_owned()));

    let replacement_time = |pod: &Arc<Pod>| around.replacement_time(pod);
    let next_replacement = active.iter().filter_map(replacement_time).filter(|time| *time > now).min();
    recovery.requeue_after = next_replacement.map(|time| time.duration_since(now).unsigned_abs());
    let is_stranded = |pod: &Arc<Pod>| replacement_time(pod).is_some_and(|time| time <= now);
    let doubled = doubled_up(&active);
    let is_displaced = active.iter().any(is_stranded)
        || doubled.is_some_and(|created| around.hosts.iter().any(|host| host.suits && host.was_down_at(created)));
    let mark = match Mark::read(&desired.status.conditions) {
        // The clock may have gone back.
        Some(mark) => Mark { since: mark.since.min(object::time(now).0), ..mark },
        None if is_displaced => Mark::waiting(now),
        None => return recovery,
    };

    let has_additional = mark.phase == Phase::Moving && active.len() == desired.replicas + 1;
    let additional = active.pop_if(|_| has_additional);
    let stranded: Vec<_> = active.extract_if(.., |pod| is_stranded(pod)).collect();
    let roles = assign_roles(now, desired, around, active, &stranded);
    let uncounted = going.iter().chain(&additional).chain(&roles.spares).chain(&roles.surplus);
    recovery.uncounted = uncounted.map(|pod| object::uid(&pod.metadata).to_owned()).collect();
    recovery.is_moving = mark.phase == Phase::Moving && roles.replicas.len() == desired.replicas;

    let owner = desired.owner();
    // Until the caches show the last writes, the mark may be outdated, and a new pod may be missing.
    let is_current = !in_flight.changed.contains(&Key::of(desired.metadata)) && in_flight.created.is_empty();
    if is_current {
        recovery.first.extend(roles.surplus.iter().take(BURST).map(|pod| owner.delete(pod)));
    }
    if !stranded.is_empty() && roles.replicas.len() + in_flight.created.len() < desired.replicas {
        recovery.events.push(messages::replacing(owner, &stranded));
        let failure = observed.failure.filter(|failure| failure.verb == FailedVerb::Create);
        if failure.is_some_and(|failure| failure.reason == Some(Reason::Forbidden)) && around.has_quota() {
            // They hold the share of the quota that their replacements need.
            let holders = roles.spares.iter().filter(|pod| is_stranded(pod));
            recovery.first.extend(holders.map(|pod| owner.delete(pod)));
        }
    }

    let is_at_size = roles.spares.is_empty() && roles.surplus.is_empty() && roles.replicas.len() == desired.replicas;
    // One on a dead node never ends, and must not hold up the others.
    let is_ending = |pod: &Arc<Pod>| object::is_deleting(&pod.metadata) && !around.is_doubtful(pod);
    let has_ending_pod = !going.is_empty() || claimed.iter().any(is_ending);
    let spreading = Spreading { now, desired, around, replicas: &roles.replicas, is_at_size, has_ending_pod };
    let next = if is_current { spreading.next(mark, additional.as_deref()) } else { Move::Wait };
    let awaits_host = doubled.is_some() && around.hosts.iter().any(|host| host.is_awaited(mark.since));
    let is_needed = awaits_host || !roles.spares.is_empty() || !roles.surplus.is_empty();
    let mark = match next {
        Move::Wait => Some(mark),
        Move::Idle => is_needed.then_some(mark),
        Move::Pause => Some(Mark { phase: Phase::Waiting, ..mark }),
        // The pod comes first. If the status is then not written, the pod is a surplus, and the move starts again.
        Move::Start => {
            recovery.first.extend(desired.template.map(|template| owner.create(template, observed.seed, 0)));
            Some(Mark { phase: Phase::Moving, ..mark })
        }
        Move::Finish { old, to } => {
            recovery.last.push(Step { then: Some(messages::moved(owner, &old, &to)), ..owner.delete(&old) });
            Some(Mark { phase: Phase::Waiting, ..mark })
        }
        // A later time uses up the returns so far, so a move that has failed is not tried again.
        Move::End(obstacle) => {
            recovery.last.extend(additional.map(|pod| owner.delete(&pod)));
            recovery.events.extend(obstacle.map(|obstacle| messages::stopped(owner, obstacle)));
            is_needed.then(|| Mark::waiting(now))
        }
    };
    if let Some(mark) = mark {
        let interval = if mark.phase == Phase::Moving { MOVE_RECHECK_INTERVAL } else { RECHECK_INTERVAL };
        recovery.requeue_after = Some(recovery.requeue_after.map_or(interval, |delay| delay.min(interval)));
        recovery.condition = Some(mark.condition());
    }
    recovery
}

/// The creation time of the newest pod that shares its node with another. `pods` are sorted by that time.
fn doubled_up(pods: &[Arc<Pod>]) -> Option<Timestamp> {
    let mut nodes = BTreeSet::new();
    let sharing = pods.iter().filter(|pod| pods::node_name(pod).is_some_and(|node| !nodes.insert(node)));
    sharing.map(|pod| object::created(&pod.metadata)).max()
}

/// Divides `others` and the `stranded` pods, which are never replicas.
fn assign_roles(
    now: Timestamp,
    desired: &Desired<'_>,
    around: &Surroundings<'_>,
    others: Vec<Arc<Pod>>,
    stranded: &[Arc<Pod>],
) -> Roles {
    let is_available = |pod: &Pod| pods::available_in(pod, desired.min_ready_seconds, now) == Some(Duration::ZERO);
    let mut roles = Roles::default();
    // Ordinary scaling would delete a returning pod before it is ready, or its replacement before its host fails again.
    let (mut doubtful, trusted): (Vec<_>, Vec<_>) = others.into_iter().partition(|pod| around.is_doubtful(pod));
    roles.replicas = trusted;
    let mut available = roles.replicas.iter().filter(|pod| is_available(pod)).count();
    doubtful.sort_by_key(|pod| !is_available(pod));
    for pod in doubtful {
        if roles.replicas.len() < desired.replicas || available < desired.replicas && is_available(&pod) {
            available += usize::from(is_available(&pod));
            roles.replicas.push(pod);
        } else {
            roles.spares.push(pod);
        }
    }
    let too_many = roles.replicas.len().saturating_sub(desired.replicas).min(BURST);
    roles.surplus = ranking::take_evenly(&mut roles.replicas, too_many, is_available);
    roles.spares.extend_from_slice(stranded);
    // A user who scales down expects fewer pods, and a rollout needs the surge for itself.
    let drops_spares =
        available >= desired.replicas && (desired.is_changed() || around.has_sibling(object::uid(desired.metadata)));
    let spares_limit = if drops_spares { 0 } else { desired.replicas };
    roles.surplus.extend(roles.spares.drain(spares_limit.min(roles.spares.len())..));
    roles
}

#[cfg(test)]
mod tests;
