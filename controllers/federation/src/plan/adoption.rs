//! Derives the hub's object from a member's copy, for `kubus federation adopt`.

use super::{copies, fields, put};
use crate::api::{BUDGET, MANAGER, POLICY, RELEASED};
use crate::body::LAST_APPLIED;
use crate::objects::{Key, Object};
use kubus_proto::PLACEMENT;
use serde_json::Value;

/// The field manager of an adoption. It is a user's tool, so its fields count as chosen.
pub const ADOPTER: &str = "kubus";

/// The object that replaces `source` on the hub, or is created there.
pub fn adopted(key: &Key, mut copy: Value, source: Option<&Object>, replicas: Option<i64>) -> Value {
    let managers = copy["metadata"]["managedFields"].as_array_mut().into_iter().flatten();
    managers.filter(|entry| entry["manager"] == MANAGER).for_each(|entry| entry["manager"] = ADOPTER.into());
    let copy = Object::new(key.kind, copy);
    let mut object = copy.body().json.clone();
    fields::revert_controllers(&mut object, &copy, source.map_or(&Value::Null, |source| &source.body().json));
    if let Some(whole) = copy.annotation(BUDGET).and_then(|text| serde_json::from_str::<Value>(text).ok()) {
        json_patch::merge(&mut object["spec"], &whole);
    }
    replicas.into_iter().for_each(|replicas| object["spec"]["replicas"] = replicas.into());
    // With the mark, the hub starts no pods of its own.
    let policy = copy.annotation(POLICY).or(copy.annotation(RELEASED)).filter(|_| key.kind.is_workload());
    let mark = source.and_then(Object::placement).or(policy);
    for (name, value) in [(PLACEMENT, mark), (LAST_APPLIED, source.and_then(|source| source.annotation(LAST_APPLIED)))]
    {
        value.into_iter().for_each(|value| object["metadata"]["annotations"][name] = value.into());
    }
    source.into_iter().for_each(|source| put::keep_allocated(&mut object, source));
    copies::named(object, key)
}
