//! ReleaseGuards, a Kubus plugin: commits a ReleaseGuard with each new pod template of a workload that has opted in. Only
//! here is the user known whose rights the guard needs.

use crate::admission::Request;
use crate::admission::plugin::{CREATE_OR_UPDATE, Hook, Output, Plugin, Resource, Step, UPDATE};
use crate::authorize::Attributes;
use crate::authorize::components::Role;
use crate::crd::registry;
use crate::history::managers::{UNDO_MANAGER, is_derived};
use crate::objects::{encode_for_store, key_of, name_of, namespace_of};
use crate::pipeline::FIRST_STAGED_REVISION;
use crate::webhook::cache::Stop;
use kubus_api::release_guard::{
    MAX_ERROR_RATE, Member, RESOURCE_KEY, ReleaseGuard, ReleaseGuardSpec, UNDO_ON_FAILURE, percentage, whole_seconds,
};
use kubus_api::{GROUP, Kind, VERSION};
use kubus_proto::kinds::{cron_job, daemon_set, deployment, job, stateful_set};
use kubus_proto::status::Cause;
use kubus_proto::time::timestamp;
use kubus_proto::{ApiError, clock, names, rng, time_span, typed};
use kubus_schema::causes;
use kubus_storage::state::{Action, Op, Require};
use serde_json::{Value, json};

const WORKLOADS: &[Resource] = &[(&deployment::ROW, ""), (&stateful_set::ROW, ""), (&daemon_set::ROW, "")];
const JOBS: &[Resource] = &[(&cron_job::ROW, ""), (&job::ROW, "")];
/// How often one pod spec is taken back under different annotations. Some charts put the time of each run there.
const UNDOS_PER_POD_SPEC: usize = 2;

pub static RELEASE_GUARDS: Plugin = Plugin::new(
    "ReleaseGuards",
    &[
        Hook::on(CREATE_OR_UPDATE, WORKLOADS, Step::Validate(validate)),
        Hook::on(CREATE_OR_UPDATE, JOBS, Step::Validate(warn_of_no_effect)),
        Hook::on(UPDATE, WORKLOADS, Step::Commit(add_guard)),
    ],
);

/// What the annotations ask for; `None` if the guard is off.
fn settings(workload: &Value) -> Result<Option<ReleaseGuardSpec>, Cause> {
    let annotations = &workload["metadata"]["annotations"];
    let invalid =
        |key: &str, why: &str| causes::invalid(format!("metadata.annotations[{key}]"), annotations[key].clone(), why);
    let mut spec = ReleaseGuardSpec::default();
    if let Some(rate) = annotations[MAX_ERROR_RATE].as_str() {
        spec.max_error_percent = percentage(rate).map_err(|why| invalid(MAX_ERROR_RATE, why))?;
    }
    match annotations[UNDO_ON_FAILURE].as_str() {
        None if annotations[MAX_ERROR_RATE].is_string() => {
            return Err(invalid(MAX_ERROR_RATE, &format!("needs the annotation {UNDO_ON_FAILURE}")));
        }
        None | Some("false") => return Ok(None),
        Some("true") => {}
        Some(period) => {
            let why = "must be true, false or the time to watch, such as 2m";
            spec.watch_seconds = whole_seconds(time_span::unsigned(period).map_err(|_| invalid(UNDO_ON_FAILURE, why))?);
        }
    }
    // A rollout may replace one pod at a time. A Deployment that stalls fails earlier, at its progress deadline.
    let pods = workload["spec"]["replicas"].as_u64().or(workload["status"]["desiredNumberScheduled"].as_u64());
    let per_pod = workload["spec"]["progressDeadlineSeconds"].as_u64().unwrap_or(spec.timeout_seconds.into());
    spec.timeout_seconds = per_pod.saturating_mul(pods.unwrap_or(1).max(1)).try_into().unwrap_or(u32::MAX);
    Ok(Some(spec))
}

fn validate(request: &Request<'_>, workload: &Value, output: &mut Output) -> Result<(), Stop> {
    if workload["spec"]["template"]["metadata"]["annotations"][UNDO_ON_FAILURE].is_string() {
        let warning = format!("{UNDO_ON_FAILURE} has no effect on a pod template; move it to metadata.annotations");
        output.outcome.warnings.push(warning);
    }
    match settings(workload) {
        // An older API server may have stored the value, and controllers must still be able to write the object.
        Err(cause) if settings(request.old).is_ok() || has_new_template(request, workload) => {
            Err(ApiError::invalid(request.row().group, request.row().kind, name_of(workload), vec![cause]).into())
        }
        _ => Ok(()),
    }
}

#[expect(clippy::unnecessary_wraps, reason = "the signature of a hook")]
fn warn_of_no_effect(request: &Request<'_>, job: &Value, output: &mut Output) -> Result<(), Stop> {
    if job["metadata"]["annotations"][UNDO_ON_FAILURE].as_str().is_some_and(|value| value != "false") {
        let kind = request.row().kind;
        let guarded = "it guards Deployments, StatefulSets and DaemonSets";
        output.outcome.warnings.push(format!("{UNDO_ON_FAILURE} has no effect on a {kind}; {guarded}"));
    }
    Ok(())
}

fn has_new_template(request: &Request<'_>, workload: &Value) -> bool {
    workload["spec"]["template"] != request.old["spec"]["template"]
}

fn add_guard(request: &Request<'_>, workload: &Value, output: &mut Output) -> Result<(), Stop> {
    let Ok(Some(mut spec)) = settings(workload) else { return Ok(()) };
    let is_undo = request.parameters.contains(&("fieldManager", UNDO_MANAGER));
    if is_undo || !has_new_template(request, workload) || has_guard_in_same_commit(request) {
        return Ok(());
    }
    let warnings = &mut output.outcome.warnings;
    let kind = registry::find(request.state, GROUP, VERSION, ReleaseGuardSpec::PLURAL);
    let Some(kind) = kind else {
        warnings.push("this change is not guarded, because ReleaseGuards are not served yet".to_owned());
        return Ok(());
    };
    if let Some(obstacle) = obstacle(request, workload) {
        warnings.push(format!("this change is not guarded, because {obstacle}"));
        return Ok(());
    }
    // The guard is still created, so that an Event tells those who never see a tool's warnings.
    warnings.extend(
        missing_permission(request, workload)
            .map(|missing| format!("{UNDO_ON_FAILURE} needs your permission to {missing}")),
    );

    let namespace = namespace_of(workload);
    spec.objects.push(Member::new(request.row(), namespace, name_of(workload)));
    spec.author = Some(request.caller.user.clone().into());
    spec.template_hash = template_hash(workload);
    let stored = request.state.list(RESOURCE_KEY, Some(namespace), None);
    let earlier = stored.filter_map(|(_, guard)| typed::decode::<ReleaseGuard>(&guard.bytes).ok());
    if let Some(name) = taken_back_by(&spec.template_hash, earlier) {
        warnings
            .push(format!("releaseguard/{name} has taken this release back before, so now it stays even if it fails"));
        spec.taken_back_by = name;
    }
    // If the name is taken, the transaction fails and this runs again.
    let name = names::generate(&format!("{}-", name_of(workload)), rng::random());
    let mut guard = json!(ReleaseGuard::new(namespace, &name, spec));
    guard["metadata"]["uid"] = json!(rng::uuid().to_string());
    guard["metadata"]["generation"] = json!(1);
    guard["metadata"]["creationTimestamp"] = json!(timestamp(clock::now()));
    let action = Action::Put(encode_for_store(kind.row(), &guard)?);
    output.ops.push(Op { key: key_of(kind.row(), &guard), require: Require::absent(), action });
    Ok(())
}

/// Whether `kubus apply --undo-on-failure` has staged a guard that includes this workload.
fn has_guard_in_same_commit(request: &Request<'_>) -> bool {
    let member = Member::new(request.row(), &request.path.namespace, &request.path.name);
    let all = request.state.list(RESOURCE_KEY, None, None);
    let mut staged = all.filter(|(_, guard)| guard.revision >= FIRST_STAGED_REVISION);
    staged.any(|(_, guard)| {
        typed::decode::<ReleaseGuard>(&guard.bytes).is_ok_and(|guard| guard.spec.objects.contains(&member))
    })
}

fn obstacle(request: &Request<'_>, workload: &Value) -> Option<&'static str> {
    if is_derived(workload) || request.caller.part.is_some_and(|role| role != Role::Admin) {
        Some("the workload's controller would make it again")
    } else {
        (workload["spec"]["paused"] == true).then_some("the rollout is paused")
    }
}

fn missing_permission(request: &Request<'_>, workload: &Value) -> Option<String> {
    let base = Attributes { namespace: namespace_of(workload), ..Attributes::default() };
    let row = request.row();
    let on_workload =
        |verb| Attributes { verb, group: row.group, resource: row.plural, name: name_of(workload), ..base };
    let needed = [on_workload("get"), on_workload("update"), Attributes { verb: "list", resource: "pods", ..base }];
    needed.iter().find(|needed| !request.may(needed)).map(|missing| format!("{} {}", missing.verb, missing.resource))
}

/// The hash of the workload's identity and pod spec, and that of the template's metadata.
fn template_hash(workload: &Value) -> String {
    let hash = |mut value: Value| {
        value.sort_all_objects();
        names::fnv32a(value.to_string().as_bytes())
    };
    let template = &workload["spec"]["template"];
    format!(
        "{:08x}-{:08x}",
        hash(json!([workload["metadata"]["uid"], template["spec"]])),
        hash(template["metadata"].clone())
    )
}

/// A tool that applies a release again after its undo would do so forever.
fn taken_back_by(hash: &str, earlier: impl Iterator<Item = ReleaseGuard>) -> Option<String> {
    let (pod_spec, _) = hash.split_once('-')?;
    let undone = earlier.filter(|guard| guard.status.has_undone() && guard.spec.template_hash.starts_with(pod_spec));
    let found =
        (1..).zip(undone).find(|(count, guard)| guard.spec.template_hash == hash || *count >= UNDOS_PER_POD_SPEC);
    found.map(|(_, guard)| guard.name().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::release_guard::Step;

    #[test]
    fn invalid_annotations_are_refused() {
        for (annotations, expected) in [
            (json!({UNDO_ON_FAILURE: "2m", MAX_ERROR_RATE: "10%"}), Ok(Some(120))),
            (json!({UNDO_ON_FAILURE: "true"}), Ok(Some(60))),
            (json!({UNDO_ON_FAILURE: "false"}), Ok(None)),
            (json!({UNDO_ON_FAILURE: "yes"}), Err(())),
            (json!({UNDO_ON_FAILURE: "1m", MAX_ERROR_RATE: "NaN"}), Err(())),
            (json!({MAX_ERROR_RATE: "10"}), Err(())),
        ] {
            let found = settings(&json!({"metadata": {"annotations": annotations}}));
            assert_eq!(found.map(|spec| spec.map(|spec| spec.watch_seconds)).map_err(drop), expected, "{annotations}");
        }
    }

    #[test]
    fn repeated_release_is_not_taken_back_again() {
        for (hashes, step, expected) in [
            ("a-1", Step::Recovering, true),
            ("a-1", Step::Undoing, true),
            ("a-1", Step::Watching, false),
            ("a-2 b-1", Step::Recovering, false),
            ("a-2 a-3", Step::Recovering, true),
        ] {
            let earlier = hashes.split(' ').map(|hash| {
                let mut guard = ReleaseGuard::default();
                guard.spec.template_hash = hash.to_owned();
                guard.status.step = step;
                guard
            });
            assert_eq!(taken_back_by("a-1", earlier).is_some(), expected, "{hashes} {step:?}");
        }
    }
}
