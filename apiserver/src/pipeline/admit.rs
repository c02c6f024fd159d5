//! Where the way of a request meets what users define about it: webhooks and policies.

use super::call::Call;
use super::consult::Stop;
use crate::dynamic::policies::{Seen, Tools};
use crate::dynamic::{Objects, Operation, Remarks, Write, policies, webhooks};
use crate::state::State;
use kubus_proto::{ApiError, Reason};
use serde_json::{Value, json};

impl Call {
    /// The request as admission sees it; `name` is the object's, which counts where the path has none.
    fn write<'a>(&'a self, operation: Operation, name: &'a str, dry_run: bool) -> Write<'a> {
        let name = if self.path.name.is_empty() { name } else { self.path.name.as_str() };
        let kind = match operation {
            Operation::Create if self.verb == kubus_proto::Verb::Patch => "PatchOptions",
            Operation::Create => "CreateOptions",
            Operation::Update if self.verb == kubus_proto::Verb::Patch => "PatchOptions",
            Operation::Update => "UpdateOptions",
            Operation::Delete => "DeleteOptions",
            Operation::Connect => "",
        };
        let mut options = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
        for key in ["fieldManager", "fieldValidation"] {
            let text = self.query.text(key);
            if !text.is_empty() {
                options[key] = json!(text);
            }
        }
        if dry_run {
            options["dryRun"] = json!(["All"]);
        }
        // What opens a stream is the object itself.
        if operation == Operation::Connect {
            options = Value::Null;
        }
        let (caller, access, memo) = (&*self.caller, &self.access, &self.memo);
        Write { id: self.id, operation, path: &self.path, name, caller, access, memo, dry_run, options }
    }

    /// Lets policies and webhooks change a new or changed object.
    pub(super) fn mutate(
        &self,
        operation: Operation,
        object: &mut Value,
        old: &Value,
        dry_run: bool,
        state: &State,
    ) -> Result<Remarks, Stop> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let write = self.write(operation, &name, dry_run);
        let default = |object: &mut Value| self.conduct().default(object);
        let types = self.types();
        let (tools, mut seen) = (Tools { types: &types, default: &default }, Seen::default());
        let first = policies::mutate(&write, object, old, state, tools, &mut seen)?;
        let mut remarks = webhooks::mutate(&write, object, old, state, &default)?;
        // Once more, for those that want to know what others have changed since.
        let again = policies::mutate(&write, object, old, state, tools, &mut seen)?;
        remarks.changed |= first || again;
        if remarks.changed {
            self.conduct().receive_mutated(object)?;
        }
        self.note(&remarks);
        Ok(remarks)
    }

    /// Asks policies and webhooks whether the object may be what it is to be.
    pub(super) fn review(
        &self,
        operation: Operation,
        objects: Objects<'_>,
        dry_run: bool,
        state: &State,
    ) -> Result<Remarks, Stop> {
        let named = if objects.new.is_object() { objects.new } else { objects.old };
        let name = named["metadata"]["name"].as_str().unwrap_or_default();
        let write = self.write(operation, name, dry_run);
        let mut remarks = policies::validate(&write, objects, state)?;
        let more = webhooks::validate(&write, objects, state)?;
        remarks.warnings.extend(more.warnings);
        remarks.warnings.extend(crate::admission::ingress_annotations::warnings(&self.path, objects.new, state));
        remarks.warnings.extend(crate::admission::unsupported_fields::warnings(&self.path, objects.new));
        remarks.annotations.extend(more.annotations);
        self.note(&remarks);
        Ok(remarks)
    }

    /// Asks webhooks and policies about what is sent to a subresource and never stored: an Eviction, the options of a
    /// stream. Gives the warnings.
    pub(super) fn review_sent(
        &self,
        operation: Operation,
        sent: &Value,
        dry_run: bool,
        state: &State,
    ) -> Result<Vec<String>, Stop> {
        let mut seen = sent.clone();
        let write = self.write(operation, "", dry_run);
        let remarks = webhooks::mutate(&write, &mut seen, &Value::Null, state, &|_| {})?;
        if seen != *sent {
            let kind = sent["kind"].as_str().unwrap_or_default();
            let text = format!(
                "Internal error occurred: an admission webhook changed the {kind}, which it can only allow or refuse"
            );
            return Err(ApiError::new(Reason::InternalError, text).into());
        }
        let mut warnings = remarks.warnings;
        let objects = Objects { new: sent, old: &Value::Null };
        warnings.extend(self.review(operation, objects, dry_run, state)?.warnings);
        Ok(warnings)
    }

    fn note(&self, remarks: &Remarks) {
        remarks.annotations.iter().for_each(|(key, text)| self.caller.notes.add(key, text));
    }

    /// Asks webhooks and policies whether an object may be deleted; gives the warnings.
    pub(super) fn review_deletion(&self, old: &Value, dry_run: bool, state: &State) -> Result<Vec<String>, Stop> {
        let mut nothing = Value::Null;
        let name = old["metadata"]["name"].as_str().unwrap_or_default();
        let write = self.write(Operation::Delete, name, dry_run);
        let mut warnings =
            webhooks::mutate(&write, &mut nothing, old, state, &|_| {}).map(|remarks| remarks.warnings)?;
        let objects = Objects { new: &Value::Null, old };
        warnings.extend(self.review(Operation::Delete, objects, dry_run, state)?.warnings);
        Ok(warnings)
    }
}
