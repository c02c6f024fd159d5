//! Deletes the VolumeStandby of a volume that is gone or declines one, once its nodes have dropped what they had for it.

use super::groups::is_eligible;
use super::{DEFINITION, changed_object, decode, is_current};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::informer::{Caches, Change};
use crate::object::Key;
use crate::plan::{Action, Plan, Target};
use crate::volumes::local_data::keys_of_claim;
use kubus_api::standby::{Failover, VolumeStandby};
use kubus_proto::kinds::{persistent_volume, persistent_volume_claim};
use std::time::Duration;

/// How often an object is checked that waits for a node. That node may be deleted instead.
const WAIT_INTERVAL: Duration = Duration::from_secs(30);

/// Row of the controllers table. A key is the name of a volume.
pub static CONTROLLER: Controller = Controller {
    name: "volumestandby-retirement",
    watches: &[
        Watch { row: None, keys: keys_of_object },
        Watch { row: Some(&persistent_volume::ROW), keys: own_key },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
    ],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn keys_of_object(_: &Caches, change: &Change) -> Vec<Key> {
    changed_object(change).map(|object| Key::of(&object.metadata)).into_iter().collect()
}

/// Whether a node that still exists has yet to read the object.
fn is_awaited(caches: &Caches, object: &VolumeStandby) -> bool {
    let status = &object.status;
    let formers = object.spec.former_primaries.iter();
    let unretired = formers.filter(|former| status.retired.get(&former.node) != Some(&former.epoch));
    let mut nodes = unretired.map(|former| &former.node).chain(status.standby.iter().map(|report| &report.node));
    nodes.any(|node| caches.nodes.get(&Key::new("", node)).is_some())
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(kind) = o.caches.custom.get(DEFINITION).filter(|_| o.in_flight.is_empty()) else { return plan };
    let Some(object) = kind.store.get(key).and_then(|object| decode(&object)) else { return plan };
    let target = Target::exact(kind.row, &object.metadata);
    let spec = &object.spec;
    if spec.failover == Failover::None {
        if is_awaited(o.caches, &object) {
            plan.again_after(WAIT_INTERVAL);
        } else {
            plan.act(Action::Delete { target, grace_seconds: None, propagation: None });
        }
        return plan;
    }
    let volume = o.caches.persistent_volumes.get(key);
    let claim = o.caches.persistent_volume_claims.get(&Key::new(&spec.claim.namespace, &spec.claim.name));
    if volume.as_ref().zip(claim).is_some_and(|(volume, claim)| is_eligible(volume, &claim)) {
        return plan;
    }
    // A volume that is still bound may have a claim that the cache lacks.
    let is_bound = volume.as_ref().and_then(|volume| volume.status.as_ref()?.phase.as_deref()) == Some("Bound");
    if is_bound || !is_current(o, &key.name, volume.as_deref(), &mut plan) {
        return plan;
    }
    // While the primary is down, an undo of the deletion needs the standby as it is. A primary that is deleted or has lost
    // the data does not hold this up: the standby's node then keeps its copy as a deleted claim.
    if o.caches.nodes.get(&Key::new("", &spec.primary)).is_some_and(|node| !crate::node_lifecycle::is_ready(&node)) {
        plan.again_after(WAIT_INTERVAL);
        return plan;
    }
    plan.act(Action::Patch { target, subresource: "", patch: object.spec_patch(&kubus_failover::retire(spec)) });
    plan
}
