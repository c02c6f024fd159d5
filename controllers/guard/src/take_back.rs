//! Takes a failed release back, and finds what keeps the earlier one from serving again.

use crate::api::{self, Result};
use crate::decision::Leftover;
use crate::status::Status;
use jiff::Timestamp;
use kubus_api::release_guard::{Member, Outcome, ReleaseGuard, Step};
use kubus_proto::history::{Change, Operation, UNDO_SET_PATH};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::status::qualified;
use kubus_proto::{Reason, kinds};
use kubus_why::rollout::{BlockingPod, Standing};
use kubus_why::{ObjectRef, Source};
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Undone {
    items: Vec<Change>,
    resource_version: String,
    /// The objects that stay for the sake of their data. An API server of 0.5.0 only warns of them.
    kept: Option<Vec<String>>,
}

impl Undone {
    /// Why nothing was taken back although the release is still in place.
    fn obstacle(&self, warnings: &[String]) -> Option<String> {
        if !self.items.is_empty() {
            return None;
        }
        match &self.kept {
            Some(kept) => kept.first().map(|object| format!("{object} stays, because data would go with it")),
            // Any warning may be about such an object, and the guard must not report an undo that did not happen.
            None if warnings.is_empty() => None,
            None => Some(warnings.join("; ")),
        }
    }
}

pub async fn undo(source: &dyn Source, guard: &mut ReleaseGuard, now: Timestamp) -> Result<()> {
    let mut request =
        api::request(Method::Post, UNDO_SET_PATH, &[("commit", &guard.status.commit), ("keepData", "true")]);
    // The API server applies a request once, so a controller that takes over gets the result of its predecessor's undo.
    request.id = guard.uid().parse().unwrap_or(request.id);
    let response = api::send(source, request).await?;
    let undone: Undone = api::body(&response)?;
    // A command prints them by itself.
    if source.is_unattended() {
        response.warnings.iter().for_each(|warning| guard.status.warn(warning));
    }
    // Waiting for a recovery would only take until the timeout.
    if let Some(obstacle) = undone.obstacle(&response.warnings) {
        let message = format!("{}; nothing was taken back: {obstacle}", guard.status.failure);
        guard.status.finish(Outcome::Kept, &message, now);
        return Ok(());
    }
    guard.status.revision = undone.resource_version;
    record(guard, &undone.items, now);
    Ok(())
}

fn record(ReleaseGuard { spec, status, .. }: &mut ReleaseGuard, changes: &[Change], now: Timestamp) {
    for change in changes {
        let done = match change.operation {
            Operation::Create => "restored",
            Operation::Update => "reverted",
            Operation::Delete => "deleted",
        };
        status.report(&format!("{}/{} {done}", qualified(&change.kind.to_lowercase(), &change.group), change.name));
    }
    // A workload that is only scaled back keeps pods that started during the release.
    let is_contents = |path: &str| !path.starts_with("metadata") && path != "spec.replicas";
    let changes_contents = |change: &Change| {
        change.operation != Operation::Update || change.diff.iter().any(|field| is_contents(&field.path))
    };
    for (index, member) in spec.objects.iter().enumerate() {
        let last_change = changes.iter().rfind(|change| api::is_change_of(change, member));
        // A workload that the undo has left may use what it reverted.
        if last_change.map_or(member.group() == "apps", |change| change.operation != Operation::Delete) {
            status.awaited_objects.push(index);
        }
        if last_change.is_some_and(changes_contents) {
            status.reverted_objects.push(index);
        }
    }
    status.enter(Step::Recovering, "Waiting for the earlier release to become healthy.", now);
}

/// The StatefulSet and pod that caused the failure at `index`, if that pod was failing before the release. An undo would
/// take back what may be the fix.
pub fn blocked_by_earlier_failure<'a>(
    standings: &'a [Standing],
    index: usize,
    failing_at_first: &BTreeSet<String>,
) -> Option<(&'a ObjectRef, &'a str)> {
    // A Service or a route fails for lack of the pods behind it.
    let suspects = if standings[index].is_provider { &standings[index..=index] } else { standings };
    suspects.iter().find_map(|standing| {
        let pod = standing.blocking_pods.iter().find(|pod| failing_at_first.contains(&pod.uid))?;
        Some((&standing.report.object, pod.name.as_str()))
    })
}

/// A workload with a container that started while the release was in effect, and the reverted object that it read then.
pub fn with_undone_values<'a>(
    guard: &ReleaseGuard,
    standings: &'a [Standing],
) -> Option<(&'a ObjectRef, &'a ObjectRef)> {
    // A container's start has only whole seconds. In the undo's own second, it is the undo's rollout that starts them.
    let seconds = guard.status.start_time?.as_second()..guard.status.step_time?.as_second();
    let reverted = guard.status.reverted_objects.iter().filter_map(|index| guard.spec.objects.get(*index));
    let reverted: Vec<ObjectRef> = reverted.map(api::reference).collect();
    standings.iter().find_map(|standing| {
        let mut read = standing.read_at_start.iter();
        let (source, _) =
            read.find(|(source, started)| seconds.contains(&started.as_second()) && reverted.contains(source))?;
        Some((&standing.report.object, source))
    })
}

/// What of the release may still be in effect in a federation's members, whose pods the hub does not see.
pub fn left_in_members(guard: &ReleaseGuard, standings: &[Standing]) -> Option<Leftover> {
    let status = &guard.status;
    let reverted = || status.reverted_objects.iter().filter_map(|index| Some((index, guard.spec.objects.get(*index)?)));
    let is_deleted = |index: &usize| !status.awaited_objects.contains(index);
    let has_reverted_workload = reverted().any(|(index, member)| member.group() == "apps" && !is_deleted(index));
    let policy = reverted().find(|(index, member)| member.kind == "PlacementPolicy" && is_deleted(index));
    if let Some((_, policy)) = policy.filter(|_| has_reverted_workload) {
        return Some(Leftover::CopiesInMembers(policy.name.clone()));
    }
    let is_configuration = |member: &Member| matches!(&*member.kind, "ConfigMap" | "Secret");
    let (_, source) = reverted().find(|(index, member)| is_configuration(member) && !is_deleted(index))?;
    // A workload whose own template was reverted has new pods.
    let mut unchanged = standings.iter().enumerate().filter(|(index, _)| !status.reverted_objects.contains(index));
    let workload = &unchanged.find(|(_, standing)| standing.is_placed)?.1.report.object;
    Some(Leftover::ValuesInMembers { workload: workload.clone(), source: api::reference(source) })
}

/// A StatefulSet waits for a pod of the failed template to become ready, even once that template is gone.
pub async fn delete_blocking_pods(source: &dyn Source, guard: &mut ReleaseGuard, standings: &[Standing]) {
    for standing in standings {
        for BlockingPod { name, uid } in &standing.blocking_pods {
            let path = ResourcePath::of(&kinds::pod::ROW, &standing.report.object.namespace, name, "");
            match api::delete_with_uid(source, &path, uid).await {
                Ok(()) => guard.status.report(&format!("pod/{name} deleted, because it has the failed template")),
                Err(error) if matches!(error.reason, Reason::NotFound | Reason::Conflict) => {}
                Err(error) => guard.status.warn(&format!("cannot replace pod/{name}: {}", error.message)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a time")
    }

    #[test]
    fn empty_undo_keeps_the_release_if_data_is_or_may_be_in_the_way() {
        let warnings = ["any words".to_owned()];
        for (body, is_kept) in [
            (json!({"items": [], "resourceVersion": "1", "kept": ["claim"]}), true),
            (json!({"items": [], "resourceVersion": "1", "kept": []}), false),
            (json!({"items": [{}], "resourceVersion": "1", "kept": ["claim"]}), false),
            (json!({"items": [], "resourceVersion": "1"}), true),
        ] {
            let undone: Undone = from_value(body.clone()).expect("a response");
            assert_eq!(undone.obstacle(&warnings).is_some(), is_kept, "{body}");
        }
    }

    #[test]
    fn only_a_pod_that_failed_before_the_release_prevents_its_undo() {
        for (uid, failed, expected) in
            [("old", 0, Some("db-0")), ("old", 1, Some("db-0")), ("old", 2, None), ("new", 0, None)]
        {
            let pod = BlockingPod { name: "db-0".into(), uid: uid.into() };
            let workload = Standing { is_provider: true, ..Standing::default() };
            let service = Standing::default();
            let standings = [Standing { blocking_pods: vec![pod], ..workload.clone() }, service, workload];
            let found = blocked_by_earlier_failure(&standings, failed, &["old".to_owned()].into());
            assert_eq!(found.map(|(_, pod)| pod), expected, "{uid} {failed}");
        }
    }

    #[test]
    fn undo_on_a_hub_names_what_may_stay_in_the_members() {
        let workload = json!({"apiVersion": "apps/v1", "group": "apps", "kind": "Deployment", "resource": "deployments", "name": "web"});
        for (kind, operation, is_workload_changed, expected) in [
            ("ConfigMap", Operation::Update, false, Some("rollout restart")),
            ("ConfigMap", Operation::Update, true, None),
            ("PlacementPolicy", Operation::Delete, true, Some("failed copies")),
            ("PlacementPolicy", Operation::Update, true, None),
        ] {
            let other = json!({"kind": kind, "name": "other"});
            let change = |object: &serde_json::Value, operation| Change {
                operation,
                diff: from_value(json!([{"path": "spec"}])).expect("a diff"),
                ..from_value(object.clone()).expect("a change")
            };
            let mut changes = vec![change(&other, operation)];
            changes.extend(is_workload_changed.then(|| change(&workload, Operation::Update)));
            let mut guard = ReleaseGuard::default();
            guard.spec.objects = from_value(json!([workload, other])).expect("members");
            record(&mut guard, &changes, at(20));
            let left =
                left_in_members(&guard, &[Standing { is_placed: true, ..Standing::default() }, Standing::default()]);
            let left = left.as_ref().map(crate::wording::describe_leftover);
            assert_eq!(left.is_some(), expected.is_some(), "{kind} {left:?}");
            assert!(left.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }

    #[test]
    fn only_a_container_that_started_during_the_release_has_its_values() {
        for (started, path, expected) in [
            (15, "data.MODE", true),
            (5, "data.MODE", false),
            (25, "data.MODE", false),
            (15, "metadata.labels.a", false),
        ] {
            let source = json!({"kind": "ConfigMap", "namespace": "shop", "name": "flags"});
            let mut change: Change = from_value(source.clone()).expect("a change");
            change.operation = Operation::Update;
            change.diff = from_value(json!([{"path": path}])).expect("a diff");
            let read_at_start = vec![(from_value(source.clone()).expect("a reference"), at(started))];
            let standings = [Standing { read_at_start, ..Standing::default() }];
            let mut guard = ReleaseGuard::default();
            guard.spec.objects.push(from_value(source).expect("a member"));
            guard.status.start_time = Some(at(10));
            record(&mut guard, &[change], at(20));
            assert_eq!(with_undone_values(&guard, &standings).is_some(), expected, "{started} {path}");
        }
    }
}
