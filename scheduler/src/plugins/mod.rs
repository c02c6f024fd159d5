//! The plugin table: filters, scores and queueing hints.
//! <https://kubernetes.io/docs/reference/scheduling/config/#scheduling-plugins>

mod image_locality;
mod inter_pod_affinity;
mod local_space;
mod node_affinity;
mod node_name;
mod node_ports;
mod node_resources_balanced_allocation;
mod node_resources_fit;
mod node_unschedulable;
mod node_volume_limits;
mod pod_topology_spread;
mod taint_toleration;
mod volume_binding;
mod volume_restrictions;

use crate::cluster_event::ClusterEvent;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::profile::Profile;
use crate::snapshot::Snapshot;
use std::borrow::Cow;

pub(crate) use node_resources_fit::{Shortage, filter_resources};
pub use volume_binding::VolumeStep;

/// The highest score of one plugin, before weighting.
pub const MAX_SCORE: i64 = 100;

/// The inputs of one scheduling cycle.
#[derive(Clone, Copy, Debug)]
pub struct CycleContext<'a> {
    /// The pod.
    pub pod: &'a PodInfo,
    /// The cluster.
    pub snapshot: &'a Snapshot,
    /// The profile.
    pub profile: &'a Profile,
}

/// One plugin. As in kube-scheduler, filters run in a fixed order and stop at the first rejection.
pub struct Plugin {
    /// Its name in Kubernetes.
    pub name: &'static str,
    /// PreFilter: computes the filter's state once per cycle, or rejects all nodes.
    pub prepare: Option<Prepare>,
    /// Filter: rejects unsuitable nodes.
    pub filter: Option<Filter>,
    /// AddPod and RemovePod: updates the state when a dry run changes a node's pods.
    pub displace: Option<Displace>,
    /// Score: ranks feasible nodes.
    pub score: Option<Score>,
    /// The queueing hint: whether an event may help a pod that this plugin rejected.
    pub helps: fn(&PodInfo, &ClusterEvent<'_>) -> bool,
}

/// A plugin without extension points, for struct update syntax.
const PLAIN: Plugin =
    Plugin { name: "", prepare: None, filter: None, displace: None, score: None, helps: |_, _| false };

/// Fills in the plugin's part of the state. An error rejects all nodes.
pub type Prepare = fn(&CycleContext<'_>, &mut CycleState) -> Result<(), Rejection>;
/// `Ok` where the pod may go to the node.
pub type Filter = fn(&CycleState, &PodInfo, &NodeInfo) -> Result<(), Rejection>;
/// `change` is the number of pods like `other` added to the node; negative for removals.
pub type Displace = fn(&mut CycleState, &CycleContext<'_>, other: &PodInfo, node: &NodeInfo, change: i64);

/// How a plugin scores.
#[derive(Clone, Copy)]
pub struct Score {
    /// The default weight, which a profile can override.
    pub weight: i64,
    /// Scores the nodes at these positions from 0 to [`MAX_SCORE`]. Returns `false` if it has no preference.
    pub score: fn(&CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool,
}

/// The state that plugins compute for one pod. A part is empty if its plugin accepts every node.
#[derive(Debug, Default)]
pub struct CycleState {
    affinity: Option<inter_pod_affinity::Neighbours>,
    spread: Vec<pod_topology_spread::Spread>,
    volumes: Option<volume_binding::Volumes>,
    exclusive: Option<volume_restrictions::Exclusive>,
    volume_counts: Option<node_volume_limits::Counts>,
}

impl CycleState {
    /// Runs all PreFilter steps. An error holds the position of the plugin that rejected all nodes.
    pub fn new(context: &CycleContext<'_>) -> Result<Self, (usize, Rejection)> {
        let mut state = Self::default();
        for (position, plugin) in TABLE.iter().enumerate() {
            if let Some(prepare) = plugin.prepare.filter(|_| context.profile.filters(position)) {
                prepare(context, &mut state).map_err(|rejection| (position, rejection))?;
            }
        }
        Ok(state)
    }

    /// Runs all filters on a node.
    pub fn filter(&self, context: &CycleContext<'_>, node: &NodeInfo) -> Result<(), (usize, Rejection)> {
        for position in FILTER_ORDER {
            if let Some(filter) = TABLE[position].filter.filter(|_| context.profile.filters(position)) {
                filter(self, context.pod, node).map_err(|rejection| (position, rejection))?;
            }
        }
        Ok(())
    }

    /// Adds `change` pods like `other` to a node, for a dry run.
    pub fn displace(&mut self, context: &CycleContext<'_>, other: &PodInfo, node: &NodeInfo, change: i64) {
        for displace in TABLE.iter().filter_map(|plugin| plugin.displace) {
            displace(self, context, other, node, change);
        }
    }

    /// Whether the state depends on other pods, so that a dry run must be undone.
    pub fn minds_others(&self) -> bool {
        self.affinity.is_some() || !self.spread.is_empty() || self.exclusive.is_some()
    }

    /// The volume steps to run before binding the pod to a feasible node.
    pub fn volume_steps(&self, node: &NodeInfo) -> Vec<VolumeStep> {
        self.volumes.as_ref().map(|volumes| volumes.steps(node)).unwrap_or_default()
    }
}

/// Why a node was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The reason, as worded by kube-scheduler.
    pub reason: Cow<'static, str>,
    /// Further reasons. The first is separate so that rejecting thousands of nodes rarely allocates.
    pub more: Vec<Cow<'static, str>>,
    /// Whether preemption could resolve it.
    pub curable_by_preemption: bool,
}

impl Rejection {
    /// A rejection that preemption cannot resolve.
    pub fn unresolvable(reason: impl Into<Cow<'static, str>>) -> Self {
        Self { reason: reason.into(), more: Vec::new(), curable_by_preemption: false }
    }

    /// A rejection that preemption might resolve.
    pub fn resolvable(reason: impl Into<Cow<'static, str>>) -> Self {
        Self { curable_by_preemption: true, ..Self::unresolvable(reason) }
    }

    /// Every reason.
    pub fn into_reasons(self) -> impl Iterator<Item = Cow<'static, str>> {
        std::iter::once(self.reason).chain(self.more)
    }
}

/// Every plugin. Their positions are API, so a new one goes last.
pub(crate) static TABLE: [Plugin; 13] = [
    node_unschedulable::PLUGIN,
    node_name::PLUGIN,
    taint_toleration::PLUGIN,
    node_affinity::PLUGIN,
    node_ports::PLUGIN,
    node_resources_fit::PLUGIN,
    volume_restrictions::PLUGIN,
    volume_binding::PLUGIN,
    pod_topology_spread::PLUGIN,
    inter_pod_affinity::PLUGIN,
    node_resources_balanced_allocation::PLUGIN,
    image_locality::PLUGIN,
    node_volume_limits::PLUGIN,
];

/// The positions of the filters in kube-scheduler's order, which decides the reason that is given for a node.
pub(crate) const FILTER_ORDER: [usize; 11] = [0, 1, 2, 3, 4, 5, 6, 12, 7, 8, 9];

/// Position in the table of the plugin that limits a pod to named nodes.
pub const NODE_AFFINITY: usize = 3;
/// Position in the table of the plugin that compares requests with free resources.
pub(crate) const NODE_RESOURCES_FIT: usize = 5;
/// The plugins whose result depends on more than the pod and the node.
pub const CLUSTER_WIDE: PluginSet = PluginSet(1 << 6 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 12);
/// The plugins whose rejections the binding of another pod may resolve.
pub const AFFECTED_BY_BINDINGS: PluginSet = PluginSet(1 << 8 | 1 << 9);

/// A set of plugins, by their positions in the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PluginSet(u32);

impl PluginSet {
    /// Every plugin.
    pub const ALL: Self = Self((1 << TABLE.len()) - 1);

    /// Adds the plugin at `position`.
    pub fn insert(&mut self, position: usize) {
        self.0 |= 1 << position;
    }

    /// Removes the plugin at `position`.
    pub fn remove(&mut self, position: usize) {
        self.0 &= !(1 << position);
    }

    /// Whether the plugin at `position` is in it.
    pub fn contains(self, position: usize) -> bool {
        self.0 & (1 << position) != 0
    }

    /// Whether the sets intersect.
    pub fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The plugins in it.
    pub fn iter(self) -> impl Iterator<Item = &'static Plugin> {
        TABLE.iter().enumerate().filter(move |(position, _)| self.contains(*position)).map(|(_, plugin)| plugin)
    }

    /// Whether `event` may help `pod`, which these plugins rejected. An empty set returns `true`.
    pub fn helped_by(self, pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
        self.is_empty() || self.iter().any(|plugin| (plugin.helps)(pod, event))
    }
}

/// Fills in the score of each node.
fn score_each(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64], score: impl Fn(&NodeInfo) -> i64) {
    let all = context.snapshot.nodes();
    scores.iter_mut().zip(nodes).for_each(|(slot, position)| *slot = score(&all[*position]));
}

/// Normalizes scores so that the largest becomes [`MAX_SCORE`].
fn more_is_better(scores: &mut [i64]) {
    let largest = scores.iter().copied().max().unwrap_or(0);
    if largest > 0 {
        scores.iter_mut().for_each(|s| *s = *s * MAX_SCORE / largest);
    }
}

/// Normalizes and reverses scores: the largest becomes 0, and 0 becomes [`MAX_SCORE`].
fn less_is_better(scores: &mut [i64]) {
    let largest = scores.iter().copied().max().unwrap_or(0);
    scores.iter_mut().for_each(|s| *s = if largest > 0 { MAX_SCORE - *s * MAX_SCORE / largest } else { MAX_SCORE });
}

#[cfg(test)]
mod testing;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_normalized() {
        let run = |normalize: fn(&mut [i64]), scores: &[i64]| {
            let mut scores = scores.to_vec();
            normalize(&mut scores);
            scores
        };
        assert_eq!(run(more_is_better, &[0, 5, 10]), [0, 50, 100]);
        assert_eq!(run(more_is_better, &[0, 0]), [0, 0]);
        assert_eq!(run(less_is_better, &[0, 5, 10]), [100, 50, 0]);
        assert_eq!(run(less_is_better, &[0, 0]), [100, 100]);
    }

    #[test]
    fn the_table_is_consistent() {
        assert_eq!(TABLE[NODE_AFFINITY].name, "NodeAffinity");
        let names = |set: PluginSet| set.iter().map(|plugin| plugin.name).collect::<Vec<_>>();
        assert_eq!(
            names(CLUSTER_WIDE),
            ["VolumeRestrictions", "VolumeBinding", "PodTopologySpread", "InterPodAffinity", "NodeVolumeLimits"]
        );
        assert!((0..TABLE.len()).all(|position| TABLE[position].filter.is_some() == FILTER_ORDER.contains(&position)));
        assert_eq!(names(AFFECTED_BY_BINDINGS), ["PodTopologySpread", "InterPodAffinity"]);
        let mut names: Vec<_> = TABLE.iter().map(|p| p.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), TABLE.len());
        assert!(TABLE.iter().all(|p| p.filter.is_some() || p.score.is_some()));
    }
}
