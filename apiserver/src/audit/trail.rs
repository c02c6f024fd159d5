//! One request on its way: what is learnt of it, and its events at the stages that the policy wants.

use super::Auditor;
use super::event::{Record, Reference};
use super::notes::{Annotations, Notes};
use super::policy::{Level, Stage, Target, Terms};
use crate::authenticate::Caller;
use crate::authorize::{Attributes, verb_of};
use bytes::Bytes;
use jiff::Timestamp;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, ApiResponse, Verb};
use std::sync::Arc;

/// Code of a request that was given up before it was answered.
const GIVEN_UP: u16 = 504;
/// Code of one that the server failed over.
const FAILED: u16 = 500;

/// Follows a request; nothing where there is no audit log, or once it is known that nothing is noted of it.
#[derive(Default)]
pub struct Trail(Option<Box<Open>>);

struct Open {
    auditor: Arc<Auditor>,
    method: Method,
    record: Record,
    notes: Notes,
    /// Whether the policy was asked.
    is_known: bool,
    /// Whether the answer is only the beginning of what was asked for.
    lasts: bool,
}

impl Trail {
    /// Begins with what can be seen from outside.
    pub fn begin(auditor: Option<&Arc<Auditor>>, request: &mut ApiRequest) -> Self {
        let Some(auditor) = auditor else { return Self(None) };
        let mut uri = request.path.clone();
        if !request.query.is_empty() {
            uri.push('?');
            uri.push_str(&request.query);
        }
        let own = std::mem::take(&mut request.audit_id);
        let record = Record {
            terms: Terms { level: Level::None, omitted: Vec::new(), omit_managed_fields: false },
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
        let (auditor, method, notes) = (auditor.clone(), request.method, Notes::kept());
        Self(Some(Box::new(Open { auditor, method, record, notes, is_known: false, lasts: false })))
    }

    /// Where the pipeline adds what it has to say.
    pub fn notes(&self) -> Notes {
        self.0.as_ref().map(|open| open.notes.clone()).unwrap_or_default()
    }

    /// The sender is known.
    pub fn sent_by(&mut self, caller: &Arc<Caller>) {
        if let Some(open) = &mut self.0 {
            open.record.caller = Some(caller.clone());
        }
    }

    /// It is about objects.
    pub fn about(&mut self, path: &ResourcePath, verb: Verb, wanted: &Attributes<'_>) {
        let lasts = verb == Verb::Watch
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
        self.known(verb.as_str(), Target::Resource(wanted), lasts, reference);
    }

    /// It is about a path that is no resource, or about what such a path stands for.
    pub fn about_path(&mut self, target: Target<'_>) {
        let Some(open) = &self.0 else { return };
        let (verb, reference) = match target {
            Target::Resource(wanted) => {
                let reference = Reference {
                    // The only such path is that of batches of bindings.
                    resource: "pods",
                    api_version: "v1".to_owned(),
                    subresource: wanted.subresource.to_owned(),
                    ..Reference::default()
                };
                ("create", Some(reference))
            }
            Target::Path(_) => (open.record.verb, None),
        };
        self.known(verb, target, false, || reference.unwrap_or_default());
    }

    /// Asks the policy; from here on nothing is followed that it does not want.
    fn known(&mut self, verb: &'static str, target: Target<'_>, lasts: bool, reference: impl FnOnce() -> Reference) {
        let Some(open) = &mut self.0 else { return };
        let caller = open.record.caller.as_deref();
        let terms = open.auditor.policy.terms(caller.map(Caller::sender), verb, target);
        open.is_known = true;
        if terms.level == Level::None {
            self.0 = None;
            return;
        }
        open.record.verb = verb;
        open.record.terms = terms;
        open.record.reference = matches!(target, Target::Resource(_)).then(reference);
        open.lasts = lasts;
        if open.reaches(Stage::RequestReceived) {
            open.auditor.note(open.record.clone());
        }
    }

    /// It is answered.
    pub fn end(mut self, response: &ApiResponse) {
        // Documents with a type of their own are no objects.
        let body = if response.content_type.is_empty() { response.body.clone() } else { Bytes::new() };
        self.finish(response.code, body);
    }

    /// What was refused before anybody looked into it (a wrong token, say) is about what its path says.
    fn guess(&mut self) {
        let Some(open) = self.0.as_ref().filter(|open| !open.is_known) else { return };
        let (uri, method) = (open.record.uri.clone(), open.method);
        let (path, query) = uri.split_once('?').unwrap_or((&uri, ""));
        let Some(path) = ResourcePath::parse(path) else { return self.about_path(Target::Path(path)) };
        let verb = verb_of(method, &path, query.contains("watch="));
        let wanted = Attributes {
            verb: verb.as_str(),
            group: path.group(),
            resource: path.row.plural,
            subresource: &path.subresource,
            namespace: &path.namespace,
            name: &path.name,
            ..Attributes::default()
        };
        self.about(&path, verb, &wanted);
    }

    fn finish(&mut self, code: u16, body: Bytes) {
        self.guess();
        let Some(mut open) = self.0.take() else { return };
        let begins = open.lasts && code < 400;
        open.record.code = code;
        // A body is kept no longer than it may be needed: a refusal, or a deletion, is a Status that says more.
        let is_told = code >= 400 || open.method == Method::Delete || open.record.terms.level == Level::RequestResponse;
        open.record.response = if is_told && !begins { body } else { Bytes::new() };
        let stage = match code {
            _ if std::thread::panicking() => Stage::Panic,
            _ if begins => Stage::ResponseStarted,
            _ => Stage::ResponseComplete,
        };
        if open.reaches(stage) {
            let Open { auditor, record, .. } = *open;
            auditor.note(record);
        }
    }
}

impl Drop for Trail {
    /// A request that is dropped has no answer: its sender has waited too long, or the server failed.
    fn drop(&mut self) {
        self.finish(if std::thread::panicking() { FAILED } else { GIVEN_UP }, Bytes::new());
    }
}

impl Open {
    /// Whether a stage is noted; the record is of that stage then.
    fn reaches(&mut self, stage: Stage) -> bool {
        if self.record.terms.omitted.contains(&stage) {
            return false;
        }
        self.record.stage = stage;
        self.record.at = if stage == Stage::RequestReceived { self.record.received } else { Timestamp::now() };
        self.record.annotations = self.notes.read();
        true
    }
}
