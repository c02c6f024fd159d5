//! Built-in admission that looks at other objects: limits, quotas, pod security, classes. One file a plug-in, all pure.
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

/// Amounts of resources by name.
pub type Amounts = BTreeMap<String, Quantity>;

/// Items of a list in an object, none where there is no list.
fn items<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    value[key].as_array().into_iter().flatten()
}

/// `spec` of an object, made where there is none.
fn spec(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.as_object_mut()?.entry("spec").or_insert_with(|| json!({})).as_object_mut()
}

/// A list in a map, made where there is none.
fn list<'a>(map: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Vec<Value>> {
    let slot = map.entry(key).or_insert_with(|| json!([]));
    if slot.is_null() {
        *slot = json!([]);
    }
    slot.as_array_mut()
}
