//! NamespaceLifecycle: objects are created only in a namespace that exists and is not terminating, and the system
//! namespaces cannot be deleted.

use crate::admission::Request;
use crate::admission::plugin::{ANY_RESOURCE, CREATE, DELETE, Hook, Output, Plugin, Step};
use crate::objects::{name_of, namespace_of};
use crate::webhook::cache::Stop;
use kubus_proto::ApiError;
use kubus_proto::kinds::namespace;
use kubus_proto::status::Cause;
use kubus_storage::SelectableRef;
use kubus_storage::state::{Action, Key, Op, Require};
use serde_json::Value;

const IMMORTAL_NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-public"];

pub static NAMESPACE_LIFECYCLE: Plugin = Plugin::new(
    "NamespaceLifecycle",
    &[
        Hook::on(DELETE, &[(&namespace::ROW, "")], Step::Validate(protect_system_namespaces)),
        Hook::on(CREATE, ANY_RESOURCE, Step::Commit(require_active_namespace)),
    ],
);

fn protect_system_namespaces(request: &Request<'_>, _: &Value, _: &mut Output) -> Result<(), Stop> {
    let name = name_of(request.old);
    if IMMORTAL_NAMESPACES.contains(&name) {
        return Err(ApiError::forbidden("", "namespaces", name, "this namespace may not be deleted").into());
    }
    Ok(())
}

/// The check is part of the transaction, so that no object slips in behind the start of the namespace's deletion.
fn require_active_namespace(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    let row = request.row();
    if !row.namespaced {
        return Ok(());
    }
    let name = namespace_of(object);
    let key = Key::new(namespace::ROW.resource_key(), "", name);
    let stored = request.state.get(&key).ok_or_else(|| ApiError::not_found("", "namespaces", name))?;
    if SelectableRef::of(stored).field("status.phase") == Some("Terminating") {
        let why = format!("unable to create new content in namespace {name} because it is being terminated");
        let cause = Cause {
            reason: "NamespaceTerminating".to_owned(),
            message: format!("namespace {name} is being terminated"),
            field: "metadata.namespace".to_owned(),
        };
        let forbidden = ApiError::forbidden(row.group, row.plural, name_of(object), &why);
        return Err(ApiError { causes: vec![cause], ..forbidden }.into());
    }
    output.ops.push(Op { key, require: Require::revision(stored.revision), action: Action::Check });
    Ok(())
}
