//! Collects the audit record of one request, and logs it at the stages that the policy selects.

use super::Auditor;
use super::annotations::{Annotations, SharedAnnotations};
use super::event::{Record, Reference};
use super::policy::{AuditConfig, Level, Stage, Target};
use crate::authenticate::Caller;
use crate::authorize::{Attributes, verb_of};
use bytes::Bytes;
use jiff::Timestamp;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, ApiResponse, Verb};
use std::sync::Arc;

/// The status logged for a request that was cancelled before its response.
const CANCELLED: u16 = 504;
/// The status logged for a request whose handler panicked.
const PANICKED: u16 = 500;

/// The prefix of routes whose bodies can hold objects of any kind. A policy's rule for Secrets does not match them, so
/// their bodies are never logged.
const OBJECT_ROUTES: &str = "/kubus/v1/";

/// The audit state of a request. Empty if auditing is off, or once the policy has excluded the request.
#[derive(Default)]
pub struct Trail(Option<Box<Open>>);

struct Open {
    auditor: Arc<Auditor>,
    method: Method,
    record: Record,
    notes: SharedAnnotations,
    /// Whether the policy was evaluated.
    is_evaluated: bool,
    /// Whether the response only starts a stream.
    is_long_running: bool,
}

impl Trail {
    /// Starts a record from the raw request.
    pub fn begin(auditor: Option<&Arc<Auditor>>, request: &mut ApiRequest) -> Self {
        let Some(auditor) = auditor else { return Self(None) };
        let mut uri = request.path.clone();
        if !request.query.is_empty() {
            uri.push('?');
            uri.push_str(&request.query);
        }
        let own = std::mem::take(&mut request.audit_id);
        let record = Record {
            config: AuditConfig { level: Level::None, omitted: Vec::new(), omit_managed_fields: false },
            stage: Stage::RequestReceived,
            audit_id: if own.is_empty() { request.id.to_string() } else { own },
            uri,
            verb: request.method.verb(),
            caller: None,
            user_agent: request.user_agent.clone(),
            reference: None,
            request: request.body.clone(),
            code: 0,
            response: Bytes::new(),
            received: Timestamp::now(),
            at: Timestamp::UNIX_EPOCH,
            annotations: Annotations::new(),
        };
        let (auditor, method, notes) = (auditor.clone(), request.method, SharedAnnotations::enabled());
        Self(Some(Box::new(Open { auditor, method, record, notes, is_evaluated: false, is_long_running: false })))
    }

    /// The handle through which the pipeline adds annotations.
    pub fn notes(&self) -> SharedAnnotations {
        self.0.as_ref().map(|open| open.notes.clone()).unwrap_or_default()
    }

    /// Records the authenticated user.
    pub fn set_caller(&mut self, caller: &Arc<Caller>) {
        if let Some(open) = &mut self.0 {
            open.record.caller = Some(caller.clone());
        }
    }

    /// Records the target of a resource request.
    pub fn set_resource(&mut self, path: &ResourcePath, verb: Verb, attributes: &Attributes<'_>) {
        let is_long_running = verb == Verb::Watch
            || matches!(path.subresource.as_str(), "exec" | "attach" | "portforward" | "proxy")
            || (path.subresource == "log" && self.0.as_ref().is_some_and(|open| open.record.uri.contains("follow=")));
        let reference = || Reference {
            resource: path.row.plural,
            namespace: path.namespace.clone(),
            name: path.name.clone(),
            api_group: path.group().to_owned(),
            api_version: path.version.clone(),
            subresource: path.subresource.clone(),
            ..Reference::default()
        };
        self.apply_policy(verb.as_str(), Target::Resource(attributes), is_long_running, reference);
    }

    /// Records the target of a request whose path is not that of a resource.
    pub fn set_path(&mut self, target: Target<'_>) {
        let Some(open) = &self.0 else { return };
        let (verb, reference) = match target {
            Target::Resource(attributes) => {
                let reference = Reference {
                    // The binding batch is the only such path that stands for a resource.
                    resource: "pods",
                    api_version: "v1".to_owned(),
                    subresource: attributes.subresource.to_owned(),
                    ..Reference::default()
                };
                ("create", Some(reference))
            }
            Target::Path(_) => (open.record.verb, None),
        };
        self.apply_policy(verb, target, false, || reference.unwrap_or_default());
    }

    /// Evaluates the policy, and stops recording if it excludes the request.
    fn apply_policy(
        &mut self,
        verb: &'static str,
        target: Target<'_>,
        is_long_running: bool,
        reference: impl FnOnce() -> Reference,
    ) {
        let Some(open) = &mut self.0 else { return };
        let caller = open.record.caller.as_deref();
        let mut config = open.auditor.policy.evaluate(caller.map(Caller::sender), verb, target);
        if matches!(target, Target::Path(path) if path.starts_with(OBJECT_ROUTES)) {
            config.level = config.level.min(Level::Metadata);
        }
        open.is_evaluated = true;
        if config.level == Level::None {
            self.0 = None;
            return;
        }
        open.record.verb = verb;
        open.record.config = config;
        open.record.reference = matches!(target, Target::Resource(_)).then(reference);
        open.is_long_running = is_long_running;
        if open.reaches(Stage::RequestReceived) {
            open.auditor.log(Record { annotations: open.notes.read(), ..open.record.clone() });
        }
    }

    /// Records the response and logs the last event.
    pub fn end(mut self, response: &ApiResponse) {
        // A document with its own content type is not an API object.
        let body = if response.content_type.is_empty() { response.body.clone() } else { Bytes::new() };
        self.finish(response.code, body);
    }

    /// Derives the target from the URL, for a request that failed before it was parsed, such as one with a bad token.
    fn infer_target(&mut self) {
        let Some(open) = self.0.as_ref().filter(|open| !open.is_evaluated) else { return };
        let (uri, method) = (open.record.uri.clone(), open.method);
        let (path, query) = uri.split_once('?').unwrap_or((&uri, ""));
        let Some(path) = ResourcePath::parse(path) else { return self.set_path(Target::Path(path)) };
        let verb = verb_of(method, &path, query.contains("watch="));
        let attributes = Attributes {
            verb: verb.as_str(),
            group: path.group(),
            resource: path.row.plural,
            subresource: &path.subresource,
            namespace: &path.namespace,
            name: &path.name,
            ..Attributes::default()
        };
        self.set_resource(&path, verb, &attributes);
    }

    fn finish(&mut self, code: u16, body: Bytes) {
        self.infer_target();
        let Some(mut open) = self.0.take() else { return };
        let begins = open.is_long_running && code < 400;
        open.record.code = code;
        // Keep the body only if it is logged or may be a Status, as for an error or a delete.
        let needs_body =
            code >= 400 || open.method == Method::Delete || open.record.config.level == Level::RequestResponse;
        open.record.response = if needs_body && !begins { body } else { Bytes::new() };
        let stage = match code {
            _ if std::thread::panicking() => Stage::Panic,
            _ if begins => Stage::ResponseStarted,
            _ => Stage::ResponseComplete,
        };
        if open.reaches(stage) {
            let Open { auditor, record, notes, .. } = *open;
            auditor.log(Record { annotations: notes.take(), ..record });
        }
    }
}

impl Drop for Trail {
    /// A trail is dropped without a response when its request times out or panics.
    fn drop(&mut self) {
        self.finish(if std::thread::panicking() { PANICKED } else { CANCELLED }, Bytes::new());
    }
}

impl Open {
    /// Advances the record to `stage`. Returns false if the policy omits that stage.
    fn reaches(&mut self, stage: Stage) -> bool {
        if self.record.config.omitted.contains(&stage) {
            return false;
        }
        self.record.stage = stage;
        self.record.at = if stage == Stage::RequestReceived { self.record.received } else { Timestamp::now() };
        true
    }
}
