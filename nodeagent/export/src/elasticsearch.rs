//! Logs by the Elasticsearch bulk API. Each line has a fixed ID, so that a repeated request adds no duplicates.

use crate::destination::{Destination, Rejected, Retry, excerpt};
use crate::logs::Chunk;
use kubus_telemetry::internal::timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct Response {
    items: Vec<BTreeMap<String, Item>>,
}

#[derive(Deserialize)]
struct Item {
    status: u16,
    #[serde(default)]
    error: Value,
}

fn body(node: &str, chunks: &[Chunk]) -> String {
    let mut body = String::new();
    for Chunk { source, info, first, lines } in chunks {
        // Elasticsearch reads a dot as nesting, and `app` would then clash with `app.kubernetes.io/name`.
        let labels: BTreeMap<_, _> =
            info.pod.labels.iter().map(|(key, value)| (key.replace('.', "_"), value)).collect();
        let kubernetes = json!({
            "node": {"name": node}, "namespace": info.pod.namespace, "pod": {"name": info.pod.name, "uid": info.pod.uid},
            "container": {"name": info.container, "restart_count": info.attempt}, "labels": labels,
        });
        let kubernetes = kubernetes.to_string();
        for (number, line) in (*first..).zip(lines.iter()) {
            let (time, stream, message) =
                (timestamp(line.time_ns), line.stream(), Value::from(String::from_utf8_lossy(line.text)));
            body += &format!("{}\n", json!({"create": {"_id": format!("{source}-{number}")}}));
            body += &format!(
                r#"{{"@timestamp":"{time:.9}","stream":"{stream}","message":{message},"kubernetes":{kubernetes}}}"#
            );
            body.push('\n');
        }
    }
    body
}

fn rejected(body: &[u8]) -> Result<Rejected, Retry> {
    let response: Response = serde_json::from_slice(body)
        .map_err(|_| Retry::Response("the response is not that of a bulk request; check the URL".into()))?;
    let mut rejected = Rejected::default();
    for Item { status, error } in response.items.into_iter().flat_map(BTreeMap::into_values) {
        match status {
            // 409: an earlier attempt has stored it.
            200..300 | 409 => {}
            400 => rejected = Rejected { count: rejected.count + 1, reason: excerpt(&error.to_string()) },
            _ => return Err(Retry::Response(format!("{status}: {}", excerpt(&error.to_string())))),
        }
    }
    Ok(rejected)
}

pub(crate) fn send(to: &Destination, node: &str, chunks: &[Chunk], count: usize) -> Result<Rejected, Retry> {
    to.post(&[("content-type", "application/x-ndjson")], (body(node, chunks).as_bytes(), count), rejected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_malformed_lines_are_given_up() {
        let count = |statuses: &[u16]| {
            let items: Vec<Value> = statuses.iter().map(|status| json!({"create": {"status": status}})).collect();
            rejected(json!({"items": items}).to_string().as_bytes()).ok().map(|rejected| rejected.count)
        };
        assert_eq!(
            [count(&[201, 409]), count(&[400, 201]), count(&[400, 429]), count(&[403])],
            [Some(0), Some(1), None, None]
        );
        assert!(rejected(b"<html>Sign in</html>").is_err());
    }
}
