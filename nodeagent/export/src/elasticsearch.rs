//! Logs by the Elasticsearch bulk API. Each line has a fixed ID, so that a repeated request adds no duplicates.

use crate::delivery::Batch;
use crate::destination::{Destination, Failure, Rejected};
use crate::logs::{Container, Logs, Record};
use crate::options::Origin;
use kubus_http::client::excerpt;
use kubus_telemetry::timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;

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

/// An index infers each field's type from its first value, and limits the number of fields. So one pod's labels can make
/// it refuse the lines of another, which are then sent again in the next form.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Full,
    /// The labels are only in `label_pairs`, which is one field whatever they are.
    WithoutLabelFields,
    /// Only the fields that every document has always had.
    Minimal,
}

const FORMS: [Form; 3] = [Form::Full, Form::WithoutLabelFields, Form::Minimal];

/// The field `kubernetes`.
fn metadata(origin: &Origin, container: &Container, form: Form) -> String {
    let info = &container.info;
    let mut fields = json!({
        "node": {"name": origin.node}, "namespace": info.pod.namespace, "pod": {"name": info.pod.name, "uid": info.pod.uid},
        "container": {"name": info.container, "restart_count": info.attempt},
    });
    if form != Form::Minimal {
        fields["cluster"] = json!({"name": origin.cluster});
        fields["label_pairs"] = container.labels().map(|(key, value)| format!("{key}={value}")).collect();
    }
    if form == Form::Full {
        // Elasticsearch reads a dot as nesting, and `app` would then clash with `app.kubernetes.io/name`.
        fields["labels"] = container.labels().map(|(key, value)| (key.replace('.', "_"), value.as_str())).collect();
    }
    fields.to_string()
}

/// A batch as bulk requests.
pub(crate) struct Bulk<'a> {
    to: &'a Destination,
    logs: &'a Logs,
    /// By container and form.
    metadata: Vec<[String; FORMS.len()]>,
}

impl<'a> Bulk<'a> {
    pub fn new(to: &'a Destination, origin: &Origin, logs: &'a Logs) -> Self {
        let forms = |container| FORMS.map(|form| metadata(origin, container, form));
        Self { to, logs, metadata: logs.containers.iter().map(forms).collect() }
    }

    /// The action and the document of a line.
    fn encode(&self, item: usize, form: Form) -> String {
        let Record { container, number, time_ns, stream, severity, text } = &self.logs.records[item];
        let action = json!({"create": {"_id": format!("{}-{number}", self.logs.containers[*container].source)}});
        let time = timestamp(*time_ns);
        let message = Value::from(text.as_str());
        let level = severity.filter(|_| form != Form::Minimal);
        let level = level.map(|level| format!(r#""log":{{"level":"{}"}},"#, level.name())).unwrap_or_default();
        let fields = format!(r#""@timestamp":"{time:.9}","stream":"{stream}",{level}"message":{message}"#);
        format!("{action}\n{{{fields},\"kubernetes\":{}}}\n", self.metadata[*container][form as usize])
    }

    fn send(
        &self,
        items: Range<usize>,
        mut post: impl FnMut(&str) -> Result<Vec<u8>, Failure>,
    ) -> Result<Rejected, Failure> {
        let mut pending: Vec<usize> = items.collect();
        let mut reason = String::new();
        for form in FORMS {
            let body: String = pending.iter().map(|item| self.encode(*item, form)).collect();
            (pending, reason) = refused(&pending, &post(&body)?)?;
            if pending.is_empty() {
                break;
            }
        }
        Ok(Rejected { count: pending.len(), reason })
    }
}

impl Batch for Bulk<'_> {
    fn count(&self) -> usize {
        self.logs.records.len()
    }

    fn bytes(&self, item: usize, _: bool) -> usize {
        self.encode(item, Form::Full).len()
    }

    fn post(&self, items: Range<usize>) -> Result<Rejected, Failure> {
        self.send(items, |body| self.to.post(&[("content-type", "application/x-ndjson")], body.as_bytes()))
    }
}

/// The sent items that the index finds malformed, and its last reason.
fn refused(sent: &[usize], body: &[u8]) -> Result<(Vec<usize>, String), Failure> {
    let response: Response = serde_json::from_slice(body)
        .map_err(|_| Failure::Response("the response is not that of a bulk request; check the URL".into()))?;
    let mut items = Vec::new();
    let mut reason = Value::Null;
    for (item, Item { status, error }) in sent.iter().zip(response.items.into_iter().flat_map(BTreeMap::into_values)) {
        match status {
            // 409: an earlier attempt has stored it.
            200..300 | 409 => {}
            400 => {
                items.push(*item);
                reason = error;
            }
            _ => return Err(Failure::Response(format!("{status}: {}", excerpt(&error.to_string())))),
        }
    }
    Ok((items, excerpt(&reason.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_malformed_lines_are_given_up() {
        let count = |statuses: &[u16]| {
            let items: Vec<Value> = statuses.iter().map(|status| json!({"create": {"status": status}})).collect();
            refused(&[0, 1], json!({"items": items}).to_string().as_bytes()).ok().map(|(items, _)| items.len())
        };
        assert_eq!(
            [count(&[201, 409]), count(&[400, 201]), count(&[400, 429]), count(&[403])],
            [Some(0), Some(1), None, None]
        );
        assert!(refused(&[0], b"<html>Sign in</html>").is_err());
    }

    #[test]
    fn line_whose_labels_clash_is_sent_again_without_their_fields() {
        let to = Destination::new(&"http://logs.test/_bulk".parse().expect("a URL"), None).expect("a destination");
        let mut logs = Logs::default();
        for (index, version) in ["2026-12-01", "v2"].into_iter().enumerate() {
            let mut container = Container::default();
            std::sync::Arc::make_mut(&mut container.info.pod).labels.insert("version".into(), version.into());
            logs.containers.push(container);
            logs.records.push(Record { container: index, ..Record::default() });
        }
        let mut stored = Vec::new();
        let mut create = |document: &str| {
            let document: Value = serde_json::from_str(document).expect("JSON");
            let clashes = document["kubernetes"]["labels"]["version"] == "v2";
            stored.extend((!clashes).then(|| document["kubernetes"]["label_pairs"][0].clone()));
            json!({"create": {"status": if clashes { 400 } else { 201 }}})
        };
        let rejected = Bulk::new(&to, &Origin::default(), &logs).send(0..2, |body| {
            let items: Value = body.lines().skip(1).step_by(2).map(&mut create).collect();
            Ok(json!({"items": items}).to_string().into_bytes())
        });
        assert_eq!(rejected.expect("sent").count, 0);
        assert_eq!(stored, ["version=2026-12-01", "version=v2"]);
    }
}
