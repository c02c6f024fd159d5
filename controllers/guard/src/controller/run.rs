//! One step of a stored guard: it runs with the author's rights, and its status and Events are written with the controller's.

use super::{Client, NAME, commit};
use crate::api::{self, Result};
use crate::guard::Guard;
use crate::judge::overtime;
use crate::status::Status;
use jiff::Timestamp;
use kubus_api::Phase;
use kubus_api::release_guard::{Outcome, ReleaseGuard, Step};
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::time::timestamp;
use kubus_why::Source;
use serde_json::json;
use std::time::Duration;

/// The time for a command to explain a failure before the undo removes its pods. Log lines must not go into a status.
const EXPLANATION_TIME: Duration = Duration::from_secs(3);
/// A guard that is this far past its timeout was not running. What fails by then, say after a power cut, is not the release.
const OVERTIME_LIMIT: Duration = Duration::from_secs(600);

pub async fn step(admin: &Bus, controller: &Bus, memory: &mut Guard, mut guard: ReleaseGuard) -> Result<()> {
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
    let controller = Client { bus: controller, author: None };
    api::write(&controller, Method::Put, &guard.status_path(), &json!(guard)).await?;
    if guard.status.step == Step::Recovering && stored.step != Step::Recovering {
        let message = format!("the release was taken back: {}", guard.status.failure);
        record_event(&controller, &guard, Outcome::Undone, &message).await;
    } else if let Some(outcome) = guard.status.outcome.filter(|outcome| *outcome != Outcome::Undone) {
        record_event(&controller, &guard, outcome, &guard.status.message).await;
    }
    Ok(())
}

/// The Event is about an annotated workload, whose user may not know of the guard, and otherwise about the guard.
async fn record_event(controller: &dyn Source, guard: &ReleaseGuard, outcome: Outcome, message: &str) {
    let mut about = json!(guard.reference());
    if let [member] = &guard.spec.objects[..]
        && !guard.spec.template_hash.is_empty()
        && !guard.status.commit.is_empty()
        && member.namespace == guard.namespace()
        && let Ok(Some(workload)) = api::read_member(controller, member).await
    {
        about = json!(api::reference(member));
        about["uid"] = workload["metadata"]["uid"].clone();
    }
    let reason = format!("Release{outcome:?}");
    let severity = if matches!(outcome, Outcome::Healthy | Outcome::Superseded) { "Normal" } else { "Warning" };
    let now = timestamp(Timestamp::now());
    let event = json!({"metadata": {"name": format!("{}.{}", guard.uid(), reason.to_lowercase())},
        "involvedObject": about, "related": guard.reference(), "type": severity, "reason": reason, "message": message,
        "source": {"component": NAME}, "firstTimestamp": now, "lastTimestamp": now, "count": 1});
    // A namespace that is being deleted takes no Events. The status has the same facts.
    _ = api::write(controller, Method::Post, &format!("/api/v1/namespaces/{}/events", guard.namespace()), &event).await;
}
