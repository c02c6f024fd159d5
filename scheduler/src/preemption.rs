//! Chooses the node and the victims to preempt for an unschedulable pod. No I/O.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/#preemption>

use crate::budget;
use crate::fit_error::{FitError, PreemptionFailure, Reasons};
use crate::node::NodeInfo;
use crate::plugins::{CycleContext, CycleState, Rejection};
use crate::pod::PodInfo;
use std::cmp::Reverse;
use std::sync::Arc;

/// The search stops after this many candidate nodes; examining thousands rarely pays off.
const CANDIDATES: usize = 100;

const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";
const NO_VICTIMS: &str = "No preemption victims found for incoming pod";
const NEVER: &str = "preemptionPolicy=Never";
const UNDER_WAY: &str = "a terminating pod on the nominated node";

/// A preemption candidate.
#[derive(Clone, Debug)]
pub struct Eviction {
    /// Name of the node.
    pub node: Arc<str>,
    /// The victims, highest priority first; empty if already terminating victims free enough.
    pub victims: Vec<Arc<PodInfo>>,
    /// How many victims violate a disruption budget.
    breaks: usize,
}

/// Finds the cheapest preemption for `context.pod`, which failed with `error`. `seed` picks the first node to examine.
pub fn find(context: &CycleContext<'_>, error: &FitError, seed: u64) -> Result<Eviction, PreemptionFailure> {
    let CycleContext { pod, snapshot, .. } = *context;
    if pod.never_preempts {
        return Err(PreemptionFailure::NotEligible(NEVER));
    }
    let nominated = snapshot.nominations().node_of(&pod.uid).or(pod.nominated.as_ref());
    let nominated = nominated.and_then(|name| snapshot.node(name));
    let leaves = |other: &Arc<PodInfo>| other.priority < pod.priority && snapshot.is_making_room(other);
    if nominated.is_some_and(|n| error.curable.contains(&n.position) && n.usage.pods.iter().any(leaves)) {
        return Err(PreemptionFailure::NotEligible(UNDER_WAY));
    }
    let mut reasons = Reasons::new();
    let hopeless = error.nodes - error.curable.len();
    if hopeless > 0 {
        reasons.insert(NOT_HELPFUL.into(), hopeless);
    }
    // Preemption cannot resolve a PreFilter rejection.
    let Ok(mut state) = CycleState::new(context) else { return Err(PreemptionFailure::NoCandidate(reasons)) };
    let start = usize::try_from(seed % error.curable.len().max(1) as u64).unwrap_or(0);
    let (after, before) = error.curable.split_at(start);
    let mut best: Option<Eviction> = None;
    let mut candidates = 0;
    for position in before.iter().chain(after) {
        let Some(node) = snapshot.nodes().get(*position) else { continue };
        if !node.usage.has_lower_priority(pod.priority) {
            *reasons.entry(NO_VICTIMS.into()).or_default() += 1;
            continue;
        }
        match on_node(context, &mut state, node) {
            Ok(eviction) => {
                candidates += 1;
                if best.as_ref().is_none_or(|best| loss(&eviction) < loss(best)) {
                    best = Some(eviction);
                }
            }
            Err(why) => why.into_reasons().for_each(|reason| *reasons.entry(reason).or_default() += 1),
        }
        if candidates >= CANDIDATES {
            break;
        }
    }
    best.ok_or(PreemptionFailure::NoCandidate(reasons))
}

/// The cost of a candidate, compared in this order: budget violations, highest victim priority, sum of priorities,
/// number of victims, and age of the highest-priority victims.
fn loss(eviction: &Eviction) -> (usize, Option<i32>, i64, usize, Reverse<i64>) {
    let victims = &eviction.victims;
    let highest = victims.iter().map(|victim| victim.priority).max();
    // Priorities may be negative; one more victim must not make the sum smaller.
    let sum = victims.iter().map(|victim| i64::from(victim.priority) - i64::from(i32::MIN)).sum();
    let important = victims.iter().filter(|victim| Some(victim.priority) == highest);
    let oldest = important.map(|victim| victim.started_s.unwrap_or(i64::MAX)).min().unwrap_or(i64::MAX);
    (eviction.breaks, highest, sum, victims.len(), Reverse(oldest))
}

/// A copy of a node for adding and removing pods. It also updates the cycle state, which the caller must restore.
pub(crate) struct DryRun<'a, 'c> {
    pub(crate) context: &'a CycleContext<'c>,
    pub(crate) state: &'a mut CycleState,
    pub(crate) node: NodeInfo,
}

impl DryRun<'_, '_> {
    pub(crate) fn remove(&mut self, pod: &Arc<PodInfo>) {
        self.node.usage.remove(&pod.uid);
        self.state.displace(self.context, pod, &self.node, -1);
    }

    pub(crate) fn add(&mut self, pod: &Arc<PodInfo>) {
        self.node.usage.add(pod.clone());
        self.state.displace(self.context, pod, &self.node, 1);
    }
}

/// Selects the fewest victims on one node: removes all lower-priority pods, then reprieves each one that still fits,
/// highest priority first. Fails if removing them all is not enough.
fn on_node(context: &CycleContext<'_>, state: &mut CycleState, node: &NodeInfo) -> Result<Eviction, Rejection> {
    let CycleContext { pod, snapshot, .. } = *context;
    let nominees: Vec<_> = snapshot.nominations().against(&node.spec.name, pod).cloned().collect();
    let lesser = node.usage.pods.iter().filter(|other| other.priority < pod.priority).cloned();
    let (leaving, mut lesser): (Vec<_>, Vec<_>) = lesser.partition(|other| snapshot.is_making_room(other));
    lesser.sort_by_key(|other| (Reverse(other.priority), other.started_s.unwrap_or(i64::MAX), other.uid.clone()));
    let mut dry_run = DryRun { context, state, node: node.clone() };
    nominees.iter().for_each(|nominee| dry_run.add(nominee));
    leaving.iter().chain(&lesser).for_each(|other| dry_run.remove(other));
    let outcome = dry_run.state.filter(context, &dry_run.node).map_err(|(_, rejection)| rejection);
    let mut victims = Vec::new();
    let mut breaks = 0;
    if outcome.is_ok() {
        let budgets = snapshot.object_cache().budgets.iter().map(|(_, budget)| budget);
        let breaking = budget::breaking(budgets, &lesser);
        // Reprieve the pods that a budget protects first.
        for protected in [true, false] {
            for (other, _) in lesser.iter().zip(&breaking).filter(|(_, breaks)| **breaks == protected) {
                dry_run.add(other);
                if dry_run.state.filter(context, &dry_run.node).is_err() {
                    dry_run.remove(other);
                    victims.push(other.clone());
                    breaks += usize::from(protected);
                }
            }
        }
        victims.sort_by_key(|victim| (Reverse(victim.priority), victim.started_s.unwrap_or(i64::MAX)));
    }
    // Restore the state for the next node.
    if dry_run.state.minds_others() {
        let gone = if outcome.is_ok() { &victims } else { &lesser };
        leaving.iter().chain(gone).for_each(|other| dry_run.add(other));
        nominees.iter().for_each(|nominee| dry_run.remove(nominee));
    }
    outcome.map(|()| Eviction { node: node.spec.name.clone(), victims, breaks })
}

#[cfg(test)]
mod tests;
