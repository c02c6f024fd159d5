//! The rules that make an operation run once, as its author requested it.

use super::Purpose;
use super::definitions::{self, FILES};
use crate::authorize::Attributes;
use crate::crd::registry;
use crate::objects::{encode_for_store, key_of, namespace_of};
use jiff::Timestamp;
use kubus_api::{Author, GROUP, Phase, VERSION};
use kubus_proto::json::{items, text};
use kubus_proto::status::Cause;
use kubus_proto::time::timestamp;
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiError, KindRow, Reason, Verb};
use kubus_schema::causes;
use kubus_storage::state::{Action, Op, Require, State};
use serde::Deserialize;
use serde_json::{Value, json};

/// The annotation of an operation's CRD with the epoch that its unfinished objects belong to.
pub(super) const EPOCH: &str = "kubus.io/epoch";
const RESTORED: &str = "the cluster was restored before this operation had finished; check its result, and create a \
                        new operation if it is still needed";

/// Sets the author and the phase of a new operation.
pub(crate) fn stamp(object: &mut Value, user: &UserInfo) -> Result<(), Cause> {
    // Validation refuses these.
    if ["spec", "status"].iter().any(|part| !object[part].is_object() && !object[part].is_null()) {
        return Ok(());
    }
    // Tools that restore or copy objects drop the status, so a finished operation would run again.
    if !object["spec"]["author"].is_null() {
        let why = "only the API server sets it; to run a copy of an earlier operation, remove this field";
        return Err(causes::forbidden("spec.author", why));
    }
    object["spec"]["author"] = json!(Author::from(user.clone()));
    if object["status"]["phase"].is_null() {
        object["status"]["phase"] = json!(Phase::Pending);
    }
    Ok(())
}

/// The permissions that the author of a new operation needs. Its controller checks them again when it runs, with those that
/// depend on the volumes.
pub(crate) fn required_permissions(operation: &Value) -> Vec<Attributes<'_>> {
    let spec = &operation["spec"];
    let patch = |resource, name| Attributes { verb: "patch", resource, name, ..Attributes::default() };
    let namespace = namespace_of(operation);
    let evict =
        Attributes { verb: "create", resource: "pods", subresource: "eviction", namespace, ..Attributes::default() };
    match text(&spec["type"]) {
        "Move" | "Adopt" => vec![patch("persistentvolumes", ""), evict],
        "Purge" => vec![patch("nodes", text(&spec["purge"]["node"]))],
        _ => Vec::new(),
    }
}

/// What is invalid about an update.
pub(crate) fn validate_update(new: &Value, old: &Value) -> Vec<Cause> {
    let request = |object: &Value| {
        let mut spec = object["spec"].as_object().cloned().unwrap_or_default();
        spec.remove("cancel");
        spec
    };
    let mut found = Vec::new();
    if request(new) != request(old) {
        found.push(causes::forbidden("spec", "only spec.cancel can change; create a new operation"));
    }
    if old["spec"]["cancel"] == true && new["spec"]["cancel"] != true {
        found.push(causes::forbidden("spec.cancel", "a cancelled operation cannot resume; create a new one"));
    }
    if is_finished(old) && new["status"]["phase"] != old["status"]["phase"] {
        found.push(causes::forbidden("status.phase", "the operation has finished; create a new one"));
    }
    found
}

fn is_finished(operation: &Value) -> bool {
    Phase::deserialize(&operation["status"]["phase"]).is_ok_and(Phase::is_finished)
}

/// The unfinished operations of a kind, with their revisions.
fn unfinished<'a>(row: &KindRow, state: &'a State) -> impl Iterator<Item = (Value, u64)> + use<'a> {
    let stored = state.list(&row.resource_key(), None, None);
    let decoded = stored.filter_map(|(_, object)| Some((object.decode().ok()?, object.revision)));
    decoded.filter(|(operation, _)| !is_finished(operation))
}

/// Whether the stored operations of a kind come from a backup. Each restore begins a new epoch.
fn are_restored(plural: &str, state: &State, epoch: u64) -> bool {
    let stored = state.get(&definitions::key(plural)).filter(|_| epoch != 0);
    let definition = stored.and_then(|stored| stored.decode().ok());
    definition.is_some_and(|definition| definition["metadata"]["annotations"][EPOCH] != epoch.to_string().as_str())
}

/// Fails with 503 until [`fail_restored`] is committed, so that no controller starts a restored operation.
pub(crate) fn refuse_restored(row: &KindRow, verb: Verb, state: &State, epoch: u64) -> Result<(), ApiError> {
    if Purpose::from_row(row) == Some(Purpose::Operation)
        && are_restored(row.plural, state, epoch)
        && (verb == Verb::Create || unfinished(row, state).next().is_some())
    {
        let message = "the operations from before the cluster's restore are being ended; please try again";
        return Err(ApiError { retry_after_seconds: Some(1), ..ApiError::new(Reason::ServiceUnavailable, message) });
    }
    Ok(())
}

/// The writes that end the unfinished operations of a restored store. They may have finished after the backup, so even
/// their clean-up could delete data that is in use.
pub(super) fn fail_restored(state: &State, epoch: u64, now: Timestamp) -> Result<Vec<Op>, ApiError> {
    let files = FILES.iter().filter(|file| file.purpose == Purpose::Operation);
    let restored = files.filter(|file| are_restored(file.plural, state, epoch));
    let mut ops = Vec::new();
    for custom in restored.filter_map(|file| registry::find(state, GROUP, VERSION, file.plural)) {
        for (mut operation, revision) in unfinished(custom.row(), state) {
            fail(&mut operation, now);
            let metadata = &operation["metadata"];
            let is_gone = !metadata["deletionTimestamp"].is_null() && metadata["finalizers"].is_null();
            let action =
                if is_gone { Action::Delete } else { Action::Put(encode_for_store(custom.row(), &operation)?) };
            ops.push(Op { key: key_of(custom.row(), &operation), require: Require::revision(revision), action });
        }
    }
    Ok(ops)
}

fn fail(operation: &mut Value, now: Timestamp) {
    let status = json!({"phase": Phase::Failed, "message": RESTORED, "completionTime": timestamp(now)});
    let old = std::mem::replace(&mut operation["status"], status);
    // After `kubus recover` the pods still run, and wait for a backup's second command.
    if items(&old["owedCommands"]).next().is_some() {
        operation["status"]["owedCommands"] = old["owedCommands"].clone();
    } else if let Some(metadata) = operation["metadata"].as_object_mut() {
        metadata.remove("finalizers");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::own_kinds::install::install_own_kinds;
    use crate::pipeline::{Api, OpenStreams};
    use futures::future::BoxFuture;
    use kubus_proto::request::Method;
    use kubus_proto::{ApiRequest, codec};
    use kubus_storage::store::Local;
    use std::sync::Arc;

    struct NoStreams;

    impl OpenStreams for NoStreams {
        fn open(&self, _: kubus_proto::stream::OpenStream) -> BoxFuture<'_, Result<(), ApiError>> {
            Box::pin(async { Ok(()) })
        }
    }

    async fn send(api: &Api, method: Method, body: &Value) -> Value {
        let mut request = ApiRequest::new(method, "/apis/kubus.io/v1alpha1/clusterbackups");
        request.body = codec::encode(body).expect("encoded").into();
        codec::decode(&api.handle("controllers-1", request).await.body).expect("decoded")
    }

    #[tokio::test]
    async fn restored_operation_fails_before_a_controller_can_read_it() {
        let backup =
            |name| json!({"apiVersion": "kubus.io/v1alpha1", "kind": "ClusterBackup", "metadata": {"name": name}});
        let original = Api::new(Arc::new(Local::new(State::default())), Arc::new(NoStreams));
        install_own_kinds(&original).await.expect("installed");
        assert_eq!(send(&original, Method::Post, &backup("earlier")).await["status"]["phase"], "Pending");

        let restored = original.with_epoch(7);
        assert_eq!(send(&restored, Method::Get, &Value::Null).await["code"], 503);
        install_own_kinds(&restored).await.expect("installed");
        send(&restored, Method::Post, &backup("later")).await;
        install_own_kinds(&restored).await.expect("installed by the next leader");
        let list = send(&restored, Method::Get, &Value::Null).await;
        let phases: Vec<_> = items(&list["items"]).map(|item| &item["status"]["phase"]).collect();
        assert_eq!(phases, ["Failed", "Pending"]);
    }
}
