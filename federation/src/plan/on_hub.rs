//! The hub's side of a placed workload: the annotation that stops its controllers, its status, and its earlier pods.

use super::status::{PLACED, Summary, has_conditions};
use super::{Operation, Plan};
use crate::api::HUB;
use crate::kinds::Kind;
use crate::objects::{Key, Objects, annotation, condition, of_kind, owner};
use kubus_proto::internal::PLACEMENT;
use kubus_proto::internal::json::{entries, number, text};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The hub's ReplicaSets and ControllerRevisions, by their workload's UID.
pub type Leftovers<'a> = BTreeMap<&'a str, Vec<(&'a Key, &'a Value)>>;

pub fn leftovers(hub: &Objects) -> Leftovers<'_> {
    let mut all = Leftovers::new();
    for (key, object) in of_kind(hub, Kind::ReplicaSet).chain(of_kind(hub, Kind::ControllerRevision)) {
        owner(object).into_iter().for_each(|uid| all.entry(uid).or_default().push((key, object)));
    }
    all
}

fn mark(plan: &mut Plan<'_>, key: &Key, source: &Value, policy: Option<&str>) {
    if annotation(source, PLACEMENT) != policy {
        let metadata = json!({"uid": source["metadata"]["uid"], "annotations": {PLACEMENT: policy}});
        plan.write(HUB, key, Operation::Patch(json!({"metadata": metadata})));
    }
}

fn write_status(plan: &mut Plan<'_>, key: &Key, object: &Value, status: &Value) {
    let is_same = |(field, value): (&String, &Value)| match field.as_str() {
        "conditions" => has_conditions(object, value),
        _ => number(&object["status"][field]) == number(value),
    };
    if !entries(status).all(is_same) {
        let patch = json!({"metadata": {"uid": object["metadata"]["uid"]}, "status": status});
        plan.write(HUB, key, Operation::PatchStatus(patch));
    }
}

pub fn placed(
    plan: &mut Plan<'_>,
    key: &Key,
    source: &Value,
    policy: &str,
    summary: Summary,
    leftovers: &Leftovers<'_>,
) {
    mark(plan, key, source, Some(policy));
    write_status(plan, key, source, &summary.status);
    let workload = text(&source["metadata"]["uid"]);
    let owned = leftovers.get(workload).into_iter().flatten().filter(|(_, own)| annotation(own, PLACEMENT).is_none());
    // The pods from before the placement serve until the members' pods do.
    for (own_key, object) in owned.filter(|_| summary.is_complete) {
        let (uid, workload) = (object["metadata"]["uid"].clone(), workload.to_owned());
        let has_pods = own_key.kind == Kind::ControllerRevision;
        plan.write(
            HUB,
            own_key,
            if has_pods { Operation::DeleteWithPods { uid, workload } } else { Operation::Delete { uid } },
        );
    }
    if key.kind == Kind::Deployment && annotation(source, "meta.helm.sh/release-name").is_some() {
        replica_set_for_helm(plan, key, source, policy, &summary);
    }
}

/// Helm 3 waits for the ReplicaSet that has a Deployment's template. This one has no pods, only the members' counts.
fn replica_set_for_helm(plan: &mut Plan<'_>, key: &Key, source: &Value, policy: &str, summary: &Summary) {
    let (own_key, spec) =
        (Key::new(Kind::ReplicaSet, &key.namespace, &format!("{}-placed", key.name)), &source["spec"]);
    let (hub, uid) = (plan.view.hub, &source["metadata"]["uid"]);
    match hub.get(&own_key).filter(|set| owner(set) == uid.as_str()) {
        Some(set) if set["spec"]["template"] != spec["template"] => plan.delete(HUB, &own_key, set),
        Some(set) => {
            let ready = if summary.is_complete { number(&summary.status["readyReplicas"]) } else { 0 };
            let status =
                json!({"observedGeneration": set["metadata"]["generation"], "replicas": ready, "readyReplicas": ready});
            write_status(plan, &own_key, set, &status);
        }
        None => {
            let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": key.name, "uid": uid, "controller": true});
            let metadata = json!({"name": own_key.name, "labels": spec["template"]["metadata"]["labels"],
                "annotations": {PLACEMENT: policy}, "ownerReferences": [owner]});
            let spec = json!({"replicas": 0, "selector": spec["selector"], "template": spec["template"]});
            let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata, "spec": spec});
            plan.write(HUB, &own_key, Operation::Create(set));
        }
    }
}

/// Returns a workload to the hub's own controllers.
pub fn unplaced(plan: &mut Plan<'_>, key: &Key, source: &Value, leftovers: &Leftovers<'_>) {
    if !key.kind.is_workload() {
        return;
    }
    let mut owned = leftovers.get(text(&source["metadata"]["uid"])).into_iter().flatten();
    // First, or the Deployment would take it for its current ReplicaSet.
    if let Some((own_key, set)) = owned.find(|(_, own)| annotation(own, PLACEMENT).is_some()) {
        return plan.delete(HUB, own_key, set);
    }
    if !condition(source, PLACED).is_null() {
        write_status(plan, key, source, &json!({"conditions": []}));
    }
    mark(plan, key, source, None);
}
