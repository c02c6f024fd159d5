//! Warns about fields of pods and storage objects that Kubus does not implement.

use kubus_proto::path::ResourcePath;
use kubus_proto::unsupported::{self, Found};
use serde_json::Value;

/// Most warnings in one response; each is an HTTP header.
const WARNING_LIMIT: usize = 16;

/// The warnings for a write of `object` to `path`.
pub fn warnings(path: &ResourcePath, object: &Value) -> Vec<String> {
    let (spec, find): (&str, fn(&Value) -> Vec<Found>) = match (path.row.group, path.row.plural) {
        _ if !matches!(path.subresource.as_str(), "" | "ephemeralcontainers") => return Vec::new(),
        ("", "pods") => ("spec", unsupported::in_pod),
        ("", "podtemplates") => ("template.spec", unsupported::in_pod),
        ("", "replicationcontrollers") | ("apps", _) | ("batch", "jobs") => ("spec.template.spec", unsupported::in_pod),
        ("batch", "cronjobs") => ("spec.jobTemplate.spec.template.spec", unsupported::in_pod),
        ("", "persistentvolumes") => ("spec", unsupported::in_volume),
        ("", "persistentvolumeclaims") => ("spec", |spec| unsupported::find(unsupported::CLAIM, spec)),
        ("storage.k8s.io", "csidrivers") => ("spec", |spec| unsupported::find(unsupported::CSI_DRIVER, spec)),
        _ => return Vec::new(),
    };
    let found = find(spec.split('.').fold(object, |value, name| &value[name]));
    found.iter().take(WARNING_LIMIT).map(|found| format!("{spec}.{found}")).collect()
}
