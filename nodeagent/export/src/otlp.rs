//! Logs by OTLP over HTTP, with the attributes of OpenTelemetry's conventions for Kubernetes.

use crate::delivery::Batch;
use crate::destination::{Destination, Failure, Rejected};
use crate::logs::{Container, Logs, Record};
use crate::options::Origin;
use kubus_http::client::excerpt;
use kubus_telemetry::{Severity, nanoseconds};
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsServiceRequest, ExportLogsServiceResponse};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use serde_json::Value;
use std::ops::Range;

/// The most that the tag and the length of a nested message take.
const FRAME_BYTES: usize = 5;

fn text(text: impl Into<String>) -> Option<AnyValue> {
    Some(AnyValue { value: Some(any_value::Value::StringValue(text.into())) })
}

fn attribute(key: impl Into<String>, value: &str) -> KeyValue {
    KeyValue { key: key.into(), value: text(value), ..KeyValue::default() }
}

fn record(line: &Record, now_ns: i64) -> LogRecord {
    let (number, name) = match line.severity {
        None => (SeverityNumber::Unspecified, ""),
        Some(Severity::Debug) => (SeverityNumber::Debug, "DEBUG"),
        Some(Severity::Info) => (SeverityNumber::Info, "INFO"),
        Some(Severity::Warning) => (SeverityNumber::Warn, "WARN"),
        Some(Severity::Error) => (SeverityNumber::Error, "ERROR"),
    };
    LogRecord {
        time_unix_nano: line.time_ns.max(0).cast_unsigned(),
        observed_time_unix_nano: now_ns.max(0).cast_unsigned(),
        severity_number: number.into(),
        severity_text: name.to_owned(),
        body: text(&line.text),
        attributes: vec![attribute("log.iostream", line.stream)],
        ..LogRecord::default()
    }
}

fn resource(origin: &Origin, container: &Container) -> Resource {
    let info = &container.info;
    let (pod, workload) = (&info.pod, info.pod.workload());
    let own = [
        ("service.name", workload.split_once('/').map_or("", |(_, name)| name)),
        ("k8s.cluster.name", &origin.cluster),
        ("k8s.node.name", &origin.node),
        ("k8s.namespace.name", &pod.namespace),
        ("k8s.pod.name", &pod.name),
        ("k8s.pod.uid", &pod.uid),
        ("k8s.container.name", &info.container),
    ];
    let restarts = Some(AnyValue { value: Some(any_value::Value::IntValue(info.attempt.into())) });
    let restarts = KeyValue { key: "k8s.container.restart_count".into(), value: restarts, ..KeyValue::default() };
    let labels = container.labels().map(|(key, value)| attribute(format!("k8s.pod.label.{key}"), value));
    let attributes =
        own.into_iter().map(|(key, value)| attribute(key, value)).chain([restarts]).chain(labels).collect();
    let dropped_attributes_count = (pod.labels.len() - container.labels().count()) as u32;
    Resource { attributes, dropped_attributes_count, ..Resource::default() }
}

/// A batch as OTLP messages.
pub(crate) struct Request<'a> {
    to: &'a Destination,
    resources: Vec<Resource>,
    /// Each with the index of its resource.
    records: Vec<(usize, LogRecord)>,
}

impl<'a> Request<'a> {
    pub fn new(to: &'a Destination, origin: &Origin, logs: &Logs) -> Self {
        let now_ns = nanoseconds(jiff::Timestamp::now());
        let resources = logs.containers.iter().map(|container| resource(origin, container)).collect();
        Self {
            to,
            resources,
            records: logs.records.iter().map(|line| (line.container, record(line, now_ns))).collect(),
        }
    }

    fn encode(&self, items: Range<usize>) -> Vec<u8> {
        let runs = self.records[items].chunk_by(|a, b| a.0 == b.0).map(|run| {
            let log_records = run.iter().map(|(_, record)| record.clone()).collect();
            ResourceLogs {
                resource: Some(self.resources[run[0].0].clone()),
                scope_logs: vec![ScopeLogs { log_records, ..ScopeLogs::default() }],
                ..ResourceLogs::default()
            }
        });
        ExportLogsServiceRequest { resource_logs: runs.collect() }.encode_to_vec()
    }
}

impl Batch for Request<'_> {
    /// Unlike remote write, OTLP forbids a retry after 500.
    const FINAL_STATUSES: &'static [u16] = &[400, 409, 422, 500];

    fn count(&self) -> usize {
        self.records.len()
    }

    fn bytes(&self, item: usize, starts_request: bool) -> usize {
        let (resource, record) = &self.records[item];
        let starts_resource = starts_request || self.records[item - 1].0 != *resource;
        let resource_bytes =
            if starts_resource { self.resources[*resource].encoded_len() + 3 * FRAME_BYTES } else { 0 };
        resource_bytes + record.encoded_len() + FRAME_BYTES
    }

    fn post(&self, items: Range<usize>) -> Result<Rejected, Failure> {
        rejected(&self.to.post(&[("content-type", "application/x-protobuf")], &self.encode(items))?)
    }
}

/// Reads a successful response. It should be Protocol Buffers, but some receivers send JSON or `OK`.
fn rejected(body: &[u8]) -> Result<Rejected, Failure> {
    if let Ok(json) = serde_json::from_slice::<Value>(body) {
        let partial = &json["partialSuccess"];
        // JSON has 64-bit numbers as strings or as numbers.
        let count = partial["rejectedLogRecords"].to_string().trim_matches('"').parse().unwrap_or(0);
        return Ok(Rejected { count, reason: excerpt(partial["errorMessage"].as_str().unwrap_or_default()) });
    }
    let response = ExportLogsServiceResponse::decode(body);
    if response.is_err() && body.trim_ascii_start().starts_with(b"<") {
        return Err(Failure::Response(
            "the response is a web page, not OTLP; check the URL and the credentials".into(),
        ));
    }
    let partial = response.unwrap_or_default().partial_success.unwrap_or_default();
    Ok(Rejected {
        count: partial.rejected_log_records.try_into().unwrap_or(0),
        reason: excerpt(&partial.error_message),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_is_not_repeated_unless_it_is_a_web_page() {
        for (body, expected) in [
            ("", Some(0)),
            ("{}", Some(0)),
            ("OK", Some(0)),
            ("\n\x02\x08\x03", Some(3)),
            (r#"{"partialSuccess": {"rejectedLogRecords": "2"}}"#, Some(2)),
            ("\n<html>Sign in</html>", None),
        ] {
            assert_eq!(rejected(body.as_bytes()).ok().map(|rejected| rejected.count), expected, "{body}");
        }
    }

    #[test]
    fn request_stays_within_its_estimate_and_names_cluster_and_severity() {
        let to = Destination::new(&"http://logs.test/v1".parse().expect("a URL"), None).expect("a destination");
        let line = |container| Record {
            container,
            text: "x".repeat(200),
            severity: Some(Severity::Error),
            ..Record::default()
        };
        let logs =
            Logs { containers: vec![Container::default(), Container::default()], records: [0, 0, 1].map(line).into() };
        let request = Request::new(&to, &Origin { cluster: "prod".into(), ..Origin::default() }, &logs);
        assert!(request.encode(1..3).len() <= request.bytes(1, true) + request.bytes(2, false));
        assert!(request.resources[0].attributes.contains(&attribute("k8s.cluster.name", "prod")));
        assert_eq!(request.records[0].1.severity_number, 17);
    }
}
