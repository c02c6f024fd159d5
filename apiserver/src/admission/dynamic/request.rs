//! The AdmissionRequest that webhooks and CEL expressions receive.
//! <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/#request>

use super::Write;
use super::matching::Version;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The request without its objects.
pub(super) fn describe(write: &Write<'_>, version: &Version<'_>) -> Value {
    let path = write.path;
    let row = path.row;
    // A subresource may have a different kind than its object.
    let subresource = row.subresource(&path.subresource);
    let kind = subresource.map_or(row.kind, |subresource| subresource.kind);
    let own = subresource.map(|subresource| subresource.group_version).filter(|version| !version.is_empty());
    let kind_of = |group: &str, version: &str| match own.map(|own| own.split_once('/').unwrap_or(("", own))) {
        Some((group, version)) => json!({"group": group, "version": version, "kind": kind}),
        None => json!({"group": group, "version": version, "kind": kind}),
    };
    let resource_of = |group: &str, version: &str| json!({"group": group, "version": version, "resource": row.plural});
    let user = &write.caller.user;
    let mut request = json!({
        "kind": kind_of(version.group, version.version),
        "resource": resource_of(version.group, version.version),
        "requestKind": kind_of(path.group(), &path.version),
        "requestResource": resource_of(path.group(), &path.version),
        "operation": write.operation.name(),
        "userInfo": {"username": user.name, "groups": user.groups},
        "dryRun": write.dry_run,
        "options": write.options,
    });
    let extra = if user.extra.is_empty() { Value::Null } else { json!(user.extra) };
    let uid = if user.uid.is_empty() { Value::Null } else { json!(user.uid) };
    for (pointer, value) in [("extra", extra), ("uid", uid)] {
        if !value.is_null() {
            request["userInfo"][pointer] = value;
        }
    }
    for (key, text) in [
        ("name", write.name),
        ("namespace", path.namespace.as_str()),
        ("subResource", path.subresource.as_str()),
        ("requestSubResource", path.subresource.as_str()),
    ] {
        if !text.is_empty() {
            request[key] = json!(text);
        }
    }
    request
}

/// Builds an AdmissionReview from the new and the old object in `version`. Its uid is deterministic, so that a repeated
/// call is found in the response cache.
pub(super) fn review(
    write: &Write<'_>,
    version: &Version<'_>,
    (new, old): (Value, Value),
    call_key: &str,
    review_version: &str,
) -> Value {
    let mut request = describe(write, version);
    request["uid"] = json!(id_of(write, call_key));
    request["object"] = new;
    request["oldObject"] = old;
    json!({"kind": "AdmissionReview", "apiVersion": format!("admission.k8s.io/{review_version}"), "request": request})
}

/// Derives the review's uid from the request id, the webhook call and the object's name.
fn id_of(write: &Write<'_>, call_key: &str) -> String {
    let about = format!("{call_key}/{}/{}", write.path.namespace, write.name);
    let digest = Sha256::new().chain_update(write.id.as_bytes()).chain_update(about.as_bytes()).finalize();
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}
