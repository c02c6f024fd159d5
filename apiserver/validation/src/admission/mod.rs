//! The logic of the built-in admission plugins, one module per plugin. The caller supplies the objects that they read.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/>

mod default_class;
pub mod default_tolerations;
pub mod ingress_class;
pub mod limit_range;
mod pod_amounts;
pub mod pod_security;
pub mod priority;
pub mod quota;
pub mod runtime_class;
pub mod service_account;
pub mod storage_class;

use kubus_proto::pod_resources::amounts;
use kubus_proto::quantity::Quantity;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Resource quantities by name, like a `ResourceList`.
pub type Amounts = BTreeMap<String, Quantity>;

/// The items of the list at `key`. Empty if it is missing.
fn items<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    value[key].as_array().into_iter().flatten()
}

/// Returns an object's `spec`, creating it if necessary.
fn spec(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.as_object_mut()?.entry("spec").or_insert_with(|| json!({})).as_object_mut()
}

/// Returns the list at `key`, creating it if necessary.
fn list<'a>(map: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Vec<Value>> {
    let slot = map.entry(key).or_insert_with(|| json!([]));
    if slot.is_null() {
        *slot = json!([]);
    }
    slot.as_array_mut()
}
