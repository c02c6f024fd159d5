//! Refuses an undo that would let the holder of a namespace's kubeconfig reach the hosts. `kubus create kubeconfig` sets
//! the namespace's Pod Security level, so that is often its last change.

use crate::pipeline::options::Query;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kubus_proto::history::needs_force;
use kubus_proto::json::text;
use kubus_proto::kinds::{namespace, role_binding};
use kubus_proto::{ApiError, CONFINED_LABEL, ENFORCE_LABEL, KUBECONFIG_LABEL, KindRow, typed};
use kubus_storage::state::State;
use kubus_validation::admission::pod_security::enforces_weaker_version;
use serde_json::Value;

/// Fails with 409 if `wanted` ends the confinement of the `current` namespace, unless the request has `force`.
pub(super) fn check(
    row: &KindRow,
    current: &Value,
    wanted: &Value,
    state: &State,
    query: &Query,
) -> Result<(), ApiError> {
    let is_namespace = row.resource_key() == namespace::ROW.resource_key();
    if !is_namespace || !ends_confinement(current, wanted) || query.flag("force") {
        return Ok(());
    }
    let namespace = text(&current["metadata"]["name"]);
    let resource = role_binding::ROW.resource_key();
    let mut bindings = state.list(&resource, Some(namespace), None);
    let Some((binding, _)) = bindings.find(|(_, stored)| is_of_kubeconfig(&stored.bytes)) else { return Ok(()) };
    let message = format!(
        "nothing was undone because namespace {namespace} would lose its Pod Security level or confinement, and the \
         kubeconfig of rolebinding/{} could then reach the hosts; delete that binding first, or add --force",
        binding.name
    );
    Err(needs_force(message))
}

fn ends_confinement(current: &Value, wanted: &Value) -> bool {
    let has_label = |namespace: &Value| namespace["metadata"]["labels"][CONFINED_LABEL] == "true";
    let loses_checks = !enforces_weaker_version(current) && enforces_weaker_version(wanted);
    (has_level(current) && (!has_level(wanted) || loses_checks)) || (has_label(current) && !has_label(wanted))
}

fn has_level(namespace: &Value) -> bool {
    matches!(text(&namespace["metadata"]["labels"][ENFORCE_LABEL]), "baseline" | "restricted")
}

fn is_of_kubeconfig(binding: &[u8]) -> bool {
    let labels = typed::decode::<RoleBinding>(binding).ok().and_then(|binding| binding.metadata.labels);
    labels.is_some_and(|labels| labels.contains_key(KUBECONFIG_LABEL))
}
