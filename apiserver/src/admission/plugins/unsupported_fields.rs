//! UnsupportedFields, a Kubus plugin: warns about fields of pods and storage objects that Kubus does not implement.

use crate::admission::Request;
use crate::admission::plugin::{ANY_RESOURCE, CREATE_OR_UPDATE, Hook, Output, Plugin, Step};
use crate::webhook::cache::Stop;
use kubus_proto::path::ResourcePath;
use kubus_proto::unsupported::{self, Found};
use serde_json::Value;

/// Most warnings in one response; each is an HTTP header.
const WARNING_LIMIT: usize = 16;

pub static UNSUPPORTED_FIELDS: Plugin =
    Plugin::new("UnsupportedFields", &[Hook::on(CREATE_OR_UPDATE, ANY_RESOURCE, Step::Validate(warn))]);

fn warn(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    output.outcome.warnings.extend(warnings(request.path, object));
    Ok(())
}

fn warnings(path: &ResourcePath, object: &Value) -> Vec<String> {
    let find: fn(&Value) -> Vec<Found> = match (path.row.group, path.row.plural) {
        _ if !matches!(path.subresource.as_str(), "" | "ephemeralcontainers") => return Vec::new(),
        _ if path.row.pod_template.is_some() => unsupported::in_pod,
        ("", "persistentvolumes") => unsupported::in_volume,
        ("", "persistentvolumeclaims") => |spec| unsupported::find(unsupported::CLAIM, spec),
        ("storage.k8s.io", "csidrivers") => |spec| unsupported::find(unsupported::CSI_DRIVER, spec),
        _ => return Vec::new(),
    };
    let pointer = path.row.pod_spec_pointer().unwrap_or_else(|| "/spec".to_owned());
    let found = find(object.pointer(&pointer).unwrap_or(&Value::Null));
    let spec = pointer.trim_start_matches('/').replace('/', ".");
    found.iter().take(WARNING_LIMIT).map(|found| format!("{spec}.{found}")).collect()
}
