//! Which nodes can be a group's standby, which of them is best, and when the present one is to be replaced.

use super::fit::{Fit, Followers};
use super::groups::Linked;
use super::nodes::{Nodes, label, state};
use super::shortfall::{Shortfall, Shortfalls};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, TopologySelectorLabelRequirement};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_api::standby::{Failover, Obstacle, VolumeStandby};
use kubus_failover::{Group, NodeState};
use kubus_proto::storage::HOSTNAME;
use kubus_why::forecast::Drawbacks;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

const ZONE: &str = "topology.kubernetes.io/zone";
/// The smallest replica reserves half of this.
const LEAST_ROOM_BYTES: u64 = 512 << 20;
/// The most nodes whose pods one search reads. Half are the most promising, and half differ from search to search.
const JUDGED_NODES_LIMIT: usize = 16;

/// The inputs that the groups of one reconciliation share.
pub(super) struct Placement<'a> {
    pub nodes: &'a Nodes<'a>,
    pub fit: Fit<'a>,
    pub now: Timestamp,
    pub seed: u64,
}

/// The larger of two is the better node. Earlier fields weigh more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_on_other_machine: bool,
    is_suitable: bool,
    is_schedulable: bool,
    has_room_for_all: bool,
    drawbacks: Reverse<Drawbacks>,
    is_in_other_zone: bool,
    /// This spreads the standbys, and so the pods of a failed node, without counting them.
    spread: u64,
}

impl Placement<'_> {
    /// Fills in the group's `nodes` and `candidates`, and returns the shortfalls to record.
    ///
    /// `kubus-failover` replaces an unsuitable standby as soon as there is a suitable candidate. So the group gets no
    /// candidates while its standby serves, or has only just ceased to.
    pub(super) fn describe(&mut self, group: &mut Group, linked: &Linked) -> Shortfalls {
        let remembered = Followers::new(linked.constraints());
        for (name, node) in self.nodes.iter() {
            let is_allowed =
                remembered.successors.select(node) && linked.classes().all(|class| is_in_topology(class, node));
            group.nodes.insert(name.clone(), NodeState { is_excluded: !is_allowed, ..state(node) });
        }
        if group.failover == Failover::None {
            return Shortfalls::default();
        }
        let running = Followers::new(linked.pods());
        let followers = if running.is_empty() { &remembered } else { &running };
        let shortfalls = self.check_standbys(group, followers);

        let Some((standby, present)) = common_standby(group) else {
            group.candidates = names(self.search(group, followers, &shortfalls));
            return shortfalls;
        };
        let is_absent = present.down_since.is_some() || present.cordoned_since.is_some();
        match shortfalls.get(&standby) {
            Some(shortfall) if !shortfall.has_lasted(self.now) => {}
            _ if is_absent => group.candidates = names(self.search(group, followers, &shortfalls)),
            Some(shortfall) => {
                let mut ranked = self.search(group, followers, &shortfalls);
                let was_on_other_machine = self.is_on_other_machine(group, &standby);
                ranked.retain(|(rank, name)| {
                    rank.is_suitable
                        && rank.is_schedulable
                        && (rank.is_on_other_machine || !was_on_other_machine)
                        && (!shortfall.is_full || self.nodes.free_bytes(name) > self.nodes.free_bytes(&standby))
                });
                if ranked.is_empty() {
                    group.obstacle.get_or_insert(Obstacle::NoSuitableNode);
                }
                group.candidates = names(ranked);
            }
            None => {}
        }
        shortfalls
    }

    /// Marks the standbys that could serve as suitable.
    fn check_standbys(&mut self, group: &mut Group, followers: &Followers) -> Shortfalls {
        let first = objects(group).next();
        let mut shortfalls = first.map(|object| Shortfalls::read(&object.metadata)).unwrap_or_default();
        let recorded_standby = first.map(|object| object.spec.standby.clone()).unwrap_or_default();
        let standbys: BTreeSet<String> = objects(group).map(|object| object.spec.standby.clone()).collect();
        for standby in standbys {
            let found = self.shortfall(group, followers, &standby);
            if found.is_none() {
                mark_suitable(group, followers, &standby);
            }
            if standby == recorded_standby {
                shortfalls.update(&standby, found, self.now);
            }
        }
        shortfalls
    }

    fn shortfall(&mut self, group: &Group, followers: &Followers, standby: &str) -> Option<Shortfall> {
        self.nodes.get(standby)?;
        let is_full = self.is_full(group, standby);
        let reason = if !self.nodes.has_btrfs(standby) {
            "it cannot hold Btrfs volumes".to_owned()
        } else if is_full {
            "its disk has too little room".to_owned()
        } else {
            format!("the pods could not run there: {}", self.fit.judge(group, followers, standby).err()?)
        };
        Some(Shortfall { reason, is_full, since: self.now })
    }

    /// Whether rounds have been failing for a minute, and the standby's disk may be the cause.
    fn is_full(&self, group: &Group, standby: &str) -> bool {
        let is_up = |node: &str| group.nodes.get(node).is_some_and(|state| state.down_since.is_none());
        let is_failing = |object: &VolumeStandby| {
            let report = object.primary_report();
            object.spec.standby == standby
                && is_up(&object.spec.primary)
                && report.is_some_and(|report| report.behind_since.is_some() && !report.error.is_empty())
        };
        is_up(standby) && objects(group).any(is_failing) && self.nodes.free_bytes(standby) < claimed_bytes(group)
    }

    /// The nodes that can become the standby, the best first. Marks those that it finds suitable.
    fn search(&mut self, group: &mut Group, followers: &Followers, shortfalls: &Shortfalls) -> Vec<(Rank, String)> {
        let rank = |(name, node): (&String, &Node)| Some((self.rank(group, followers, name, node)?, name.clone()));
        let mut ranked: Vec<(Rank, String)> = self.nodes.iter().filter_map(rank).collect();
        ranked.sort_by(|first, second| second.cmp(first));
        if ranked.len() > JUDGED_NODES_LIMIT {
            let rest = &mut ranked[JUDGED_NODES_LIMIT / 2..];
            let start = self.seed % rest.len() as u64;
            rest.rotate_left(usize::try_from(start).unwrap_or(0));
        }
        for (rank, name) in ranked.iter_mut().take(JUDGED_NODES_LIMIT) {
            if primary(group) == name || shortfalls.get(name).is_some() {
                continue;
            }
            let Ok(drawbacks) = self.fit.judge(group, followers, name) else { continue };
            rank.is_suitable = mark_suitable(group, followers, name);
            rank.drawbacks = Reverse(drawbacks);
            if drawbacks == Drawbacks::default() {
                break;
            }
        }
        ranked.sort_by(|first, second| second.cmp(first));
        ranked
    }

    /// A node's rank before the filters have run; `None` if it must not get a new standby.
    fn rank(&self, group: &Group, followers: &Followers, name: &str, node: &Node) -> Option<Rank> {
        let state = group.nodes.get(name)?;
        let primary = self.nodes.get(primary(group));
        if state.down_since.is_some() || state.is_out_of_service || state.is_excluded {
            return None;
        }
        // As with a pod, a taint keeps only a new standby away.
        if !self.nodes.has_btrfs(name) || !followers.successors.tolerate(node) {
            return None;
        }
        // The pods have run on the primary. While their selectors are unknown, any other label could exclude a node.
        if followers.is_empty() && !primary.is_some_and(|primary| has_same_labels(primary, node)) {
            return None;
        }
        let free_bytes = self.nodes.free_bytes(name);
        let mut spread = DefaultHasher::new();
        (&group.name, name).hash(&mut spread);
        (free_bytes >= LEAST_ROOM_BYTES).then(|| Rank {
            is_on_other_machine: self.is_on_other_machine(group, name),
            is_suitable: false,
            is_schedulable: state.cordoned_since.is_none(),
            has_room_for_all: free_bytes >= claimed_bytes(group),
            drawbacks: Reverse(Drawbacks::default()),
            is_in_other_zone: primary.is_some_and(|primary| label(primary, ZONE) != label(node, ZONE)),
            spread: spread.finish(),
        })
    }

    fn is_on_other_machine(&self, group: &Group, name: &str) -> bool {
        let boot_id = |name: &str| Some(&self.nodes.get(name)?.status.as_ref()?.node_info.as_ref()?.boot_id);
        boot_id(primary(group)) != boot_id(name)
    }
}

fn objects(group: &Group) -> impl Iterator<Item = &VolumeStandby> {
    group.members.iter().filter_map(|member| member.object.as_ref())
}

fn primary(group: &Group) -> &str {
    group.members.first().map_or("", |member| &member.volume.node)
}

fn claimed_bytes(group: &Group) -> u64 {
    group.members.iter().map(|member| member.volume.bytes).fold(0, u64::saturating_add)
}

fn names(ranked: Vec<(Rank, String)>) -> Vec<String> {
    ranked.into_iter().map(|(_, name)| name).collect()
}

/// The standby of all members, if they have one that may stay.
fn common_standby(group: &Group) -> Option<(String, NodeState)> {
    let name = &objects(group).next()?.spec.standby;
    let state = group.nodes.get(name).filter(|state| !state.is_out_of_service && !state.is_excluded)?;
    let is_common = objects(group).filter(|object| object.spec.standby == *name).count() == group.members.len();
    is_common.then(|| (name.clone(), state.clone()))
}

/// Records that the filters accept a node, and returns whether that makes it suitable. Nobody lifts a pin during an
/// automatic failover.
fn mark_suitable(group: &mut Group, followers: &Followers, node: &str) -> bool {
    let is_suitable = !(followers.is_pinned && group.failover == Failover::Automatic);
    if let Some(state) = group.nodes.get_mut(node) {
        state.is_suitable = is_suitable;
    }
    is_suitable
}

/// Apart from their hostnames.
fn has_same_labels(first: &Node, second: &Node) -> bool {
    let [first, second] =
        [first, second].map(|node| node.metadata.labels.iter().flatten().filter(|(key, _)| *key != HOSTNAME));
    first.eq(second)
}

fn is_in_topology(class: &StorageClass, node: &Node) -> bool {
    let holds = |requirement: &TopologySelectorLabelRequirement| {
        label(node, &requirement.key).is_some_and(|value| requirement.values.iter().any(|allowed| allowed == value))
    };
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    terms.is_empty() || terms.iter().any(|term| term.match_label_expressions.iter().flatten().all(holds))
}
