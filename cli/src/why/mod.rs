//! Diagnoses for `kubus why`: a one-line summary, its evidence and the next step. Each kind has a module with a pure
//! `explain` function.

mod claim;
mod node;
mod pod;
mod scheduling;
mod service;
mod workload;

use crate::context::{Context, Query};
use crate::describe::events::sort_events;
use crate::describe::{events_of, list, map, selector_text, slices_of, text};
use crate::error::Result;
use crate::selection::{CHUNK_SIZE, list_all};
use kubus_proto::KindRow;
use kubus_proto::kinds::pod as pod_kind;
use kubus_proto::selector::Selector;
use serde_json::Value;

/// Maximum number of a workload's pods whose events are fetched.
const PODS_LIMIT: usize = 8;

/// The diagnosis of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The state and its cause, as a predicate of the object's name: `is unschedulable: …`.
    pub because: String,
    /// Supporting details, one per line.
    pub evidence: Vec<String>,
    /// A command that shows more or fixes the problem.
    pub next: Option<String>,
    /// Whether the object is healthy.
    pub is_well: bool,
}

impl Answer {
    fn new(because: impl Into<String>) -> Self {
        Self { because: because.into(), ..Self::default() }
    }

    fn well(because: impl Into<String>) -> Self {
        Self { is_well: true, ..Self::new(because) }
    }

    fn shown_by(mut self, evidence: impl IntoIterator<Item = String>) -> Self {
        self.evidence.extend(evidence.into_iter().filter(|line| !line.is_empty()));
        self
    }

    fn then(self, next: impl Into<String>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    /// Formats the diagnosis. On a terminal the summary is bold.
    pub fn told_of(&self, subject: &str, is_terminal: bool) -> String {
        let (bold, plain) = if is_terminal { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
        let mut told = format!("{bold}{subject} {}{plain}\n", self.because);
        self.evidence.iter().for_each(|line| told.push_str(&format!("  {line}\n")));
        if let Some(next) = &self.next {
            told.push_str(&format!("Next: {next}\n"));
        }
        told
    }
}

/// Diagnoses any object, fetching the related objects that this needs.
pub async fn explain(row: &KindRow, object: &Value, context: &Context) -> Result<Answer> {
    let answer = match (row.group, row.kind) {
        ("", "Pod") => explain_pod(object, context).await?,
        ("", "Node") => node::explain(object),
        ("", "PersistentVolumeClaim") => claim::explain(object, &events(object, context).await?),
        ("", "Service") => {
            let selector = Selector::from_map(&map(&object["spec"]["selector"])).to_string();
            let pods = if selector.is_empty() { Vec::new() } else { pods(object, &selector, context).await? };
            service::explain(object, &slices_of(object, context).await?, &pods)
        }
        ("apps", "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet")
        | ("", "ReplicationController")
        | ("batch", "Job") => {
            let selector = selector_text(object).unwrap_or_default();
            let pods = pods(object, &selector, context).await?;
            workload::explain(object, &events(object, context).await?, &pods)
        }
        _ => anything(&events(object, context).await?),
    };
    Ok(answer)
}

async fn explain_pod(pod: &Value, context: &Context) -> Result<Answer> {
    if let Some(refusal) = scheduling::refusal(pod) {
        return Ok(scheduling::explain(pod, refusal, &scheduling::ask(pod, context).await));
    }
    Ok(pod::explain(pod, &events(pod, context).await?))
}

/// The events of an object, oldest first.
async fn events(object: &Value, context: &Context) -> Result<Vec<Value>> {
    let mut events = events_of(object, context).await?;
    sort_events(&mut events);
    Ok(events)
}

/// Diagnoses the pods that match `selector`. Events are fetched only for unhealthy pods.
async fn pods(object: &Value, selector: &str, context: &Context) -> Result<Vec<(String, Answer)>> {
    let namespace = text(&object["metadata"]["namespace"]);
    let query = Query::new().with("labelSelector", selector);
    let all = list_all(context, &pod_kind::ROW, &namespace, query, CHUNK_SIZE).await?.items;
    let (mut answers, mut read) = (Vec::new(), 0);
    for pod in all {
        let mut answer = pod::explain(&pod, &[]);
        if !answer.is_well && read < PODS_LIMIT {
            read += 1;
            answer = explain_pod(&pod, context).await?;
        }
        answers.push((text(&pod["metadata"]["name"]), answer));
    }
    Ok(answers)
}

/// The message of the last event with one of these reasons.
fn last_of(events: &[Value], reasons: &[&str]) -> Option<String> {
    let event = events.iter().rev().find(|event| reasons.iter().any(|reason| event["reason"] == *reason))?;
    Some(text(&event["message"]).trim().to_owned()).filter(|message| !message.is_empty())
}

/// Finds a status condition by type.
fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    list(&object["status"]["conditions"]).iter().find(|condition| condition["type"] == kind)
}

/// The fallback for other kinds: the last warning event.
fn anything(events: &[Value]) -> Answer {
    match events.iter().rev().find(|event| event["type"] == "Warning") {
        Some(event) => Answer::new(format!("has a warning event: {}", text(&event["message"]).trim())),
        None => Answer::well("has no warning events"),
    }
}

#[cfg(test)]
mod tests;
