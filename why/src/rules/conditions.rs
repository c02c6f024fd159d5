//! Diagnoses custom resources and other kinds without a rule, by the conventions for status conditions.

use super::{CONTROLLER_TIMEOUT_S, diagnose as diagnose_any};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::object::{Condition, Object, conditions_in};
use crate::report::Health;
use crate::text::{enumerate, message};
use crate::typed::Event;
use crate::view::*;
use kubus_proto::json::text;
use serde_json::Value;

/// Endings of the types of conditions that should be True.
const POSITIVE: [&str; 14] = [
    "Ready",
    "Available",
    "Healthy",
    "Synced",
    "Established",
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Reconciled",
    "Succeeded",
    "Valid",
    "Installed",
    "Deployed",
    "Approved",
];
/// Endings of the types of conditions that should be False. These are tested first, as `NotReady` ends with `Ready`.
const NEGATIVE: [&str; 12] = [
    "Degraded",
    "Failed",
    "Failure",
    "Error",
    "Stalled",
    "Denied",
    "Conflicted",
    "Invalid",
    "NotReady",
    "Unavailable",
    "Unhealthy",
    "Dangling",
];
/// Values of `status.phase` and `status.state`, in lower case.
const GOOD_PHASES: [&str; 9] =
    ["ready", "running", "active", "available", "healthy", "succeeded", "completed", "bound", "ok"];
const BAD_PHASES: [&str; 7] = ["failed", "failure", "error", "errored", "degraded", "unhealthy", "invalid"];
const PENDING_PHASES: [&str; 8] =
    ["pending", "creating", "provisioning", "initializing", "installing", "progressing", "updating", "upgrading"];
/// How long a warning event counts, in seconds.
const WARNING_WINDOW_S: i64 = 600;
/// The kinds that operators usually create.
pub const DEPENDENTS: [Kind; 7] = [DEPLOYMENT, STATEFUL_SET, DAEMON_SET, JOB, REPLICA_SET, POD, CLAIM];

/// The status that a condition of this type should have, if the type is conventional.
fn expected(condition: &Condition) -> Option<&'static str> {
    let ends_with = |endings: &[&str]| endings.iter().any(|ending| condition.kind.ends_with(ending));
    if ends_with(&NEGATIVE) { Some("False") } else { ends_with(&POSITIVE).then_some("True") }
}

/// The conditions in `status` that report a problem. Each summary starts with `subject`.
pub fn problems(view: &View, status: &Value, subject: &str) -> Vec<Finding> {
    let problem = |condition: Condition| {
        let Condition { kind, status, reason, message, since, .. } = condition;
        let health = match (expected(&condition)?, status) {
            ("True", "False") | ("False", "True") => Health::Unhealthy,
            ("True", "Unknown") if view.age(since) < CONTROLLER_TIMEOUT_S => Health::Progressing,
            ("True", "Unknown") => Health::Unknown,
            _ => return None,
        };
        let reason = if reason.is_empty() { kind } else { reason };
        let detail = Some(message).filter(|message| !message.is_empty()).map(|message| format!(": {message}"));
        Some(Finding::new(health, reason, format!("{subject}has {kind}={status}{}", detail.unwrap_or_default())))
    };
    conditions_in(status).filter_map(problem).collect()
}

/// Whether a custom resource's controller reports that it is still at work. That is neither a problem nor a success.
pub fn is_pending(object: &Object) -> bool {
    let status = &object.json["status"];
    let phase = status["phase"].as_str().unwrap_or(text(&status["state"]));
    let is_open = |condition: Condition| expected(&condition) == Some("True") && condition.status == "Unknown";
    let has_open_part = object.conditions().any(is_open) || PENDING_PHASES.contains(&&*phase.to_lowercase());
    kubus_proto::kinds::by_kind(text(&object.json["apiVersion"]), object.kind()).is_none()
        && (object.has_condition("Reconciling") || has_open_part && !object.has_condition("Ready"))
}

pub fn diagnose(view: &View, object: &Object) -> Finding {
    let own = reported(view, object);
    if own.health == Health::Healthy {
        return own;
    }
    let owned = Filter::Owner(object.uid().to_owned());
    let dependents = view.optional(|| DEPENDENTS.map(|kind| view.list(kind, object.namespace(), owned.clone())));
    let mut dependents = dependents.into_iter().flatten().flatten().map(|dependent| diagnose_any(view, dependent));
    if let Some(inner) = dependents.find(Finding::is_unhealthy) {
        return Finding::through(if own.is_problem() { own.summary } else { "owns an unhealthy object".into() }, inner);
    }
    let is_recent_warning = |event: &Event| event.is_warning && view.age(event.last_seen) < WARNING_WINDOW_S;
    match view.events(object).into_iter().rev().find(is_recent_warning) {
        Some(event) if own.is_problem() => own.evidence([event.message]),
        Some(event) => Finding::unhealthy(event.reason, format!("has a warning event: {}", event.message)),
        None => own,
    }
}

/// What an object's status says about it.
fn reported(view: &View, object: &Object) -> Finding {
    let status = &object.json["status"];
    let phase = status["phase"].as_str().unwrap_or(text(&status["state"]));
    let mut problems = problems(view, status, "");
    if BAD_PHASES.contains(&&*phase.to_lowercase()) {
        problems.push(
            Finding::unhealthy(phase, format!("is in the state {phase}"))
                .evidence([message(text(&status["message"]), text(&status["reason"]))]),
        );
    }
    let passed: Vec<Condition> =
        object.conditions().filter(|c| expected(c) == Some("True") && c.status == "True").collect();
    let generations = passed.iter().filter_map(|c| c.observed_generation).chain(status["observedGeneration"].as_i64());
    let (observed, current) = (generations.max(), object.generation());
    if let Some(observed) = observed.filter(|observed| *observed < current) {
        let summary = format!("is at generation {current}, but its controller last processed {observed}");
        problems.push(Finding::progressing("NotObserved", summary));
    }
    Finding::worst(problems).unwrap_or_else(|| {
        let types: Vec<&str> = passed.iter().map(|condition| condition.kind).collect();
        match types.is_empty() {
            false => Finding::healthy(format!("is {}", enumerate(&types))),
            true if GOOD_PHASES.contains(&&*phase.to_lowercase()) => Finding::healthy(format!("is {phase}")),
            true if !phase.is_empty() => Finding::unknown(format!("is in the state {phase}")),
            true => Finding::unknown("reports no condition that shows its health"),
        }
    })
}
