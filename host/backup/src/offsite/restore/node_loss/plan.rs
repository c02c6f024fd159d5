//! Decides which claims of lost nodes get a restore, and which old copies are set aside. Pure.

use super::LEFT_ON;
use crate::offsite::restore::reservation::is_reserved;
use crate::offsite::restore::standby::Promotable;
use crate::offsite::survey::{LocalVolume, NodeFacts, Survey};
use jiff::Timestamp;
use kubus_api::Phase;
use kubus_api::standby::Obstacle;
use kubus_api::volume_operation::VolumeOperation;
use kubus_proto::local_data::MOVING_TO;
use std::collections::BTreeSet;
use std::time::Duration;

/// The pause after a failure. A restore that fails may have downloaded the whole volume.
const RETRY_INTERVAL: Duration = Duration::from_secs(120);

#[derive(Debug, PartialEq)]
pub enum Action<'a> {
    /// Create an operation, in place of this one that has not succeeded.
    Restore(Option<&'a VolumeOperation>),
    /// Have its standby take over.
    Promote,
    /// Have this node, which is back, keep its copy where no pod finds it.
    SetAside(&'a str),
}

pub fn is_automatic(operation: &VolumeOperation) -> bool {
    operation.spec.restore.as_ref().is_some_and(|spec| spec.lost_node.is_some())
}

/// `classes` are those that ask for automatic restores.
pub fn actions<'a>(
    classes: &[String],
    survey: &'a Survey,
    operations: &'a [VolumeOperation],
    now: Timestamp,
) -> Vec<(&'a LocalVolume, Action<'a>)> {
    let automatic = || operations.iter().filter(|operation| is_automatic(operation));
    let finish_time = |operation: &VolumeOperation| operation.status.completion_time.as_ref().map(|time| time.0);
    let mut actions = Vec::new();
    let mut due = Vec::new();
    for volume in survey.volumes.iter().filter(|volume| !is_reserved(volume, operations)) {
        if !is_stranded(classes, survey, volume) {
            actions.extend(returned_node(survey, volume).map(|node| (volume, Action::SetAside(node))));
            continue;
        }
        // The controller manager does the same for a node that is out of service, but not for a deleted one.
        if let Some(standby) = Promotable::find(survey, volume)
            && standby.object.spec.obstacle != Some(Obstacle::NewerCopy)
        {
            if !standby.is_taking_over() {
                actions.push((volume, Action::Promote));
            }
            continue;
        }
        let (namespace, name) = volume.claim_key();
        let earlier = automatic().filter(|other| other.namespace() == namespace && other.spec.claims == [name]);
        let failed =
            earlier.max_by_key(|other| finish_time(other)).filter(|last| last.status.phase != Phase::Succeeded);
        if failed.and_then(finish_time).is_none_or(|time| now.duration_since(time).unsigned_abs() >= RETRY_INTERVAL) {
            due.push((volume, failed));
        }
    }
    // One claim of a namespace at a time, so that a pod's second claim follows its first. Those that fail go last.
    due.sort_by_key(|(_, failed)| failed.and_then(finish_time));
    let unfinished = automatic().filter(|operation| !operation.status.phase.is_finished());
    let mut busy: BTreeSet<&str> = unfinished.map(|operation| operation.namespace()).collect();
    for (volume, failed) in due {
        if busy.insert(volume.claim_key().0) {
            actions.push((volume, Action::Restore(failed)));
        }
    }
    actions
}

fn is_stranded(classes: &[String], survey: &Survey, volume: &LocalVolume) -> bool {
    let class = volume.spec().and_then(|spec| spec.storage_class_name.as_ref());
    class.is_some_and(|class| classes.contains(class))
        && volume.is_bound()
        && survey.nodes.get(&volume.node).is_none_or(NodeFacts::is_lost)
}

/// Whether one of these hosts has a claim's old copy, which it is to set aside once its node is ready.
pub fn awaits_return(survey: &Survey, hosts: &BTreeSet<String>) -> bool {
    let mut nodes = survey.volumes.iter().filter_map(|volume| volume.annotation(LEFT_ON));
    nodes.any(|node| hosts.contains(node) || survey.nodes.contains_key(node))
}

fn returned_node<'a>(survey: &Survey, volume: &'a LocalVolume) -> Option<&'a str> {
    let node = volume.annotation(LEFT_ON)?;
    // During a promotion, the directory there is the claim's before its volume says so.
    let is_promoting = survey.standbys.get(volume.name()).is_some_and(|standby| standby.spec.primary != volume.node);
    (survey.nodes.get(node)?.is_ready && volume.annotation(MOVING_TO).is_none() && !is_promoting).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn claim_of_a_deleted_node_is_left_to_its_standby_or_restored() {
        for (words, expected) in [
            ("node:a:down node:b", &[][..]),
            ("node:b", &[Action::Restore(None)]),
            ("node:b standby:x:a:b", &[Action::Promote]),
            ("node:b standby:x:a:b:copying", &[Action::Restore(None)]),
            ("node:b:down standby:x:a:b", &[Action::Restore(None)]),
        ] {
            let mut objects = crate::evacuation::fixture::objects(&format!("claim:x:a {words}"));
            objects.volumes[0].spec.get_or_insert_default().storage_class_name = Some("fast".to_owned());
            let survey = crate::evacuation::fixture::survey(&objects);
            let planned = actions(&["fast".to_owned()], &survey, &[], Timestamp::UNIX_EPOCH);
            assert_eq!(planned.into_iter().map(|(_, action)| action).collect::<Vec<_>>(), expected, "{words}");
        }
    }

    #[test]
    fn stranded_claims_are_restored_in_turn_and_a_failure_delays_no_other() {
        let volume = |name: &str| {
            let object = json!({"spec": {"storageClassName": "fast", "claimRef": {"namespace": "shop", "name": name}},
                "status": {"phase": "Bound"}});
            LocalVolume::example(object, "lost", name)
        };
        let hostname = "lost".to_owned();
        let node =
            NodeFacts { hostname, is_ready: false, has_sized_volumes: true, is_out_of_service: true, address: None };
        let nodes = [("lost".to_owned(), node)].into();
        let survey = Survey { nodes, volumes: vec![volume("a"), volume("b")], ..Survey::default() };
        let operation = |(claim, phase): &(&str, &str)| {
            let object = json!({"metadata": {"namespace": "shop"},
                "spec": {"type": "Restore", "claims": [claim], "restore": {"lostNode": "lost"}},
                "status": {"phase": phase, "completionTime": Timestamp::UNIX_EPOCH}});
            serde_json::from_value(object).expect("an operation")
        };
        for (class, earlier, second, expected) in [
            ("other", &[][..], 0, ""),
            ("fast", &[], 0, "a"),
            ("fast", &[("a", "Running")], 0, ""),
            ("fast", &[("a", "Failed")], 500, "b"),
            ("fast", &[("a", "Failed"), ("b", "Cancelled")], 119, ""),
            ("fast", &[("a", "Failed"), ("b", "Cancelled")], 120, "a"),
        ] {
            let all: Vec<VolumeOperation> = earlier.iter().map(operation).collect();
            let planned = actions(&[class.to_owned()], &survey, &all, Timestamp::constant(second, 0));
            assert_eq!(
                planned.iter().map(|(volume, _)| volume.claim_key().1).collect::<String>(),
                expected,
                "{earlier:?}"
            );
        }
    }
}
