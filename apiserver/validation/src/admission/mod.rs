//! The logic of the built-in admission plugins, one module per plugin. The caller supplies the objects that they read.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/>

pub mod confinement;
mod default_class;
pub mod default_tolerations;
pub mod ingress_class;
pub mod limit_range;
pub mod pod_security;
pub mod priority;
pub mod quota;
pub mod runtime_class;
pub mod service_account;
pub mod storage_class;

use kubus_proto::quantity::Quantity;
use kubus_proto::{codec, typed};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Resource quantities by name, like a `ResourceList`.
pub type Amounts = BTreeMap<String, Quantity>;

/// Decodes an object without the fields that do not fit its type. An earlier release may have stored such fields, and the
/// object must still count.
fn decoded<T: DeserializeOwned + Default>(bytes: &[u8]) -> T {
    typed::decode(bytes).unwrap_or_else(|_| {
        let mut object: Value = codec::decode(bytes).unwrap_or_default();
        typed::salvage(&mut object, &|object| typed::from_value::<T>(object).is_ok());
        typed::from_value(&object).unwrap_or_default()
    })
}

/// The same for JSON.
fn decoded_value<T: DeserializeOwned + Default>(object: &Value) -> T {
    decoded(&codec::encode(object).unwrap_or_default())
}

/// Returns an object's `spec`, creating it if necessary.
fn spec(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.as_object_mut()?.entry("spec").or_insert_with(|| json!({})).as_object_mut()
}

/// Returns the list at `key`, creating it if necessary.
fn list_mut<'a>(map: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Vec<Value>> {
    let slot = map.entry(key).or_insert_with(|| json!([]));
    if slot.is_null() {
        *slot = json!([]);
    }
    slot.as_array_mut()
}
