//! Warns about annotations that the built-in Ingress controller will not honour.

use crate::state::State;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kubus_proto::ingress::is_served;
use kubus_proto::ingress_annotations::unsupported;
use kubus_proto::kinds::{ingress, ingress_class};
use kubus_proto::path::ResourcePath;
use serde::Deserialize;
use serde_json::Value;

/// Most warnings in one response; each is an HTTP header.
const WARNING_LIMIT: usize = 32;

/// The warnings for a write of `object` to `path`. Ingresses of other controllers get none.
pub fn warnings(path: &ResourcePath, object: &Value, state: &State) -> Vec<String> {
    if !std::ptr::eq(path.row, &ingress::ROW) || !path.subresource.is_empty() {
        return Vec::new();
    }
    let Ok(ingress) = Ingress::deserialize(object) else { return Vec::new() };
    let resource = ingress_class::ROW.resource_key();
    let classes = state
        .list(&resource, None, None)
        .filter_map(|(_, class)| IngressClass::deserialize(&class.decode().ok()?).ok());
    if !is_served(&ingress, &classes.collect::<Vec<_>>()) {
        return Vec::new();
    }
    let mut found: Vec<_> = unsupported(&ingress).collect();
    found.sort_by_key(|annotation| std::cmp::Reverse(annotation.effect));
    found.iter().take(WARNING_LIMIT).map(ToString::to_string).collect()
}
