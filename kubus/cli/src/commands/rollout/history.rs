//! `kubus rollout history` and `kubus rollout undo`. Revisions are a Deployment's ReplicaSets, or the
//! ControllerRevisions of other workloads.

use super::MANAGER;
use crate::commands::apply::LAST_APPLIED;
use crate::commands::change::ChangeArgs;
use crate::context::{Context, PatchKind, Target};
use crate::describe::{Description, pod_template, replica_sets_of, revisions_of};
use crate::error::Result;
use crate::fail;
use crate::printer::tabwriter::TabWriter;
use crate::printer::{OutputArgs, full_name};
use crate::selection::Selected;
use kubus_proto::kinds::deployment;
use serde_json::{Map, Value, json};

/// Annotation with the revision of a deployment or of a replica set.
pub const REVISION: &str = "deployment.kubernetes.io/revision";
/// Label that distinguishes the pods of different templates.
pub const TEMPLATE_HASH: &str = "pod-template-hash";

/// Annotations that belong to an object and not to its revision.
const OWN_ANNOTATIONS: [&str; 6] = [
    LAST_APPLIED,
    REVISION,
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "deprecated.deployment.rollback.to",
];

fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

fn is_deployment(selected: &Selected) -> bool {
    std::ptr::eq(selected.row, &raw const deployment::ROW)
}

/// The objects that hold the revisions, with their numbers, oldest first. Each has its template at `spec.template`.
async fn revisions(selected: &Selected, context: &Context) -> Result<Vec<(i64, Value)>> {
    let mut all: Vec<(i64, Value)> = if is_deployment(selected) {
        let sets = replica_sets_of(&selected.object, context).await?.into_iter();
        sets.filter_map(|set| Some((annotation(&set, REVISION)?.parse().ok()?, set))).collect()
    } else {
        revisions_of(&selected.object, context).await?.into_iter().map(|revision| with_template(&revision)).collect()
    };
    all.sort_by_key(|(revision, _)| *revision);
    Ok(all)
}

/// The number of a ControllerRevision, and its template at the path that a ReplicaSet uses.
fn with_template(revision: &Value) -> (i64, Value) {
    let mut template = revision["data"]["spec"]["template"].clone();
    if let Some(fields) = template.as_object_mut() {
        // A patch directive, not part of the template.
        fields.remove("$patch");
    }
    let number = revision["revision"].as_i64().unwrap_or(0);
    (number, json!({"metadata": revision["metadata"], "spec": {"template": template}}))
}

/// Prints every revision, or one in full.
pub(super) async fn show(selected: &Selected, revision: i64, output: &OutputArgs, context: &Context) -> Result<()> {
    let is_table = output.parse()?.is_table();
    let mut revisions = revisions(selected, context).await?;
    let name = full_name(selected.row, selected.name());
    if revision > 0 {
        revisions.retain(|(number, _)| *number == revision);
        if revisions.is_empty() {
            fail!("unable to find the specified revision");
        }
    }
    if !is_table {
        return print(selected, &revisions, output, context);
    }
    if let Some((_, set)) = revisions.first().filter(|_| revision > 0) {
        let mut description = Description::new(context);
        pod_template::describe(&set["spec"]["template"], &mut description);
        context.console.line(&format!("{name} with revision #{revision}\n{}", description.finish()));
        return Ok(());
    }
    if revisions.is_empty() {
        fail!("no rollout history found for {:?}", selected.name());
    }
    let mut writer = TabWriter::for_descriptions();
    writer.write("REVISION\tCHANGE-CAUSE\n");
    for (number, set) in &revisions {
        let cause = annotation(set, "kubernetes.io/change-cause").unwrap_or("<none>");
        writer.write(&format!("{number}\t{cause}\n"));
    }
    // kubectl prints the trailing space and the blank line too.
    context.console.line(&format!("{name} \n{}", writer.flush()));
    Ok(())
}

/// Prints the replica sets of a deployment, or another set as it was at each revision.
fn print(selected: &Selected, revisions: &[(i64, Value)], output: &OutputArgs, context: &Context) -> Result<()> {
    let change = ChangeArgs { output: output.clone(), ..ChangeArgs::default() };
    for (_, set) in revisions {
        let mut object = if is_deployment(selected) { set.clone() } else { selected.object.clone() };
        object["spec"]["template"] = set["spec"]["template"].clone();
        change.print(object, context)?;
    }
    Ok(())
}

/// Restores the template of an earlier revision.
pub(super) async fn undo(selected: &Selected, to_revision: i64, change: &ChangeArgs, context: &Context) -> Result<()> {
    let object = &selected.object;
    let revisions = revisions(selected, context).await?;
    let found = match to_revision {
        0 => revisions.iter().rev().nth(1),
        number => revisions.iter().find(|(revision, _)| *revision == number),
    };
    let Some((number, set)) = found else {
        if to_revision > 0 {
            fail!("unable to find specified revision {to_revision} in history");
        }
        if !is_deployment(selected) {
            fail!("no last revision to roll back to");
        }
        fail!("no rollout history found for deployment {:?}", selected.name());
    };
    if object["spec"]["paused"] == true {
        fail!("cannot rollback a paused deployment; resume it first with 'kubus rollout resume' and try again");
    }
    let name = full_name(selected.row, selected.name());
    let template = without_hash(&set["spec"]["template"]);
    if template == without_hash(&object["spec"]["template"]) {
        context.console.line(&format!("{name} skipped rollback (current template already matches revision {number})"));
        return Ok(());
    }
    let mut patch = json!([{"op": "replace", "path": "/spec/template", "value": template}]);
    if is_deployment(selected)
        && let Some(steps) = patch.as_array_mut()
    {
        let annotations = annotations(object, set);
        steps.push(json!({"op": "replace", "path": "/metadata/annotations", "value": annotations}));
    }
    let target = Target::object(selected.row, object);
    if object["metadata"]["annotations"][LAST_APPLIED].is_string() {
        context.console.error_line(&format!(
            "Warning: resource {}/{} was previously managed with 'kubus apply'. Rolling back will not update the \
             {LAST_APPLIED} annotation, which may cause unexpected behavior on future 'kubus apply' operations. Consider \
             using 'kubus apply' with your previous configuration file instead.",
            selected.row.plural,
            selected.name()
        ));
    }
    if change.dry_run.is_client() {
        // Only show the template that would be restored.
        let mut description = Description::new(context);
        pod_template::describe(&set["spec"]["template"], &mut description);
        return change.report(selected.row, object, &description.finish(), context);
    }
    let changed = context.patch(&target, PatchKind::Json, &patch, change.query(MANAGER)).await?;
    change.report(selected.row, &changed, "rolled back", context)
}

/// The deployment's own annotations and those of the revision.
fn annotations(deployment: &Value, set: &Value) -> Map<String, Value> {
    let all = |object: &Value| object["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    let is_own = |key: &str| OWN_ANNOTATIONS.contains(&key);
    let mut annotations: Map<String, Value> = all(deployment).into_iter().filter(|(key, _)| is_own(key)).collect();
    annotations.extend(all(set).into_iter().filter(|(key, _)| !is_own(key)));
    annotations
}

/// A template without the hash label, for comparing revisions.
pub fn without_hash(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove(TEMPLATE_HASH);
    }
    template
}
