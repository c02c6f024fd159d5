//! Built-in admission that looks at other objects: limits, quotas, pod security, classes. One file a plug-in, all pure.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/>

pub(crate) mod claim_resize;
mod default_class;
pub(crate) mod ingress_annotations;
pub mod ingress_class;
pub mod limit_range;
mod pod_amounts;
pub mod pod_security;
pub mod priority;
pub mod quota;
pub mod runtime_class;
pub mod storage_class;
pub(crate) mod unsupported_fields;

use kubus_proto::pod_resources::amounts;
use kubus_proto::quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;

/// Amounts of resources by name.
pub type Amounts = BTreeMap<String, Quantity>;

/// Items of a list in an object, none where there is no list.
fn items<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    value[key].as_array().into_iter().flatten()
}
