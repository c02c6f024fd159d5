//! A system object, and the requests that bring the stored one in line with it. Pure.

use super::{built_ins, default_roles, records};
use kubus_proto::KindRow;
use kubus_proto::json::text;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_storage::state::{Key, State};
use serde_json::Value;

/// One request of the reconciliation.
#[derive(Debug, PartialEq)]
pub struct Step {
    /// POST, PUT or DELETE.
    pub method: Method,
    pub path: String,
    pub body: Value,
}

/// How an object is created, and which changes to it are reverted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// All changes are kept.
    Exists,
    /// Changes to its `data` are reverted.
    FixedData,
    /// A new leader adds the rules and subjects that it lacks.
    Rbac,
    /// It is created as the default StorageClass, unless there is one.
    DefaultClass,
    /// A new leader deletes it, unless the field at this JSON pointer names another implementation.
    Disabled(&'static str),
    /// Another component creates it. After a deletion it returns with its last content.
    Record,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    Election,
    Change,
}

pub struct SystemObject {
    pub row: &'static KindRow,
    pub key: Key,
    pub body: Value,
    pub policy: Policy,
}

impl SystemObject {
    pub fn new(row: &'static KindRow, body: Value, policy: Policy) -> Self {
        let metadata = &body["metadata"];
        let key = Key::new(row.resource_key(), text(&metadata["namespace"]), text(&metadata["name"]));
        Self { row, key, body, policy }
    }

    /// The revision of the stored object, if there is one.
    pub fn revision(&self, state: &State) -> Option<u64> {
        state.get(&self.key).map(|stored| stored.revision)
    }

    /// The requests that `state` needs, in order.
    pub fn plan(&self, state: &State, trigger: Trigger) -> Vec<Step> {
        let Some(stored) = state.get(&self.key) else {
            let body = match self.policy {
                Policy::Exists | Policy::FixedData | Policy::Rbac => Some(self.body.clone()),
                Policy::DefaultClass => Some(built_ins::default_unless_taken(self.body.clone(), state)),
                Policy::Record => records::restored(state, &self.key),
                Policy::Disabled(_) => None,
            };
            return Vec::from_iter(body.map(|body| self.step(Method::Post, body)));
        };
        let Ok(mut stored) = stored.decode() else { return Vec::new() };
        match (self.policy, trigger) {
            (Policy::FixedData, _) if stored["data"] != self.body["data"] => {
                stored["data"] = self.body["data"].clone();
                vec![self.step(Method::Put, stored)]
            }
            (Policy::Rbac, Trigger::Election) => default_roles::update(self, &stored),
            (Policy::Disabled(field), Trigger::Election)
                if stored.pointer(field) == self.body.pointer(field)
                    && stored["metadata"]["deletionTimestamp"].is_null() =>
            {
                vec![self.step(Method::Delete, Value::Null)]
            }
            _ => Vec::new(),
        }
    }

    pub fn step(&self, method: Method, body: Value) -> Step {
        let name = if method == Method::Post { "" } else { &self.key.name };
        Step { method, path: ResourcePath::of(self.row, &self.key.namespace, name, ""), body }
    }
}
