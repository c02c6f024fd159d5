//! A placed workload's revisions on the hub, which `rollout undo` and Helm 3 read. They have no pods, because they carry
//! the workload's annotations, and so its mark.

use super::{Operation, Plan, on_hub};
use crate::api::HUB;
use crate::body::{LAST_APPLIED, REVISION, digest};
use crate::client::Propagation;
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use kubus_proto::json::number;
use serde_json::{Value, json};

const DEFAULT_HISTORY_LIMIT: usize = 10;

pub fn revision_name(source: &Object, template: &Value) -> String {
    let mut content = json!([source.meta.uid, template["metadata"], template["spec"]]);
    content.sort_all_objects();
    format!("{:.240}-{:.10}", source.meta.name, digest(&content.to_string()))
}

/// The pod template of a workload or a revision. It stays JSON, so that it keeps every field.
pub fn template_of(revision: &Object) -> &Value {
    let holder = if revision.kind == Kind::ControllerRevision { &revision.json["data"] } else { &revision.json };
    &holder["spec"]["template"]
}

fn number_of(revision: &Object) -> i64 {
    match revision.kind {
        Kind::ControllerRevision => number(&revision.json["revision"]),
        _ => revision.annotation(REVISION).and_then(|text| text.parse().ok()).unwrap_or(0),
    }
}

fn is_current(revision: &Object, source: &Object) -> bool {
    let template = template_of(source);
    ["metadata", "spec"].iter().all(|part| template_of(revision)[part] == template[part])
        || revision.meta.name == revision_name(source, template)
}

/// A paused Deployment as it was last rolled out. A new copy starts as that, because a paused one would get no pods.
pub fn before_pause(source: &Object, owned: &[&Object]) -> Option<Object> {
    let revisions = owned.iter().filter(|_| source.workload.spec.paused);
    let template = template_of(revisions.max_by_key(|revision| (revision.placement().is_some(), number_of(revision)))?);
    let mut json = source.json.clone();
    json["spec"]["template"] = json!({"metadata": template["metadata"], "spec": template["spec"]});
    json_patch::merge(
        &mut json["spec"],
        &json!({"paused": null, "template": {"metadata": {"labels": {"pod-template-hash": null}}}}),
    );
    Some(source.with_json(json))
}

/// `ready` is what Helm 3 should find in the current ReplicaSet.
pub fn record(plan: &mut Plan<'_>, source: &Object, owned: &[&Object], ready: i64) {
    let of_kind =
        |kind| owned.iter().copied().filter(move |object| object.kind == kind && object.placement().is_some());
    let is_of_helm = source.annotation("meta.helm.sh/release-name").is_some();
    let mut kind = Kind::ControllerRevision;
    // Until a Deployment has something to undo, its only revision is no ReplicaSet, which would look like a failure.
    if source.kind == Kind::Deployment {
        match (of_kind(Kind::ReplicaSet).next(), of_kind(Kind::ControllerRevision).next()) {
            (None, None) if !is_of_helm => {}
            (None, Some(first)) if !is_of_helm && is_current(first, source) => {}
            (None, Some(first)) => return create(plan, Kind::ReplicaSet, source, first, 1),
            (_, first) => {
                first.into_iter().for_each(|first| _ = plan.delete(HUB, first, Propagation::Background));
                kind = Kind::ReplicaSet;
            }
        }
    }
    let mut revisions: Vec<&Object> = of_kind(kind).collect();
    revisions.sort_by_key(|revision| number_of(revision));
    let newest = revisions.last().map_or(0, |revision| number_of(revision));
    let Some(position) = revisions.iter().rposition(|revision| is_current(revision, source)) else {
        return create(plan, kind, source, source, newest + 1);
    };
    let current = revisions.remove(position);
    if number_of(current) < newest.max(1) {
        let patch = match kind {
            Kind::ReplicaSet => json!({"metadata": {"annotations": {REVISION: (newest + 1).to_string()}}}),
            _ => json!({"revision": newest + 1}),
        };
        plan.write(HUB, &current.key(), Operation::Patch(patch));
    }
    let limit = source.workload.spec.revision_history_limit.unwrap_or(DEFAULT_HISTORY_LIMIT);
    for revision in revisions.iter().rev().skip(limit) {
        plan.delete(HUB, revision, Propagation::Background);
    }
    if kind == Kind::ReplicaSet && is_of_helm {
        for (set, ready) in revisions.into_iter().map(|set| (set, 0)).chain([(current, ready)]) {
            let status = json!({"observedGeneration": set.meta.generation, "replicas": ready, "readyReplicas": ready});
            on_hub::write_status(plan, set, &status);
        }
    }
}

/// Creates a revision with the template and annotations of `content`.
fn create(plan: &mut Plan<'_>, kind: Kind, source: &Object, content: &Object, revision: i64) {
    let template = template_of(content);
    let key = Key::new(kind, &source.meta.namespace, &revision_name(source, template));
    let owner = json!({"apiVersion": source.kind.api_version(), "kind": source.kind.name(), "name": source.meta.name,
        "uid": source.meta.uid, "controller": true});
    let mut annotations = content.meta.annotations.clone();
    annotations.remove(LAST_APPLIED);
    let metadata = json!({"name": key.name, "labels": template["metadata"]["labels"], "annotations": annotations,
        "ownerReferences": [owner]});
    let mut object = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata});
    let mut template = json!({"metadata": template["metadata"], "spec": template["spec"]});
    if kind == Kind::ReplicaSet {
        object["metadata"]["annotations"][REVISION] = revision.to_string().into();
        object["spec"] = json!({"replicas": 0, "selector": source.json["spec"]["selector"], "template": template});
    } else {
        template["$patch"] = "replace".into();
        object["data"] = json!({"spec": {"template": template}});
        object["revision"] = revision.into();
    }
    plan.write(HUB, &key, Operation::Create(object));
}
