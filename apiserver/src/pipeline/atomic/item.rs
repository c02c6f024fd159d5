//! One write of an atomic apply, as an ordinary request with an audit trail of its own.

use super::plan::bad_request;
use crate::audit::Trail;
use crate::authenticate::Caller;
use crate::objects::name_of;
use crate::pipeline::call::{Call, Parsed, PathCall};
use crate::pipeline::{Api, computed, internal, is_binding};
use kubus_proto::atomic::{Write, failure_prefix};
use kubus_proto::kinds::review;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, Verb, codec};
use kubus_storage::state::Key;
use std::sync::Arc;

/// The audit annotation that ties the writes of one set together. Its value is the set's request id.
const SET_ANNOTATION: &str = "kubus.io/atomic-apply";

/// A write, before it is parsed.
pub struct Item {
    index: usize,
    request: ApiRequest,
    caller: Arc<Caller>,
    trail: Trail,
    is_parsed: bool,
}

/// A parsed write and the object that it addresses.
pub struct Target {
    /// Its position in the request.
    pub index: usize,
    /// The parsed request.
    pub call: Box<Call>,
    /// The object.
    pub key: Key,
}

impl Item {
    /// The write at `index` of the request `set`.
    pub fn new(api: &Api, set: &PathCall, index: usize, write: &Write) -> Result<Self, ApiError> {
        let mut request = ApiRequest::new(write.method, write.path.as_str());
        // The same in every retry of the set, as a webhook expects of a request's uid.
        request.id = uuid::Uuid::from_u128(set.id.as_u128().wrapping_add(index as u128 + 1));
        request.query.clone_from(&write.query);
        request.content_type.clone_from(&write.content_type);
        request.user_agent.clone_from(&set.user_agent);
        if !write.body.is_null() {
            request.body = codec::encode(&write.body).map_err(|e| internal("a write cannot be encoded", &e))?.into();
        }
        let mut trail = Trail::begin(api.auditor.as_ref(), &mut request);
        let caller = Arc::new(Caller { notes: trail.notes(), ..Caller::clone(&set.caller) });
        caller.notes.add(SET_ANNOTATION, &set.id.to_string());
        trail.set_caller(&caller);
        Ok(Self { index, request, caller, trail, is_parsed: false })
    }

    /// Parses the write on the state of `api`, and refuses anything but a write to one named, stored object.
    pub fn parse(&mut self, api: &Api) -> Result<Target, ApiError> {
        let parsed = Call::parse(self.caller.clone(), api.access.clone(), self.request.clone(), &api.current())?;
        let Parsed::Resource(call) = parsed else {
            return Err(ApiError::new(Reason::NotFound, "the path names no resource that this API server stores"));
        };
        if !std::mem::replace(&mut self.is_parsed, true) {
            self.trail.set_resource(&call.path, call.verb, &call.attributes());
        }
        let row = call.row();
        let is_stored = !review::is_one(row) && !is_binding(row) && !computed::is_computed(row);
        let is_write = matches!(call.verb, Verb::Create | Verb::Update | Verb::Patch | Verb::Delete);
        if !is_stored || !is_write || !matches!(call.path.subresource.as_str(), "" | "status" | "scale") {
            return Err(bad_request("only a create, update, patch or delete of one object can be atomic".to_owned()));
        }
        if call.query.all("dryRun").next().is_some() || !self.request.body.is_empty() && is_dry_delete(&call)? {
            return Err(bad_request("dryRun applies to the whole set; move it to the set's URL".to_owned()));
        }
        let mut key = call.key();
        if call.verb == Verb::Create {
            key.name = name_of(&call.value()?).to_owned();
        }
        if key.name.is_empty() {
            return Err(bad_request("metadata.name is required; generateName cannot be atomic".to_owned()));
        }
        Ok(Target { index: self.index, call, key })
    }

    /// Adds to `error` which write caused it.
    pub fn blame(&self, error: ApiError) -> ApiError {
        let message = failure_prefix(self.request.method, &self.request.path) + &error.message;
        let verbatim = error.verbatim.map(|mut status| {
            status["message"] = message.as_str().into();
            status
        });
        ApiError { message, verbatim, ..error }
    }

    /// Logs the outcome.
    pub fn audit(self, response: &ApiResponse) {
        self.trail.end(response);
    }
}

fn is_dry_delete(call: &Call) -> Result<bool, ApiError> {
    Ok(call.verb == Verb::Delete && call.value()?["dryRun"].as_array().is_some_and(|modes| !modes.is_empty()))
}
