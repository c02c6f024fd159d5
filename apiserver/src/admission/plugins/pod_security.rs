//! PodSecurity: checks pods and pod templates against the Pod Security Standards that their namespace selects.

use crate::admission::Request;
use crate::admission::plugin::{ANY_RESOURCE, CREATE, Hook, Output, Plugin, Step, UPDATE};
use crate::objects::namespace_of;
use crate::webhook::cache::Stop;
use kubus_proto::kinds::namespace;
use kubus_storage::SelectableRef;
use kubus_storage::state::{Key, Object};
use kubus_validation::admission::pod_security;
use kubus_validation::pod_security::LEVEL_LABELS;
use serde_json::{Value, json};
use std::sync::Arc;

/// A create is checked at commit, where NamespaceLifecycle pins the revision of the namespace and so its labels.
pub static POD_SECURITY: Plugin = Plugin::new(
    "PodSecurity",
    &[
        Hook::on(CREATE, ANY_RESOURCE, Step::Commit(check)),
        Hook::on(UPDATE, ANY_RESOURCE, Step::Validate(check_update)),
    ],
);

fn check(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    let key = Key::new(namespace::ROW.resource_key(), "", namespace_of(object));
    let selects_level =
        |namespace: &&Arc<Object>| LEVEL_LABELS.iter().any(|label| SelectableRef::of(namespace).label(label).is_some());
    let Some(namespace) = request.state.get(&key).filter(selects_level) else { return Ok(()) };
    let labels = namespace.selectable().labels;
    let warnings = pod_security::check(request.row(), object, &json!({"metadata": {"labels": labels}}))?;
    output.outcome.warnings.extend(warnings);
    Ok(())
}

/// As in Kubernetes, a running pod is checked again only when it gets a new container or image.
fn check_update(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    if pod_security::is_touched(request.row(), object, request.old) { check(request, object, output) } else { Ok(()) }
}
