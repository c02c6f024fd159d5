//! Recognizes the writes with which components keep their own state. Users' webhooks, policies and quotas skip them.

use super::Purpose;
use crate::authenticate::Caller;
use crate::authorize::components::Role;
use crate::objects::name_of;
use crate::pipeline::sessions::ENDED_SESSIONS;
use crate::pipeline::token_uses::TOKEN_USES;
use kubus_proto::credentials::REGISTRY;
use kubus_proto::join::CONTROL_PLANES;
use kubus_proto::json::text;
use kubus_proto::path::ResourcePath;
use serde_json::Value;

/// Starts the names of Kubus' own objects in `kube-system`, and of the sources of its Events.
const PREFIX: &str = "kubus-";
/// The ConfigMaps that API servers and host commands write with the administrator's identity.
const ADMIN_CONFIG_MAPS: [&str; 5] = [CONTROL_PLANES, REGISTRY, TOKEN_USES, ENDED_SESSIONS, "kubus-upgrade-routes"];

/// Whether a ConfigMap records what the cluster has issued or who belongs to it. With an earlier version, a key that was
/// issued since could not be revoked, and a revoked one would work again.
pub(crate) fn is_record_of_cluster(namespace: &str, name: &str) -> bool {
    namespace == "kube-system" && ADMIN_CONFIG_MAPS.contains(&name)
}

/// `object` is the new object, or the old one of a delete.
pub(crate) fn is_bookkeeping(caller: &Caller, path: &ResourcePath, object: &Value) -> bool {
    // Only NATS proves a role. A user who has or impersonates a component's name has none.
    let Some(role) = caller.part else { return false };
    // The CLI on a control plane sends the user's own requests with this role too.
    let is_admin = role == Role::Admin;
    if let Some(purpose) = Purpose::from_row(path.row) {
        return !is_admin || purpose == Purpose::Record || path.subresource == "status";
    }
    match (path.row.group, path.row.plural) {
        ("", "events") => !is_admin || text(&object["source"]["component"]).starts_with(PREFIX),
        _ if path.namespace != "kube-system" => false,
        ("coordination.k8s.io", "leases") => !is_admin || name_of(object).starts_with(PREFIX),
        ("", "configmaps") if is_admin => ADMIN_CONFIG_MAPS.contains(&name_of(object)),
        ("", "configmaps" | "secrets") => !is_admin && name_of(object).starts_with(PREFIX),
        _ => false,
    }
}

/// Whether history leaves the updates out, as it does those of a status.
pub(crate) fn is_progress(caller: &Caller, path: &ResourcePath) -> bool {
    match Purpose::from_row(path.row) {
        Some(Purpose::Record) => caller.part.is_some(),
        Some(Purpose::Operation) => caller.part == Some(Role::Controllers),
        Some(Purpose::Settings) | None => false,
    }
}
