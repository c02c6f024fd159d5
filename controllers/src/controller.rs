//! The definition of a controller: its watches, the keys that a change enqueues, and its planning function.

use crate::autoscaler::behavior::Recommendations;
use crate::back_offs::BackOffs;
use crate::expectations::InFlight;
use crate::informer::{Caches, Change};
use crate::node_lifecycle::heartbeats::Heartbeats;
use crate::object::Key;
use crate::plan::{Failure, Live, Now, Plan};
use crate::pod_gc::Absences;
use crate::settings::Settings;
use kubus_proto::KindRow;
use kubus_proto::kinds::pod;

/// Everything a plan may depend on.
pub struct Observation<'a> {
    /// The clocks.
    pub now: Now,
    /// The informer caches, which may lag.
    pub caches: &'a Caches,
    /// This key's own writes that the caches do not show yet.
    pub in_flight: &'a InFlight,
    /// The results of this reconciliation's lookups.
    pub live: &'a Live,
    /// How the last attempt at this key failed.
    pub failure: Option<&'a Failure>,
    /// Node heartbeats.
    pub heartbeats: &'a Heartbeats,
    /// Nodes that are missing, and since when.
    pub absences: &'a Absences,
    /// The backoff for failed DaemonSet pods.
    pub back_offs: &'a BackOffs,
    /// The autoscalers' recent recommendations.
    pub looks: &'a Recommendations,
    /// Flags.
    pub settings: &'a Settings,
    /// A random number for names.
    pub seed: u64,
}

/// One kind a controller watches.
#[derive(Clone, Copy)]
pub struct Watch {
    /// The kind; `None` for all watched kinds.
    pub row: Option<&'static KindRow>,
    /// The keys to reconcile after a change. An update is also passed in reverse, so mapping its newest state is enough.
    pub keys: fn(&Caches, &Change) -> Vec<Key>,
}

/// One controller.
pub struct Controller {
    /// Its name in logs and expectations.
    pub name: &'static str,
    /// What it watches.
    pub watches: &'static [Watch],
    /// Computes the plan for a key.
    pub plan: fn(&Observation<'_>, &Key) -> Plan,
    /// The number of keys reconciled concurrently.
    pub workers: usize,
    /// Extra keys to reconcile when a replica becomes the leader.
    pub first_keys: fn() -> Vec<Key>,
}

impl Controller {
    /// The keys to reconcile after `change`: those of the object's new version, and those of its old one.
    pub fn keys(&self, caches: &Caches, change: &Change) -> Vec<Key> {
        let concerned = |w: &&Watch| w.row.is_none_or(|r| r.plural == change.row.plural && r.group == change.row.group);
        let mut keys = Vec::new();
        for watch in self.watches.iter().filter(concerned) {
            keys.extend((watch.keys)(caches, change));
            if may_change_references(change) {
                let reversed = Change { row: change.row, before: change.after.clone(), after: change.before.clone() };
                keys.extend((watch.keys)(caches, &reversed));
            }
        }
        keys.dedup();
        keys
    }
}

/// Whether the old version of an object may refer to something that the new one does not.
fn may_change_references(change: &Change) -> bool {
    let (Some(before), Some(after)) = (&change.before, &change.after) else { return false };
    let before = before.metadata();
    let after = after.metadata();
    // Most updates are of a pod's status, and the references in a pod's spec cannot change.
    !std::ptr::eq(change.row, &pod::ROW)
        || before.labels != after.labels
        || before.annotations != after.annotations
        || before.owner_references != after.owner_references
}

/// No keys besides those of cached objects.
pub fn no_first_keys() -> Vec<Key> {
    Vec::new()
}

/// The changed object's own key.
pub fn own_key(_: &Caches, change: &Change) -> Vec<Key> {
    change.newest().map(|o| Key::of(o.metadata())).into_iter().collect()
}

/// The keys of the changed object's old and new controlling owner, if it is of kind `row`.
pub fn controller_key(row: &'static KindRow, change: &Change) -> Vec<Key> {
    let mut keys: Vec<Key> = change
        .states()
        .filter_map(|o| {
            let name = crate::object::controller_of_kind(o.metadata(), row)?;
            Some(Key::new(crate::object::namespace(o.metadata()), name))
        })
        .collect();
    keys.dedup();
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::informer::Object;
    use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
    use kubus_proto::kinds::persistent_volume;
    use serde_json::{from_value, json};
    use std::sync::Arc;

    /// The name that the newest state refers to: a volume's claim, or else the label `app`.
    fn newest_reference(_: &Caches, change: &Change) -> Vec<Key> {
        let name = change.newest().and_then(|object| match object {
            Object::PersistentVolume(volume) => volume.spec.as_ref()?.claim_ref.as_ref()?.name.clone(),
            other => other.metadata().labels.as_ref()?.get("app").cloned(),
        });
        name.map(|name| Key::new("", name)).into_iter().collect()
    }

    #[test]
    fn update_enqueues_the_keys_of_both_versions() {
        let controller = Controller {
            name: "test",
            watches: &[Watch { row: None, keys: newest_reference }],
            plan: |_, _| Plan::nothing(),
            workers: 1,
            first_keys: no_first_keys,
        };
        let volume: fn(&str) -> Object = |claim| {
            let volume = from_value::<PersistentVolume>(json!({"spec": {"claimRef": {"name": claim}}}));
            Arc::new(volume.expect("a volume")).into()
        };
        let pod: fn(&str) -> Object =
            |app| Arc::new(from_value::<Pod>(json!({"metadata": {"labels": {"app": app}}})).expect("a pod")).into();
        let caches = Caches::default();
        for (row, object) in [(&persistent_volume::ROW, volume), (&pod::ROW, pod)] {
            for (before, after, expected) in [
                (Some("a"), Some("b"), &["b", "a"][..]),
                (Some("a"), Some("a"), &["a"]),
                (None, Some("b"), &["b"]),
                (Some("a"), None, &["a"]),
            ] {
                let change = Change { row, before: before.map(object), after: after.map(object) };
                let names: Vec<String> = controller.keys(&caches, &change).into_iter().map(|key| key.name).collect();
                assert_eq!(names, expected, "{}", row.plural);
            }
        }
    }
}
