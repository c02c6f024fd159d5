//! Logs by OTLP over HTTP, with the attributes of OpenTelemetry's conventions for Kubernetes.

use crate::destination::{Destination, Rejected, Retry, excerpt};
use crate::logs::Chunk;
use kubus_archive::internal::Line;
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsServiceRequest, ExportLogsServiceResponse};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;

fn text(text: impl Into<String>) -> Option<AnyValue> {
    Some(AnyValue { value: Some(any_value::Value::StringValue(text.into())) })
}

fn attribute(key: impl Into<String>, value: &str) -> KeyValue {
    KeyValue { key: key.into(), value: text(value), ..KeyValue::default() }
}

fn record(line: Line<'_>) -> LogRecord {
    LogRecord {
        time_unix_nano: line.time_ns.max(0).cast_unsigned(),
        body: text(String::from_utf8_lossy(line.text)),
        attributes: vec![attribute("log.iostream", line.stream())],
        ..LogRecord::default()
    }
}

fn resource(node: &str, Chunk { info, lines, .. }: &Chunk) -> ResourceLogs {
    let (pod, workload) = (&info.pod, info.pod.workload());
    let own = [
        ("service.name", workload.split_once('/').map_or("", |(_, name)| name)),
        ("k8s.node.name", node),
        ("k8s.namespace.name", &pod.namespace),
        ("k8s.pod.name", &pod.name),
        ("k8s.pod.uid", &pod.uid),
        ("k8s.container.name", &info.container),
    ];
    let restarts = Some(AnyValue { value: Some(any_value::Value::IntValue(info.attempt.into())) });
    let restarts = KeyValue { key: "k8s.container.restart_count".into(), value: restarts, ..KeyValue::default() };
    let labels = pod.labels.iter().map(|(key, value)| attribute(format!("k8s.pod.label.{key}"), value));
    let attributes =
        own.into_iter().map(|(key, value)| attribute(key, value)).chain([restarts]).chain(labels).collect();
    ResourceLogs {
        resource: Some(Resource { attributes, ..Resource::default() }),
        scope_logs: vec![ScopeLogs { log_records: lines.iter().map(record).collect(), ..ScopeLogs::default() }],
        ..ResourceLogs::default()
    }
}

pub(crate) fn send(to: &Destination, node: &str, chunks: &[Chunk], count: usize) -> Result<Rejected, Retry> {
    let request =
        ExportLogsServiceRequest { resource_logs: chunks.iter().map(|chunk| resource(node, chunk)).collect() };
    to.post(&[("content-type", "application/x-protobuf")], (&request.encode_to_vec(), count), |body| {
        let response = ExportLogsServiceResponse::decode(body);
        let partial =
            response.map_err(|_| Retry::Response("the response is not OTLP; check the URL".into()))?.partial_success;
        let partial = partial.unwrap_or_default();
        Ok(Rejected {
            count: partial.rejected_log_records.try_into().unwrap_or(0),
            reason: excerpt(&partial.error_message),
        })
    })
}
