//! An object of any kind: its metadata and conditions, and its Rust type if it has one.

use crate::report::ObjectRef;
use crate::text::message;
use jiff::Timestamp;
use kubus_proto::json::{items, number, text};
use kubus_proto::typed::{from_value, salvage};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::any::Any;
use std::sync::OnceLock;

pub struct Object {
    pub json: Value,
    decoded: OnceLock<Decoded>,
}

struct Decoded {
    value: Option<Box<dyn Any + Send + Sync>>,
    /// The JSON pointers of the fields that do not fit the type.
    dropped: Vec<String>,
}

/// The owner reference of an object's controller.
pub struct Owner<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    pub name: &'a str,
    pub uid: &'a str,
}

/// A status condition. Each kind has its own type for these, with the same fields.
#[derive(Clone, Copy)]
pub struct Condition<'a> {
    pub kind: &'a str,
    pub status: &'a str,
    pub reason: &'a str,
    /// The message, or else the reason.
    pub message: &'a str,
    pub since: Option<Timestamp>,
    pub observed_generation: Option<i64>,
}

/// The conditions in a status, or in a part of one.
pub fn conditions_in(status: &Value) -> impl Iterator<Item = Condition<'_>> {
    items(&status["conditions"]).map(|condition| Condition {
        kind: text(&condition["type"]),
        status: text(&condition["status"]),
        reason: text(&condition["reason"]),
        message: message(text(&condition["message"]), text(&condition["reason"])),
        since: text(&condition["lastTransitionTime"]).parse().ok(),
        observed_generation: condition["observedGeneration"].as_i64(),
    })
}

impl Object {
    pub fn new(json: Value) -> Self {
        Self { json, decoded: OnceLock::new() }
    }

    /// The object as the type of its kind, without the fields that do not fit. It is decoded once.
    pub fn decoded<K: DeserializeOwned + Any + Send + Sync>(&self) -> Option<&K> {
        let decode = |json: &Value| Some(Box::new(from_value::<K>(json).ok()?) as _);
        self.decode_with(&decode)?.downcast_ref()
    }

    fn decode_with(
        &self,
        decode: &dyn Fn(&Value) -> Option<Box<dyn Any + Send + Sync>>,
    ) -> Option<&(dyn Any + Send + Sync)> {
        let decoded = self.decoded.get_or_init(|| {
            if let Some(value) = decode(&self.json) {
                return Decoded { value: Some(value), dropped: Vec::new() };
            }
            let mut json = self.json.clone();
            let mut dropped = salvage(&mut json, &|json| decode(json).is_some());
            // The user may have asked for an older version of the kind.
            dropped.retain(|field| field != "/apiVersion");
            Decoded { value: decode(&json), dropped }
        });
        decoded.value.as_deref()
    }

    /// The fields that [`Self::decoded`] has left out.
    pub fn undecodable_fields(&self) -> &[String] {
        self.decoded.get().map_or(&[], |decoded| decoded.dropped.as_slice())
    }

    pub fn reference(&self) -> ObjectRef {
        ObjectRef::of(&self.json)
    }

    pub fn kind(&self) -> &str {
        text(&self.json["kind"])
    }

    fn metadata(&self, field: &str) -> &Value {
        &self.json["metadata"][field]
    }

    /// A workload's pod template, or null. A custom workload may have it where a Deployment has.
    pub fn pod_template(&self) -> &Value {
        let row = kubus_proto::KIND_TABLE.iter().find(|row| row.kind == self.kind() && row.kind != "Pod");
        row.and_then(|row| row.pod_template_in(&self.json)).unwrap_or(&self.json["spec"]["template"])
    }

    pub fn name(&self) -> &str {
        text(self.metadata("name"))
    }

    pub fn namespace(&self) -> &str {
        text(self.metadata("namespace"))
    }

    pub fn uid(&self) -> &str {
        text(self.metadata("uid"))
    }

    pub fn generation(&self) -> i64 {
        number(self.metadata("generation"))
    }

    pub fn label(&self, key: &str) -> &str {
        text(&self.metadata("labels")[key])
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata("annotations")[key].as_str()
    }

    pub fn finalizers(&self) -> Vec<&str> {
        items(self.metadata("finalizers")).map(text).collect()
    }

    pub fn created(&self) -> Option<Timestamp> {
        text(self.metadata("creationTimestamp")).parse().ok()
    }

    /// When its grace period ends, if it is being deleted.
    pub fn deleted(&self) -> Option<Timestamp> {
        text(self.metadata("deletionTimestamp")).parse().ok()
    }

    pub fn is_deleting(&self) -> bool {
        self.metadata("deletionTimestamp").is_string()
    }

    pub fn controller(&self) -> Option<Owner<'_>> {
        let owner = items(self.metadata("ownerReferences")).find(|owner| owner["controller"] == true)?;
        let [api_version, kind, name, uid] = ["apiVersion", "kind", "name", "uid"].map(|field| text(&owner[field]));
        Some(Owner { api_version, kind, name, uid })
    }

    /// The name of its controller, or else its own.
    pub fn family(&self) -> &str {
        self.controller().map_or(self.name(), |owner| owner.name)
    }

    pub fn is_controlled_by(&self, other: &Self) -> bool {
        self.controller().is_some_and(|owner| owner.uid == other.uid())
    }

    pub fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        conditions_in(&self.json["status"])
    }

    /// The condition of this type, if it has this status.
    pub fn condition(&self, kind: &str, status: &str) -> Option<Condition<'_>> {
        self.conditions().find(|found| found.kind == kind && found.status == status)
    }

    pub fn has_condition(&self, kind: &str) -> bool {
        self.condition(kind, "True").is_some()
    }
}
