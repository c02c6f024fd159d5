//! Turns the body of an atomic apply into writes, and orders them.

use crate::crd::registry;
use crate::pipeline::options::Query;
use kubus_proto::atomic::{ATOMIC_BYTES_LIMIT, ATOMIC_OBJECTS_LIMIT, Write, WriteSet};
use kubus_proto::path::{ResourcePath, encode};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, Reason, kinds};
use kubus_storage::state::State;
use serde_json::Value;

/// Parameters of a `List` request that each of its server-side applies receives.
const APPLY_PARAMETERS: [&str; 3] = ["fieldManager", "force", "fieldValidation"];
/// Resources that the admission of others reads, in the order in which they are staged.
const STAGED_FIRST: &[&str] = &[
    "/namespaces",
    "apiextensions.k8s.io/customresourcedefinitions",
    "scheduling.k8s.io/priorityclasses",
    "node.k8s.io/runtimeclasses",
    "storage.k8s.io/storageclasses",
    "/persistentvolumes",
    "networking.k8s.io/ingressclasses",
    "/resourcequotas",
    "/limitranges",
    "/serviceaccounts",
    "rbac.authorization.k8s.io/clusterroles",
    "rbac.authorization.k8s.io/roles",
];
/// A webhook's server may be part of the set, and cannot run before the commit.
const STAGED_LAST: &[&str] = &[
    "admissionregistration.k8s.io/mutatingwebhookconfigurations",
    "admissionregistration.k8s.io/validatingwebhookconfigurations",
];

/// The writes that `body` asks for: those of a [`WriteSet`], or a server-side apply for each item of a `List`.
pub fn writes(mut body: Value, query: &Query, state: &State) -> Result<Vec<Write>, ApiError> {
    let count = ["writes", "items"].iter().filter_map(|key| body[key].as_array()).map(Vec::len).sum::<usize>();
    if count > ATOMIC_OBJECTS_LIMIT {
        let message = format!("an atomic apply is limited to {ATOMIC_OBJECTS_LIMIT} objects, and this one has {count}");
        return Err(ApiError::new(Reason::RequestEntityTooLarge, message));
    }
    if count == 0 {
        return Err(bad_request("the body must be a List with items, or have a list of writes".to_owned()));
    }
    if body["writes"].is_null() {
        let items = body["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
        return items.iter().enumerate().map(|(index, item)| apply(index, item, &items, query, state)).collect();
    }
    if let Some(name) = APPLY_PARAMETERS.iter().chain(&["namespace"]).find(|name| !query.text(name).is_empty()) {
        return Err(bad_request(format!("{name} applies only to a List; set it in each write")));
    }
    let set: WriteSet =
        serde_json::from_value(body).map_err(|error| bad_request(format!("the writes cannot be read: {error}")))?;
    Ok(set.writes)
}

/// The indexes of `writes` in the order to stage them. Writes of one resource keep their order.
pub fn order(writes: &[Write]) -> Vec<usize> {
    let resource = |write: &Write| ResourcePath::parse(&write.path).map(|path| path.row.resource_key());
    let mut order: Vec<usize> = (0..writes.len()).collect();
    order.sort_by_cached_key(|index| rank(&resource(&writes[*index]).unwrap_or_default()));
    order
}

/// The place of a resource's writes in the order of staging.
pub fn rank(resource: &str) -> usize {
    let first = STAGED_FIRST.iter().position(|first| *first == resource);
    first.unwrap_or(STAGED_FIRST.len() + usize::from(STAGED_LAST.contains(&resource)))
}

/// Fails with 413 if `bytes` is over the limit.
pub fn check_size(bytes: usize) -> Result<(), ApiError> {
    if bytes <= ATOMIC_BYTES_LIMIT {
        return Ok(());
    }
    let message = format!("an atomic apply is limited to {ATOMIC_BYTES_LIMIT} bytes of objects; split the set");
    Err(ApiError::new(Reason::RequestEntityTooLarge, message))
}

/// 400.
pub fn bad_request(message: String) -> ApiError {
    ApiError::new(Reason::BadRequest, message)
}

fn apply(index: usize, item: &Value, all: &[Value], query: &Query, state: &State) -> Result<Write, ApiError> {
    let required = |field: &str, value: &Value| match value.as_str() {
        Some(text) if !text.is_empty() => Ok(text.to_owned()),
        _ => Err(bad_request(format!("items[{index}].{field} is required"))),
    };
    let (api_version, kind) = (required("apiVersion", &item["apiVersion"])?, required("kind", &item["kind"])?);
    let name = required("metadata.name", &item["metadata"]["name"])?;
    let (plural, is_namespaced) = resource_of(&api_version, &kind, all, state).ok_or_else(|| {
        bad_request(format!(
            "items[{index}]: no matches for kind {kind:?} in version {api_version:?}; install its CRD or add it to the List"
        ))
    })?;
    let mut path = match api_version.split_once('/') {
        Some((group, version)) => format!("/apis/{}/{}", encode(group), encode(version)),
        None => format!("/api/{}", encode(&api_version)),
    };
    if is_namespaced {
        let choices = [item["metadata"]["namespace"].as_str().unwrap_or_default(), query.text("namespace")];
        let namespace = choices.into_iter().find(|namespace| !namespace.is_empty()).unwrap_or("default");
        path.push_str(&format!("/namespaces/{}", encode(namespace)));
    }
    let parameters = APPLY_PARAMETERS.iter().filter(|name| !query.text(name).is_empty());
    Ok(Write {
        method: Method::Patch,
        path: format!("{path}/{}/{}", encode(&plural), encode(&name)),
        query: parameters.map(|name| format!("{name}={}", encode(query.text(name)))).collect::<Vec<_>>().join("&"),
        content_type: "application/apply-patch+yaml".to_owned(),
        body: item.clone(),
    })
}

/// The plural and scope of a kind that is built in, installed, or defined by a CRD among `items`.
fn resource_of(api_version: &str, kind: &str, items: &[Value], state: &State) -> Option<(String, bool)> {
    if let Some(row) = kinds::by_kind(api_version, kind) {
        return Some((row.plural.to_owned(), row.namespaced));
    }
    let (group, _) = api_version.split_once('/')?;
    let installed = registry::all(state);
    let mut rows = installed.iter().filter_map(|custom| Some(custom.versions.first()?.row));
    if let Some(row) = rows.find(|row| row.group == group && row.kind == kind) {
        return Some((row.plural.to_owned(), row.namespaced));
    }
    let mut specs = items.iter().filter(|item| item["kind"] == "CustomResourceDefinition").map(|crd| &crd["spec"]);
    let spec = specs.find(|spec| spec["group"] == group && spec["names"]["kind"] == kind)?;
    Some((spec["names"]["plural"].as_str()?.to_owned(), spec["scope"] == "Namespaced"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_names_only_existing_resources() {
        for resource in STAGED_FIRST.iter().chain(STAGED_LAST) {
            assert!(kubus_proto::KIND_TABLE.iter().any(|row| row.resource_key() == *resource), "{resource}");
        }
    }
}
