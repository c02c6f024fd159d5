//! API discovery: the served groups, their versions and their resources.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#api-discovery>

mod aggregated;
mod legacy;
mod served;
#[cfg(test)]
mod tests;

pub use served::{Group, Version, served};

use crate::crd::registry;
use aggregated::Form;
use kubus_proto::{KIND_TABLE, KindRow};
use kubus_storage::state::State;
use kubus_validation::custom::CustomKind;
use serde_json::Value;
use std::sync::Arc;

/// All built-in kinds, and the custom resources that `state` serves.
pub fn kinds(state: &State) -> impl Iterator<Item = &'static KindRow> {
    let served = |kind: &Arc<CustomKind>| -> Vec<&'static KindRow> {
        kind.versions.iter().filter(|version| version.served).map(|version| version.row).collect()
    };
    let custom: Vec<&'static KindRow> = registry::all(state).iter().flat_map(served).collect();
    KIND_TABLE.iter().copied().chain(custom)
}

/// A discovery document.
#[derive(Debug)]
pub struct Document {
    /// Its content.
    pub value: Value,
    /// Its media type; empty for plain JSON.
    pub content_type: &'static str,
}

/// The discovery document at `path` (without a trailing slash) in the format that `accept` prefers, if there is one.
pub fn document(path: &str, accept: &str, kinds: impl Iterator<Item = &'static KindRow>) -> Option<Document> {
    let mut parts = path.strip_prefix('/')?.split('/');
    let (root, group, version) = match (parts.next()?, parts.next(), parts.next(), parts.next()) {
        (root @ ("api" | "apis"), None, None, None) => (root, None, None),
        ("api", Some(version), None, None) => ("api", Some(""), Some(version)),
        ("apis", Some(group), None, None) if !group.is_empty() => ("apis", Some(group), None),
        ("apis", Some(group), Some(version), None) if !group.is_empty() => ("apis", Some(group), Some(version)),
        _ => return None,
    };
    let groups = served(kinds);
    let plain = |value| Some(Document { value, content_type: "" });
    let Some(group) = group else {
        let wanted = groups.iter().filter(|group| group.name.is_empty() == (root == "api"));
        return match Form::preferred(accept) {
            Some(form) => Some(aggregated::list(form, wanted)),
            None if root == "api" => plain(legacy::core(wanted)),
            None => plain(legacy::groups(wanted)),
        };
    };
    let group = groups.iter().find(|served| served.name == group)?;
    match version {
        None => plain(legacy::group(group)),
        Some(version) => plain(legacy::resources(group, group.versions.iter().find(|served| served.name == version)?)),
    }
}

/// The list of paths that `/` serves.
pub fn index(kinds: impl Iterator<Item = &'static KindRow>) -> Value {
    let groups = served(kinds);
    let mut paths: Vec<String> =
        ["/api", "/apis", "/healthz", "/livez", "/openapi/v2", "/openapi/v3", "/readyz", "/version"]
            .map(str::to_owned)
            .to_vec();
    for group in &groups {
        if !group.name.is_empty() {
            paths.push(format!("/apis/{}", group.name));
        }
        paths.extend(group.versions.iter().map(|version| version_path(group.name, version.name)));
    }
    paths.sort();
    serde_json::json!({ "paths": paths })
}

/// `/api/v1`, `/apis/apps/v1`.
pub fn version_path(group: &str, version: &str) -> String {
    if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") }
}
