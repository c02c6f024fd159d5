//! One step of a stored guard: it runs with the author's rights, and its status and Events are written with the controller's.

use super::{Client, NAME, commit};
use crate::api;
use crate::guard::Guard;
use crate::judge::overtime;
use crate::status::Status;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kubus_api::Phase;
use kubus_api::release_guard::{Outcome, ReleaseGuard, Step};
use kubus_client::{Api, Bus, BusError, DynamicObject};
use serde::de::IgnoredAny;
use std::time::Duration;

/// The time for a command to explain a failure before the undo removes its pods. Log lines must not go into a status.
const EXPLANATION_TIME: Duration = Duration::from_secs(3);
/// A guard that is this far past its timeout was not running. What fails by then, say after a power cut, is not the release.
const OVERTIME_LIMIT: Duration = Duration::from_secs(600);

pub async fn step(admin: &Bus, controller: &Bus, memory: &mut Guard, mut guard: ReleaseGuard) -> Result<(), BusError> {
    let stored = guard.status.clone();
    let now = Timestamp::now();
    let author = Client { bus: admin, author: guard.spec.author.clone() };
    let state = match stored.step {
        Step::Recovering => "the release was taken back",
        Step::Undoing => "the release may have been taken back; see: kubus history",
        Step::Starting | Step::Waiting | Step::Watching => "the release stays",
    };
    let is_of_command = guard.spec.template_hash.is_empty();
    if guard.spec.cancel || guard.is_deleted() {
        guard.status.finish(Outcome::Unknown, &format!("the guard was cancelled, and {state}"), now);
        guard.status.phase = Phase::Cancelled;
    } else if author.author.is_none() {
        guard.status.finish(Outcome::Unknown, "the guard has no author; first finish `kubus upgrade`", now);
    } else if stored.revision.is_empty() {
        match commit::find(&Client { bus: admin, author: None }, &mut guard).await {
            Err(error) if !api::is_transient(&error) => {
                guard.status.finish(Outcome::Unknown, &format!("the release is not guarded: {}", error.message), now);
            }
            result => result?,
        }
    } else if overtime(&guard, now).is_some_and(|overtime| overtime > OVERTIME_LIMIT) {
        guard.status.finish(Outcome::Unknown, &format!("no control plane ran the guard in time, and {state}"), now);
    } else if !(is_of_command && stored.step == Step::Undoing && stored.time_in_step(now) < EXPLANATION_TIME) {
        memory.advance(&author, &mut guard, now).await;
    }
    if guard.status == stored {
        return Ok(());
    }
    let guards = Api::<ReleaseGuard>::namespaced(controller, guard.namespace()).user_agent(NAME).cast::<IgnoredAny>();
    guards.replace_status(guard.name(), &guard).await?;
    if guard.status.step == Step::Recovering && stored.step != Step::Recovering {
        let message = format!("the release was taken back: {}", guard.status.failure);
        record_event(controller, &guard, Outcome::Undone, &message).await;
    } else if let Some(outcome) = guard.status.outcome.filter(|outcome| *outcome != Outcome::Undone) {
        record_event(controller, &guard, outcome, &guard.status.message).await;
    }
    Ok(())
}

async fn record_event(controller: &Bus, guard: &ReleaseGuard, outcome: Outcome, message: &str) {
    // The user of an annotated workload may not know of the guard.
    let about = annotated_workload(controller, guard).await.unwrap_or_else(|| guard.reference());
    let reason = format!("Release{outcome:?}");
    let severity = if matches!(outcome, Outcome::Healthy | Outcome::Superseded) { "Normal" } else { "Warning" };
    let now = Time(Timestamp::now());
    let event = Event {
        metadata: ObjectMeta {
            name: Some(format!("{}.{}", guard.uid(), reason.to_lowercase())),
            ..ObjectMeta::default()
        },
        involved_object: about,
        related: Some(guard.reference()),
        type_: Some(severity.to_owned()),
        reason: Some(reason),
        message: Some(message.to_owned()),
        source: Some(EventSource { component: Some(NAME.to_owned()), host: None }),
        first_timestamp: Some(now.clone()),
        last_timestamp: Some(now),
        count: Some(1),
        ..Event::default()
    };
    let events = Api::<Event>::namespaced(controller, guard.namespace()).user_agent(NAME).cast::<IgnoredAny>();
    // A namespace that is being deleted takes no Events. The status has the same facts.
    _ = events.create(&event).await;
}

/// The workload whose annotation has created the guard.
async fn annotated_workload(controller: &Bus, guard: &ReleaseGuard) -> Option<ObjectReference> {
    let [member] = &guard.spec.objects[..] else { return None };
    if guard.spec.template_hash.is_empty() || guard.status.commit.is_empty() || member.namespace != guard.namespace() {
        return None;
    }
    let workloads = Api::<DynamicObject>::at(controller, api::collection_of(member)).user_agent(NAME);
    let workload = workloads.get(&member.name).await.ok()?;
    Some(ObjectReference {
        api_version: Some(member.api_version.clone()),
        kind: Some(member.kind.clone()),
        namespace: Some(member.namespace.clone()),
        name: Some(member.name.clone()),
        uid: workload.metadata.uid,
        ..ObjectReference::default()
    })
}
