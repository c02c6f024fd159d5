//! The table of plugins: what keeps a pod off a node, which node is better, and what may help a pod that fits nowhere.
//! <https://kubernetes.io/docs/reference/scheduling/config/#scheduling-plugins>

mod image_locality;
mod inter_pod_affinity;
mod node_affinity;
mod node_name;
mod node_ports;
mod node_resources_balanced_allocation;
mod node_resources_fit;
mod node_unschedulable;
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

pub use volume_binding::VolumeStep;

#[doc(hidden)]
pub use crate::compat::plugins::*;

/// The best score of a node by one plugin, before its weight.
pub const MAX_SCORE: i64 = 100;

/// A pod to be placed in a cluster, by a profile.
#[derive(Clone, Copy, Debug)]
pub struct CycleContext<'a> {
    /// The pod.
    pub pod: &'a PodInfo,
    /// The cluster.
    pub snapshot: &'a Snapshot,
    /// The profile.
    pub profile: &'a Profile,
}

/// One plugin. Filters run in the table's order and stop at the first that refuses, as kube-scheduler's do.
pub struct Plugin {
    /// Kubernetes' name of it.
    pub name: &'static str,
    /// Works out once a pod what the filter needs at every node, or refuses the pod altogether.
    pub prepare: Option<Prepare>,
    /// Refuses a node for a pod.
    pub filter: Option<Filter>,
    /// Corrects what was prepared for one pod more, or less, on a node.
    pub displace: Option<Displace>,
    /// Prefers nodes for a pod.
    pub score: Option<Score>,
    /// Whether an event may help a pod that this plugin kept off a node.
    pub helps: fn(&PodInfo, &ClusterEvent<'_>) -> bool,
}

/// A plugin that does nothing yet.
const PLAIN: Plugin =
    Plugin { name: "", prepare: None, filter: None, displace: None, score: None, helps: |_, _| false };

/// Fills in the plugin's part. An error refuses every node.
pub type Prepare = fn(&CycleContext<'_>, &mut CycleState) -> Result<(), Rejection>;
/// `Ok` where the pod may go to the node.
pub type Filter = fn(&CycleState, &PodInfo, &NodeInfo) -> Result<(), Rejection>;
/// `change` is how many pods like the other one come to the node.
pub type Displace = fn(&mut CycleState, &CycleContext<'_>, other: &PodInfo, node: &NodeInfo, change: i64);

/// How a plugin scores.
#[derive(Clone, Copy)]
pub struct Score {
    /// What its scores are multiplied by, unless the profile says otherwise.
    pub weight: i64,
    /// Gives each of the nodes (by position) 0 to [`MAX_SCORE`]; `false` where it cannot tell them apart.
    pub score: fn(&CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool,
}

/// What plugins have worked out for one pod. A part is empty where the plugin lets every node pass.
#[derive(Debug, Default)]
pub struct CycleState {
    affinity: Option<inter_pod_affinity::Neighbours>,
    spread: Vec<pod_topology_spread::Spread>,
    volumes: Option<volume_binding::Volumes>,
    exclusive: Option<volume_restrictions::Exclusive>,
}

impl CycleState {
    /// For one pod. An error refuses every node, by the plugin at that position.
    pub fn new(context: &CycleContext<'_>) -> Result<Self, (usize, Rejection)> {
        let mut state = Self::default();
        for (position, plugin) in PLUGINS.iter().enumerate() {
            if let Some(prepare) = plugin.prepare.filter(|_| context.profile.filters(position)) {
                prepare(context, &mut state).map_err(|rejection| (position, rejection))?;
            }
        }
        Ok(state)
    }

    /// Asks every filter about a node.
    pub fn filter(&self, context: &CycleContext<'_>, node: &NodeInfo) -> Result<(), (usize, Rejection)> {
        for (position, plugin) in PLUGINS.iter().enumerate() {
            if let Some(filter) = plugin.filter.filter(|_| context.profile.filters(position)) {
                filter(self, context.pod, node).map_err(|rejection| (position, rejection))?;
            }
        }
        Ok(())
    }

    /// Takes in that `change` pods like `other` come to a node, for a what-if.
    pub fn displace(&mut self, context: &CycleContext<'_>, other: &PodInfo, node: &NodeInfo, change: i64) {
        for displace in PLUGINS.iter().filter_map(|plugin| plugin.displace) {
            displace(self, context, other, node, change);
        }
    }

    /// Whether pods on other nodes matter, so that a what-if has to be taken back.
    pub fn minds_others(&self) -> bool {
        self.affinity.is_some() || !self.spread.is_empty() || self.exclusive.is_some()
    }

    /// What is to be done about the pod's volumes before it is bound to a node that fits.
    pub fn volume_steps(&self, node: &NodeInfo) -> Vec<VolumeStep> {
        self.volumes.as_ref().map(|volumes| volumes.steps(node)).unwrap_or_default()
    }
}

/// Why a node was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// As kube-scheduler words it.
    pub reason: Cow<'static, str>,
    /// Further reasons. Mostly there are none, and thousands of nodes are refused for one pod.
    pub more: Vec<Cow<'static, str>>,
    /// Whether fewer pods on the node could change it.
    pub curable_by_preemption: bool,
}

impl Rejection {
    /// Fewer pods on the node would not help.
    pub fn unresolvable(reason: impl Into<Cow<'static, str>>) -> Self {
        Self { reason: reason.into(), more: Vec::new(), curable_by_preemption: false }
    }

    /// Fewer pods on the node might help.
    pub fn resolvable(reason: impl Into<Cow<'static, str>>) -> Self {
        Self { curable_by_preemption: true, ..Self::unresolvable(reason) }
    }

    /// Every reason.
    pub fn into_reasons(self) -> impl Iterator<Item = Cow<'static, str>> {
        std::iter::once(self.reason).chain(self.more)
    }
}

/// Every plugin.
pub static PLUGINS: [Plugin; 12] = [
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
];

/// Position in [`PLUGINS`] of the plugin that limits a pod to named nodes.
pub const NODE_AFFINITY: usize = 3;
/// The plugins whose answer about a node depends on more than the node and what the pod asks of it.
pub const CLUSTER_WIDE: PluginSet = PluginSet(1 << 6 | 1 << 7 | 1 << 8 | 1 << 9);
/// The plugins that a new pod somewhere may help.
pub const AFFECTED_BY_BINDINGS: PluginSet = PluginSet(1 << 8 | 1 << 9);

/// A set of plugins, by their positions in [`PLUGINS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PluginSet(u32);

impl PluginSet {
    /// Every plugin.
    pub const ALL: Self = Self((1 << PLUGINS.len()) - 1);

    /// Adds the plugin at `position`.
    pub fn insert(&mut self, position: usize) {
        self.0 |= 1 << position;
    }

    /// Takes out the plugin at `position`.
    pub fn remove(&mut self, position: usize) {
        self.0 &= !(1 << position);
    }

    /// Whether the plugin at `position` is in it.
    pub fn contains(self, position: usize) -> bool {
        self.0 & (1 << position) != 0
    }

    /// Whether both have a plugin.
    pub fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether there is none.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The plugins in it.
    pub fn iter(self) -> impl Iterator<Item = &'static Plugin> {
        PLUGINS.iter().enumerate().filter(move |(position, _)| self.contains(*position)).map(|(_, plugin)| plugin)
    }

    /// Whether `event` may help `pod`, which these plugins kept off every node. With no plugin to ask, it may.
    pub fn helped_by(self, pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
        self.is_empty() || self.iter().any(|plugin| (plugin.helps)(pod, event))
    }
}

/// Fills in the score of each node.
fn score_each(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64], score: impl Fn(&NodeInfo) -> i64) {
    let all = context.snapshot.nodes();
    scores.iter_mut().zip(nodes).for_each(|(slot, position)| *slot = score(&all[*position]));
}

/// Stretches scores so that the largest is [`MAX_SCORE`].
fn more_is_better(scores: &mut [i64]) {
    let largest = scores.iter().copied().max().unwrap_or(0);
    if largest > 0 {
        scores.iter_mut().for_each(|s| *s = *s * MAX_SCORE / largest);
    }
}

/// Stretches scores so that the largest is 0, and nothing at all is [`MAX_SCORE`].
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
        assert_eq!(PLUGINS[NODE_AFFINITY].name, "NodeAffinity");
        let names = |set: PluginSet| set.iter().map(|plugin| plugin.name).collect::<Vec<_>>();
        assert_eq!(
            names(CLUSTER_WIDE),
            ["VolumeRestrictions", "VolumeBinding", "PodTopologySpread", "InterPodAffinity"]
        );
        assert_eq!(names(AFFECTED_BY_BINDINGS), ["PodTopologySpread", "InterPodAffinity"]);
        let mut names: Vec<_> = PLUGINS.iter().map(|p| p.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), PLUGINS.len());
        assert!(PLUGINS.iter().all(|p| p.filter.is_some() || p.score.is_some()));
    }
}
