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

#[doc(hidden)]
pub use crate::compat::why::*;

/// Maximum number of a workload's pods whose events are fetched.
const PODS_LIMIT: usize = 8;

/// The diagnosis of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// The state and its cause, as a predicate of the object's name: `is unschedulable: …`.
    pub because: String,
    /// Supporting details, one per line.
    pub evidence: Vec<String>,
    /// A command that shows more or fixes the problem.
    pub next: Option<String>,
    /// Whether the object is healthy.
    pub is_well: bool,
}

impl Diagnosis {
    fn new(because: impl Into<String>) -> Self {
        Self { because: because.into(), ..Self::default() }
    }

    fn healthy(because: impl Into<String>) -> Self {
        Self { is_well: true, ..Self::new(because) }
    }

    fn with_evidence(mut self, evidence: impl IntoIterator<Item = String>) -> Self {
        self.evidence.extend(evidence.into_iter().filter(|line| !line.is_empty()));
        self
    }

    fn with_next(self, next: impl Into<String>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    /// Formats the diagnosis. On a terminal the summary is bold.
    pub fn render(&self, subject: &str, is_terminal: bool) -> String {
        let (bold, plain) = if is_terminal { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
        let mut lines = format!("{bold}{subject} {}{plain}\n", self.because);
        self.evidence.iter().for_each(|line| lines.push_str(&format!("  {line}\n")));
        if let Some(next) = &self.next {
            lines.push_str(&format!("Next: {next}\n"));
        }
        lines
    }
}

/// Diagnoses any object, fetching the related objects that this needs.
pub async fn explain(row: &KindRow, object: &Value, context: &Context) -> Result<Diagnosis> {
    let diagnosis = match (row.group, row.kind) {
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
        _ => explain_other(&events(object, context).await?),
    };
    Ok(diagnosis)
}

async fn explain_pod(pod: &Value, context: &Context) -> Result<Diagnosis> {
    if let Some(condition) = scheduling::unscheduled(pod) {
        return Ok(scheduling::explain(pod, condition, &scheduling::filter_nodes(pod, context).await));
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
async fn pods(object: &Value, selector: &str, context: &Context) -> Result<Vec<(String, Diagnosis)>> {
    let namespace = text(&object["metadata"]["namespace"]);
    let query = Query::new().with("labelSelector", selector);
    let all = list_all(context, &pod_kind::ROW, &namespace, query, CHUNK_SIZE).await?.items;
    let (mut diagnoses, mut read) = (Vec::new(), 0);
    for pod in all {
        let mut diagnosis = pod::explain(&pod, &[]);
        if !diagnosis.is_well && read < PODS_LIMIT {
            read += 1;
            diagnosis = explain_pod(&pod, context).await?;
        }
        diagnoses.push((text(&pod["metadata"]["name"]), diagnosis));
    }
    Ok(diagnoses)
}

/// The message of the last event with one of these reasons.
fn last_message(events: &[Value], reasons: &[&str]) -> Option<String> {
    let event = events.iter().rev().find(|event| reasons.iter().any(|reason| event["reason"] == *reason))?;
    Some(text(&event["message"]).trim().to_owned()).filter(|message| !message.is_empty())
}

/// Finds a status condition by type.
fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    list(&object["status"]["conditions"]).iter().find(|condition| condition["type"] == kind)
}

/// The fallback for other kinds: the last warning event.
fn explain_other(events: &[Value]) -> Diagnosis {
    match events.iter().rev().find(|event| event["type"] == "Warning") {
        Some(event) => Diagnosis::new(format!("has a warning event: {}", text(&event["message"]).trim())),
        None => Diagnosis::healthy("has no warning events"),
    }
}

#[cfg(test)]
mod tests;
