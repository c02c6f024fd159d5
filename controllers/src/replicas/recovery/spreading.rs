//! Moves replicas that share a node to one that has returned, one at a time.
//!
//! A move creates an additional pod and lets the scheduler place it. An old pod goes only if that has improved the spread
//! and the new pod works. Otherwise the new pod goes, and nothing is tried again until another node returns.

use super::eligibility::Surroundings;
use super::hosts::{Host, State};
use super::mark::{Mark, Phase};
use crate::informer::Index;
use crate::replicas::{Desired, ranking};
use crate::{disruption, object, pods};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudgetStatus;
use kubus_proto::pod_resources::{self, Amounts, PodResources};
use kubus_proto::quantity::Quantity;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a pod must be ready before a move relies on it. Without a readiness probe, it is ready until it crashes.
const PROOF_SECONDS: i32 = 5;
/// How long a move may take beyond `minReadySeconds`.
const MOVE_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// The scheduler also spreads over this topology key by default.
const ZONE: &str = "topology.kubernetes.io/zone";

/// The next step.
pub(super) enum Move {
    /// No node has returned.
    Idle,
    /// It is too early to tell.
    Wait,
    /// Create the additional pod.
    Start,
    /// Delete an old pod, now that the additional one serves on the node `to`.
    Finish { old: Arc<Pod>, to: String },
    /// The set was scaled during a move. Start again later.
    Pause,
    /// The pods are spread, or cannot be.
    End(Option<Obstacle>),
}

/// Why pods stay where they are.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obstacle {
    NoSurge,
    NoRoom,
    NoPod,
    NoBetterNode,
    NotReady,
    Budget,
    Disturbed,
}

pub(super) struct Spreading<'a> {
    pub now: Timestamp,
    pub desired: &'a Desired<'a>,
    pub around: &'a Surroundings<'a>,
    /// The set's pods, without the additional one.
    pub replicas: &'a [Arc<Pod>],
    /// Whether these are as many as wanted, and there are no others.
    pub is_at_size: bool,
    /// Whether a deleted pod still holds its share of a quota and of its node.
    pub has_ending_pod: bool,
}

impl Spreading<'_> {
    pub fn next(&self, mark: Mark, additional: Option<&Pod>) -> Move {
        match (mark.phase, additional) {
            (Phase::Waiting, _) => self.start(mark.since),
            (Phase::Moving, Some(pod)) => self.follow(pod),
            (Phase::Moving, None) if self.desired.is_changed() => Move::Pause,
            (Phase::Moving, None) => Move::End(Some(Obstacle::NoPod)),
        }
    }

    fn start(&self, marked: Timestamp) -> Move {
        let hosts = self.around.hosts.iter();
        let mut targets: Vec<_> = hosts.filter(|host| host.is_open && host.has_settled_after(marked)).collect();
        if targets.is_empty() {
            return Move::Idle;
        }
        if !self.is_at_size {
            return Move::Wait;
        }
        let layout = Layout::new(self);
        targets.retain(|target| layout.source_for(target).is_some());
        let is_met = |budget: &PodDisruptionBudgetStatus| budget.current_healthy >= budget.desired_healthy;
        if targets.is_empty() {
            Move::End(None)
        } else if !self.around.may_surge() {
            Move::End(Some(Obstacle::NoSurge))
        } else if self.has_ending_pod || !self.is_calm() || !self.all_budgets(is_met) {
            Move::Wait
        } else if targets.iter().any(|target| self.has_room(target)) {
            Move::Start
        } else {
            Move::End(Some(Obstacle::NoRoom))
        }
    }

    fn follow(&self, additional: &Pod) -> Move {
        if !self.is_at_size || !self.is_calm() {
            return Move::End(Some(Obstacle::Disturbed));
        }
        let timeout = MOVE_TIMEOUT + SignedDuration::from_secs(self.desired.min_ready_seconds.into());
        let is_overdue = self.now.duration_since(object::created(&additional.metadata)) > timeout;
        let wait = |obstacle| if is_overdue { Move::End(Some(obstacle)) } else { Move::Wait };
        let Some(target) = pods::node_name(additional).and_then(|name| self.around.hosts.get(name)) else {
            let is_refused = pods::condition(additional, "PodScheduled")
                .is_some_and(|scheduled| scheduled.reason.as_deref() == Some("Unschedulable"));
            return if is_refused { Move::End(Some(Obstacle::NoRoom)) } else { wait(Obstacle::NotReady) };
        };
        let Some(source) = Layout::new(self).source_for(target) else {
            return Move::End(Some(Obstacle::NoBetterNode));
        };
        if pods::restarts(additional) > 0 || matches!(target.state, State::Down { .. }) {
            return Move::End(Some(Obstacle::NotReady));
        }
        if !self.is_proven(additional) || !matches!(target.state, State::Settled { .. }) {
            return wait(Obstacle::NotReady);
        }
        // The additional pod pays for this disruption, so sets that share a budget cannot overdraw it.
        if !self.all_budgets(|budget| budget.disruptions_allowed > Some(0)) {
            return wait(Obstacle::Budget);
        }
        let mut candidates: Vec<_> =
            self.replicas.iter().filter(|pod| pods::node_name(pod) == Some(source.name())).cloned().collect();
        match ranking::take_evenly(&mut candidates, 1, |_| true).pop() {
            Some(old) => Move::Finish { old, to: target.name().to_owned() },
            None => Move::End(None),
        }
    }

    fn is_proven(&self, pod: &Pod) -> bool {
        pods::available_in(pod, self.desired.min_ready_seconds.max(PROOF_SECONDS), self.now) == Some(Duration::ZERO)
    }

    fn is_calm(&self) -> bool {
        // The additional pod is known by being the newest, so no other may be dated in the future.
        self.replicas.iter().all(|pod| self.is_proven(pod) && object::created(&pod.metadata) < self.now)
            && self.around.is_rolled_out(self.desired)
    }

    /// Whether every disruption budget of the set's pods is up to date and passes `test`.
    fn all_budgets(&self, test: impl Fn(&PodDisruptionBudgetStatus) -> bool) -> bool {
        let namespace = Index::Namespace(object::namespace(self.desired.metadata).to_owned());
        let mut budgets = self.around.caches.pod_disruption_budgets.select(&namespace);
        budgets.retain(|budget| self.replicas.iter().any(|pod| disruption::selects(budget, &pod.metadata)));
        budgets.iter().all(|budget| {
            let status = budget.status.as_ref();
            status.is_some_and(|status| status.observed_generation >= budget.metadata.generation && test(status))
        })
    }

    /// Whether one more replica fits a node's resources. Otherwise the scheduler might preempt other pods for it.
    fn has_room(&self, host: &Host) -> bool {
        let Some(spec) = self.replicas.last().and_then(|pod| pod.spec.as_ref()) else { return false };
        let one_pod = Amounts::from([("pods".to_owned(), Quantity::from_milli(1_000))]);
        let mut wanted = PodResources::from_spec(spec).requests();
        pod_resources::add(&mut wanted, &one_pod);
        let mut total = wanted.clone();
        let residents = self.around.caches.pods.select(&Index::Node(host.name().to_owned()));
        for resident in residents.iter().filter(|pod| !pods::is_finished(pod)) {
            pod_resources::add(&mut total, &PodResources::in_use(resident).requests());
            pod_resources::add(&mut total, &one_pod);
        }
        let allocatable = host.node.status.as_ref().and_then(|status| status.allocatable.as_ref());
        let limit = |name: &str| allocatable.and_then(|all| Quantity::parse(&all.get(name)?.0).ok());
        wanted.keys().all(|name| total[name] <= limit(name).unwrap_or(Quantity::ZERO))
    }
}

/// How many replicas each node and each topology domain has.
struct Layout<'a> {
    /// The fullest first.
    nodes: Vec<(&'a Host, usize)>,
    /// By topology key, and then by the nodes' label.
    domains: BTreeMap<&'a str, BTreeMap<Option<&'a str>, usize>>,
}

impl<'a> Layout<'a> {
    fn new(spreading: &Spreading<'a>) -> Self {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for name in spreading.replicas.iter().filter_map(|pod| pods::node_name(pod)) {
            *counts.entry(name).or_default() += 1;
        }
        let hosts = &spreading.around.hosts;
        let mut nodes: Vec<_> =
            counts.into_iter().filter_map(|(name, count)| Some((hosts.get(name)?, count))).collect();
        nodes.sort_by_key(|(_, count)| Reverse(*count));

        let spec = spreading.desired.template.and_then(|template| template.spec.as_ref());
        let constraints = spec.into_iter().flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
        let mut domains = BTreeMap::new();
        for key in constraints.map(|constraint| constraint.topology_key.as_str()).chain([ZONE]) {
            let mut counts = BTreeMap::new();
            for (host, count) in &nodes {
                *counts.entry(host.label(key)).or_default() += count;
            }
            domains.insert(key, counts);
        }
        Self { nodes, domains }
    }

    /// The fullest node from which a move to `target` makes the nodes more even, and no domains less so. Each such move
    /// lowers the sum of the squared counts, so the moves come to an end.
    fn source_for(&self, target: &Host) -> Option<&'a Host> {
        let present = self.nodes.iter().find(|(host, _)| host.name() == target.name()).map_or(0, |(_, count)| *count);
        let keeps_domains_even = |source: &&Host| {
            self.domains.iter().all(|(key, counts)| {
                let count = |host: &Host| counts.get(&host.label(key)).copied().unwrap_or(0);
                source.label(key) == target.label(key) || count(source) > count(target)
            })
        };
        let fuller = self.nodes.iter().take_while(|(_, count)| *count > present + 1);
        fuller.map(|(host, _)| *host).find(keeps_domains_even)
    }
}
