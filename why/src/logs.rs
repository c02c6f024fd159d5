//! Reads the end of a log, from the container or else from the nodes' stores.

use crate::evidence;
use crate::excerpt::Tail;
use crate::fetch::{get, request, send, ticket};
use crate::finding::{Log, StoredRun};
use crate::source::Source;
use crate::typed::Pod;
use jiff::Timestamp;
use kubus_proto::kinds::pod;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::static_pod::MIRROR;
use kubus_proto::stream::STREAM_ACCEPT;
use kubus_proto::time::timestamp;
use kubus_telemetry::LogPage;
use serde::Deserialize;
use serde_json::Value;

/// Enough for a Java exception with its causes. If these exceed the bytes, the fewer lines are read.
const LINES_LIMIT: usize = 300;
const FEWER_LINES: usize = 10;
const BYTES_LIMIT: usize = 128 << 10;

impl Log {
    /// The log of a container of this very pod.
    pub fn from_container(pod: Pod, container: &str, since: Option<Timestamp>) -> Self {
        // A static pod has another uid on its node.
        let pod_uid = pod.annotation(MIRROR).unwrap_or(pod.uid()).to_owned();
        let run = StoredRun { node: pod.node().to_owned(), pod_uid, until: None };
        Self { of: pod.reference(), container: container.to_owned(), since, run, ..Self::default() }
    }
}

/// Empty if it cannot be read.
pub async fn read(source: &dyn Source, log: &Log) -> Tail {
    if log.of.kind == "Pod" {
        let mut bytes = from_container(source, log, LINES_LIMIT).await;
        if bytes.as_ref().is_some_and(|bytes| bytes.len() >= BYTES_LIMIT) {
            bytes = from_container(source, log, FEWER_LINES).await;
        }
        if let Some(bytes) = bytes.filter(|bytes| log.is_of_ready || !bytes.trim_ascii().is_empty()) {
            let name = format!("the log of container {} in {}", log.container, log.of);
            return Tail::new(name, &String::from_utf8_lossy(&bytes));
        }
    }
    let page = send::<Value>(source, get(&evidence::stored_log(log, LINES_LIMIT))).await.ok().flatten();
    let lines = page.and_then(|page| LogPage::deserialize(page).ok()).unwrap_or_default().lines;
    let Some(last) = lines.first() else { return Tail::default() };
    let text: String =
        lines.iter().rev().filter(|line| line.source == last.source).map(|line| line.text.clone() + "\n").collect();
    Tail::new(format!("the stored log of container {} in pod/{}", last.container, last.pod), &text)
}

async fn from_container(source: &dyn Source, log: &Log, lines: usize) -> Option<Vec<u8>> {
    let path = ResourcePath::of(&pod::ROW, &log.of.namespace, &log.of.name, "log");
    let since = log.since.filter(|_| log.is_of_ready).map(timestamp).unwrap_or_default();
    let parameters = [
        ("container", log.container.as_str()),
        ("tailLines", &lines.to_string()),
        ("previous", &log.previous.to_string()),
        ("sinceTime", &since),
    ];
    let ticket = ticket(source, request(Method::Get, path, &parameters, STREAM_ACCEPT)).await.ok()?;
    source.read_stream(ticket, BYTES_LIMIT).await.ok()
}
