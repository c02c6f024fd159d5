//! Runs the controller for automatic certificates. It is not in the table, because it also talks to a CA and to DNS.

use crate::plan::{EventDraft, Severity};
use crate::recorder::Recorder;
use kubus_acme::{EventSink, Source};
use kubus_api::acme::Report;
use std::sync::Arc;

pub use kubus_acme::{Config, run};

pub fn event_sink(recorder: Recorder) -> EventSink {
    Arc::new(move |source: Source, report: Report| {
        recorder.record(EventDraft {
            component: "acme-controller",
            api_version: source.api_version.to_owned(),
            kind: source.kind,
            namespace: source.namespace,
            name: source.name,
            uid: source.uid,
            resource_version: String::new(),
            severity: if report.is_problem() { Severity::Warning } else { Severity::Normal },
            reason: report.reason.as_str(),
            message: report.message,
        });
    })
}
