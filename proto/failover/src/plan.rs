//! The controller's rules: which node is the standby, and when it is promoted.

use crate::{CORDON_DELAY, REPLACEMENT_DELAY};
use jiff::Timestamp;
use kubus_api::standby::{
    Cause, ClaimName, Failover, FormerPrimary, Obstacle, Promotion, Protection, Round, VolumeStandby,
    VolumeStandbySpec, are_standbys_newest,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// What the Node object says.
#[derive(Clone, Debug, Default)]
pub struct NodeState {
    /// `None` while it is Ready.
    pub down_since: Option<Timestamp>,
    pub is_out_of_service: bool,
    pub cordoned_since: Option<Timestamp>,
    /// Whether the group's pods could run there.
    pub is_suitable: bool,
    /// Whether the owner keeps them or their volumes from it. It must not have their data either.
    pub is_excluded: bool,
}

/// A bound PersistentVolume.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub claim: ClaimName,
    pub directory: String,
    pub bytes: u64,
    /// The node that its affinity names.
    pub node: String,
    /// Whether a move keeps new pods from it.
    pub is_held: bool,
    /// Whether a pod that uses it is bound to another node.
    pub has_stranded_pods: bool,
    /// Those of its pods on `node`.
    pub pod_addresses: Vec<String>,
    /// The time of the data in its newest backup or old copy. It is needed only while `node` is down.
    pub other_copy_time: Option<Timestamp>,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub volume: Volume,
    pub object: Option<VolumeStandby>,
}

/// Volumes that pods use together.
#[derive(Clone, Debug, Default)]
pub struct Group {
    pub name: String,
    pub members: Vec<Member>,
    /// What its claims ask for, as far as that is possible.
    pub failover: Failover,
    /// Why no more is possible.
    pub obstacle: Option<Obstacle>,
    /// The nodes that can become a standby now, the best first.
    pub candidates: Vec<String>,
    /// The candidates, and the existing nodes that its objects name.
    pub nodes: BTreeMap<String, NodeState>,
}

/// The next write for a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the object, or replace the spec of the version that was read.
    Write(Box<VolumeStandbySpec>),
    /// Point the PersistentVolume at the primary.
    Repoint,
    /// Delete its stranded pods without waiting for their node.
    ReleasePods,
}

/// Returns a step, or none, for each member.
pub fn plan(group: &Group, now: Timestamp) -> Vec<Option<Step>> {
    group.members.iter().map(|member| Planner { group, now }.step(member)).collect()
}

/// The spec that ends the roles after the claim's deletion.
pub fn retire(spec: &VolumeStandbySpec) -> VolumeStandbySpec {
    VolumeStandbySpec {
        standby: String::new(),
        failover: Failover::None,
        takeover: None,
        obstacle: None,
        is_claim_deleted: true,
        epoch: spec.epoch + 1,
        ..spec.clone()
    }
}

struct Planner<'a> {
    group: &'a Group,
    now: Timestamp,
}

impl Planner<'_> {
    fn step(&self, member: &Member) -> Option<Step> {
        let volume = &member.volume;
        let mut spec = member.object.as_ref().map(|object| object.spec.clone()).unwrap_or_default();
        spec.claim = volume.claim.clone();
        spec.directory = volume.directory.clone();
        spec.bytes = volume.bytes;
        spec.group = self.group.name.clone();
        spec.is_claim_deleted = false;
        let Some(object) = &member.object else {
            spec.primary = volume.node.clone();
            self.assign(&mut spec);
            return Some(Step::Write(Box::new(spec)));
        };
        spec.former_primaries.retain(|former| {
            self.group.nodes.contains_key(&former.node)
                && object.status.retired.get(&former.node) != Some(&former.epoch)
        });
        let is_promoting = spec.promotion.as_ref().is_some_and(|promotion| !promotion.is_complete);
        // The report shows that the replica has become the volume. A node that fails before it can be taken over from.
        let has_reported = object.primary_report().is_some();
        if let Some(promotion) = spec.promotion.as_mut().filter(|_| is_promoting && has_reported) {
            if volume.node == promotion.from {
                return Some(Step::Repoint);
            }
            if volume.has_stranded_pods {
                return Some(Step::ReleasePods);
            }
            promotion.is_complete = true;
        } else if volume.node != spec.primary && !(is_promoting && volume.node == spec.standby) {
            self.follow_move(&mut spec, &volume.node);
        } else if let Some((cause, round)) = self.promotion(object) {
            self.promote(&mut spec, volume, cause, round);
        } else if self.is_down(&spec.primary) || self.is_declared(object) {
            self.take_over(object, &mut spec);
        } else if spec.takeover.is_none() {
            if !is_promoting {
                self.assign(&mut spec);
            }
        } else if !self.has_promoted_sibling(object) && !(spec.takeover == Some(Cause::Switchover) && volume.is_held) {
            spec.takeover = None;
            spec.epoch += 1;
        }
        (spec != object.spec).then(|| Step::Write(Box::new(spec)))
    }

    fn is_down(&self, node: &str) -> bool {
        self.group.nodes.get(node).is_none_or(|state| state.down_since.is_some())
    }

    fn objects(&self) -> impl Iterator<Item = &VolumeStandby> {
        self.group.members.iter().filter_map(|member| member.object.as_ref())
    }

    /// The object, and the others of its group that have its primary.
    fn siblings<'a>(&'a self, object: &'a VolumeStandby) -> impl Iterator<Item = &'a VolumeStandby> {
        self.objects().filter(|other| other.spec.primary == object.spec.primary)
    }

    /// A group is promoted in one write for each volume. After the first, the others must follow.
    fn has_promoted_sibling(&self, object: &VolumeStandby) -> bool {
        self.objects().any(|other| {
            other.spec.primary == object.spec.standby
                && other.spec.promotion.as_ref().is_some_and(|promotion| promotion.from == object.spec.primary)
        })
    }

    /// Whether a user has given up the primary, and it is still down or without its data.
    fn is_declared(&self, object: &VolumeStandby) -> bool {
        let primary = &object.spec.primary;
        let is_out_of_service = self.group.nodes.get(primary).is_some_and(|node| node.is_out_of_service);
        let is_requested = self.siblings(object).any(|other| other.spec.takeover == Some(Cause::Declared));
        if self.is_down(primary) {
            is_out_of_service || is_requested
        } else {
            is_requested && self.siblings(object).any(VolumeStandby::primary_lacks_data)
        }
    }

    /// Whether the standby has data that its primary lacks, so that no other node could take its place.
    fn is_irreplaceable(&self, spec: &VolumeStandbySpec) -> bool {
        let has_only_copy = |other: &VolumeStandby| {
            (&other.spec.primary, &other.spec.standby) == (&spec.primary, &spec.standby)
                && other.primary_lacks_data()
                && other.protection() != Protection::Copying
        };
        self.group.nodes.get(&spec.standby).is_some_and(|node| !node.is_out_of_service)
            && self.objects().any(has_only_copy)
    }

    /// The object and its siblings, each with the time of its newest backup or old copy.
    fn with_other_copies<'a>(
        &'a self,
        object: &'a VolumeStandby,
    ) -> impl Iterator<Item = (&'a VolumeStandby, Option<Timestamp>)> {
        let members = self.group.members.iter();
        let all = members.filter_map(|member| Some((member.object.as_ref()?, member.volume.other_copy_time)));
        all.filter(|(other, _)| other.spec.primary == object.spec.primary)
    }

    fn has_newer_copy(&self, object: &VolumeStandby) -> bool {
        !are_standbys_newest(self.with_other_copies(object))
    }

    /// Whether the standby has yet to report the round that another copy is to be compared with.
    fn awaits_round(&self, object: &VolumeStandby) -> bool {
        self.with_other_copies(object).any(|(other, time)| time.is_some() && other.standby_time().is_none())
    }

    /// Chooses the standby and the kind of failover. The primary is up, so it will acknowledge a new epoch.
    fn assign(&self, spec: &mut VolumeStandbySpec) {
        let group = self.group;
        let is_irreplaceable = self.is_irreplaceable(spec);
        // Declining a standby is no choice of the primary's older data, so it waits for that choice.
        let failover =
            if is_irreplaceable && group.failover == Failover::None { spec.failover } else { group.failover };
        let standby = match failover {
            Failover::None => None,
            _ if is_irreplaceable => Some(spec.standby.clone()),
            _ => self.choose_standby(spec),
        };
        let lacks_node = match standby.as_ref().and_then(|node| group.nodes.get(node)) {
            Some(node) => !node.is_suitable && failover == Failover::Automatic,
            None => failover != Failover::None,
        };
        spec.obstacle = if lacks_node { Some(Obstacle::NoSuitableNode) } else { group.obstacle };
        let standby = standby.unwrap_or_default();
        if (&standby, failover) != (&spec.standby, spec.failover) || spec.epoch == 0 {
            spec.standby = standby;
            spec.failover = failover;
            spec.epoch += 1;
        }
    }

    /// The same for all volumes on one node. One that is down, or cannot run the pods, is still better than none.
    fn choose_standby(&self, spec: &VolumeStandbySpec) -> Option<String> {
        let nodes = &self.group.nodes;
        let specs = self.objects().map(|other| &other.spec).filter(|other| other.primary == spec.primary);
        let mut present = specs.filter_map(|other| nodes.get_key_value(&other.standby));
        let present = present.find(|(_, state)| !state.is_out_of_service && !state.is_excluded);
        let mut candidates = self.group.candidates.iter().filter_map(|node| nodes.get_key_value(node));
        let best = candidates.find(|(node, _)| **node != spec.primary);
        let (Some((present_name, present)), Some((best_name, best))) = (present, best) else {
            return present.or(best).map(|(name, _)| name.clone());
        };
        let has_lasted = |since: Option<Timestamp>, delay: Duration| {
            since.is_some_and(|since| since.checked_add(delay).is_ok_and(|end| end <= self.now))
        };
        let is_replaced = has_lasted(present.down_since, REPLACEMENT_DELAY)
            || (has_lasted(present.cordoned_since, CORDON_DELAY) && best.cordoned_since.is_none())
            || (!present.is_suitable && best.is_suitable);
        Some(if is_replaced { best_name } else { present_name }.clone())
    }

    /// A copy or a restore has put the volume on another node.
    fn follow_move(&self, spec: &mut VolumeStandbySpec, node: &str) {
        spec.primary = node.to_owned();
        spec.takeover = None;
        spec.former_primaries.retain(|former| former.node != node);
        spec.promotion.take_if(|promotion| promotion.cause == Cause::Switchover);
        spec.promotion.iter_mut().for_each(|promotion| promotion.is_complete = true);
        // It needs a full copy now, so it is not worth waiting for.
        if spec.standby == node || self.is_down(&spec.standby) {
            spec.standby.clear();
        }
        spec.epoch += 1;
    }

    /// Begins a takeover, or records what prevents it. The roles stay, since the primary's promise is for their epoch.
    fn take_over(&self, object: &VolumeStandby, spec: &mut VolumeStandbySpec) {
        let is_fencing = matches!(spec.takeover, Some(Cause::Automatic | Cause::Declared));
        let cause = if self.is_declared(object) {
            let has_own_copy = |other: &VolumeStandby| {
                other.status.standby.as_ref().is_some_and(|report| report.node == other.spec.standby && report.has_copy)
            };
            // A taint alone must not part a pod's claims, since their host may return with all of them.
            let is_requested = self.siblings(object).any(|other| other.spec.takeover == Some(Cause::Declared));
            let has_copy = has_own_copy(object) && (is_requested || self.siblings(object).all(has_own_copy));
            // A user who requests the takeover has seen the other copies.
            let is_outdone = !is_requested && self.has_newer_copy(object);
            spec.obstacle = if !has_copy || self.is_down(&spec.standby) {
                Some(Obstacle::StandbyUnavailable)
            } else {
                is_outdone.then_some(Obstacle::NewerCopy)
            };
            (has_copy && !is_outdone && (is_requested || !self.awaits_round(object))).then_some(Cause::Declared)
        } else if self.group.failover == Failover::Automatic {
            spec.obstacle = self.siblings(object).find_map(|other| self.obstacle_to_failover(other));
            // The Node's condition alone may be the fault of the control plane.
            let is_silent = object.standby_report().is_some_and(|report| report.is_primary_silent);
            (spec.obstacle.is_none() && is_silent && !is_fencing).then_some(Cause::Automatic)
        } else {
            spec.obstacle.take_if(|obstacle| *obstacle == Obstacle::NewerCopy);
            if self.has_newer_copy(object) {
                spec.obstacle = Some(Obstacle::NewerCopy);
            }
            None
        };
        if cause.is_some() {
            spec.takeover = cause;
            spec.epoch += u64::from(!is_fencing);
        }
    }

    fn obstacle_to_failover(&self, object: &VolumeStandby) -> Option<Obstacle> {
        let spec = &object.spec;
        let can_run_pods =
            |node: &NodeState| node.down_since.is_none() && node.cordoned_since.is_none() && node.is_suitable;
        let standby = object.status.standby.as_ref().filter(|report| report.node == spec.standby && report.has_copy);
        let Some(standby) = standby.filter(|_| self.group.nodes.get(&spec.standby).is_some_and(can_run_pods)) else {
            return Some(Obstacle::StandbyUnavailable);
        };
        if self.has_newer_copy(object) {
            return Some(Obstacle::NewerCopy);
        }
        if standby.is_behind || object.status.primary.as_ref().is_some_and(|report| report.behind_since.is_some()) {
            return Some(Obstacle::TooOld);
        }
        let is_armed =
            spec.takeover == Some(Cause::Automatic) || object.primary_report().is_some_and(|report| report.is_armed);
        (!is_armed).then_some(Obstacle::NotFenced)
    }

    /// The round to promote, once the old primary can no longer serve.
    fn promotion(&self, object: &VolumeStandby) -> Option<(Cause, Round)> {
        let cause = object.spec.takeover?;
        let round = object.standby_report()?.round.as_ref()?;
        let is_fenced = |other: &VolumeStandby| other.standby_report().is_some_and(|report| report.is_primary_fenced);
        let is_ready = match cause {
            Cause::Switchover => object.primary_report()?.last_round.as_ref() == Some(round),
            _ if self.has_promoted_sibling(object) => is_fenced(object),
            Cause::Declared => {
                let mut taken_over = self.siblings(object).filter(|other| other.spec.takeover.is_some());
                self.is_declared(object) && taken_over.all(is_fenced)
            }
            Cause::Automatic => {
                let agrees = |other: &VolumeStandby| {
                    is_fenced(other)
                        && self.obstacle_to_failover(other).is_none()
                        && other.standby_report().is_some_and(|report| report.round.as_ref() == Some(round))
                };
                let is_wanted = self.group.failover == Failover::Automatic && self.is_down(&object.spec.primary);
                let is_whole = self.group.members.iter().all(|member| member.object.is_some());
                is_wanted && is_whole && self.siblings(object).all(agrees)
            }
        };
        is_ready.then(|| (cause, round.clone()))
    }

    /// The old primary becomes the standby. If it stays down, it is replaced like any other.
    fn promote(&self, spec: &mut VolumeStandbySpec, volume: &Volume, cause: Cause, round: Round) {
        std::mem::swap(&mut spec.primary, &mut spec.standby);
        let from = spec.standby.clone();
        let has_unsent_writes = cause != Cause::Switchover;
        spec.takeover = None;
        spec.obstacle = None;
        spec.epoch += 1;
        spec.former_primaries.retain(|former| former.node != from && former.node != spec.primary);
        let pod_addresses = if has_unsent_writes { volume.pod_addresses.clone() } else { Vec::new() };
        spec.former_primaries.push(FormerPrimary {
            node: from.clone(),
            epoch: spec.epoch,
            has_unsent_writes,
            pod_addresses,
        });
        let failure_time = self.group.nodes.get(&from).and_then(|node| node.down_since).map(|time| time.min(self.now));
        spec.promotion = Some(Promotion { cause, from, time: self.now, round, failure_time, is_complete: false });
    }
}
