//! Adoption and release: a workload adopts matching orphans and releases objects that no longer match.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/#non-template-pod-acquisitions>

use crate::object;
use crate::plan::{Action, Live, Plan, Target};
use crate::replicas::is_alive;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::HasMetadata;
use kubus_proto::KindRow;
use serde_json::{Value, json};
use std::sync::Arc;

/// Plans adoptions and releases for `owner` and returns the matching objects of `owned`. Returns `None` if the plan
/// must be executed first, or if `owner` has been deleted.
pub fn claim<K: HasMetadata>(
    owner: (&'static KindRow, &ObjectMeta),
    row: &'static KindRow,
    (owned, orphans): (Vec<Arc<K>>, &[Arc<K>]),
    matches: impl Fn(&K) -> bool,
    live: &Live,
    plan: &mut Plan,
) -> Option<Vec<Arc<K>>> {
    let adoptable: Vec<_> = orphans.iter().filter(|o| !object::is_deleting(o.meta()) && matches(o)).collect();
    // With a stale cache, a deleted owner would adopt them.
    if !adoptable.is_empty() && !is_alive(owner.0, owner.1, live, plan) {
        return None;
    }
    for orphan in &adoptable {
        plan.act(adopt(owner, row, orphan.meta()));
    }
    let (kept, released): (Vec<_>, Vec<_>) = owned.into_iter().partition(|o| matches(o));
    let released: Vec<_> = released.iter().filter(|o| !object::is_deleting(o.meta())).collect();
    for former in &released {
        plan.act(release(object::uid(owner.1), row, former.meta()));
    }
    (adoptable.is_empty() && released.is_empty()).then_some(kept)
}

/// Makes `owner` the controller of an object that has none.
pub fn adopt(owner: (&'static KindRow, &ObjectMeta), row: &'static KindRow, metadata: &ObjectMeta) -> Action {
    let mut owners: Vec<Value> = metadata.owner_references.iter().flatten().map(|o| json!(o)).collect();
    owners.push(object::controller_reference(owner.0, owner.1));
    write_owners(row, metadata, &owners)
}

/// Removes the ownerReference with this uid from an object.
pub fn release(uid: &str, row: &'static KindRow, metadata: &ObjectMeta) -> Action {
    let others = metadata.owner_references.iter().flatten().filter(|o| o.uid != uid);
    write_owners(row, metadata, &others.map(|o| json!(o)).collect::<Vec<_>>())
}

fn write_owners(row: &'static KindRow, metadata: &ObjectMeta, owners: &[Value]) -> Action {
    let patch = json!({"metadata": {"ownerReferences": owners}});
    Action::Patch { target: Target::exact(row, metadata), subresource: "", patch }
}
