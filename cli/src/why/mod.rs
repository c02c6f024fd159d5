//! Why things are as they are: one sentence, what shows it, and what to do next. One file a kind, each of them pure.

mod claim;
mod node;
mod pod;
mod room;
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

/// Most pods of a workload whose events are read.
const PODS_LIMIT: usize = 8;

/// An answer about one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// What the object does or does not, and why: `waits for a node: …`.
    pub because: String,
    /// What shows it, a line each.
    pub evidence: Vec<String>,
    /// A command that shows more or mends it.
    pub next: Option<String>,
    /// It is as it should be.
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

    /// The whole text; the answer itself stands out where somebody looks.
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

/// Explains any object, with what belongs to it read from the cluster.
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
    if let Some(refusal) = room::refusal(pod) {
        return Ok(room::explain(pod, refusal, &room::ask(pod, context).await));
    }
    Ok(pod::explain(pod, &events(pod, context).await?))
}

/// The events of an object, the oldest first.
async fn events(object: &Value, context: &Context) -> Result<Vec<Value>> {
    let mut events = events_of(object, context).await?;
    sort_events(&mut events);
    Ok(events)
}

/// The pods with these labels, each with its answer; those that are well need no events.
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

/// What the last event with one of these reasons said.
fn last_of(events: &[Value], reasons: &[&str]) -> Option<String> {
    let event = events.iter().rev().find(|event| reasons.iter().any(|reason| event["reason"] == *reason))?;
    Some(text(&event["message"]).trim().to_owned()).filter(|message| !message.is_empty())
}

/// A condition by its type.
fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    list(&object["status"]["conditions"]).iter().find(|condition| condition["type"] == kind)
}

/// What is known of an object of a kind without a file here.
fn anything(events: &[Value]) -> Answer {
    match events.iter().rev().find(|event| event["type"] == "Warning") {
        Some(event) => Answer::new(format!("has a warning event: {}", text(&event["message"]).trim())),
        None => Answer::well("has no warning events"),
    }
}

#[cfg(test)]
mod tests;
