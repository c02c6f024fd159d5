//! Finalizes terminating CRDs by deleting their objects, and retries CRDs whose names were in conflict.

use crate::crd::snapshot_api;
use crate::pipeline::Api;
use kubus_proto::kinds::{custom_resource_definition, namespace};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_storage::state::{Object, State};
use kubus_validation::custom::definition::FINALIZER;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The shortest time between two checks for changed CRDs.
const POLL_INTERVAL_MS: u64 = 200;
/// Delay before a delete is repeated for objects that have not changed.
const RETRY_INTERVAL_MS: u64 = 5_000;
/// The identity of this task's requests.
const IDENTITY: &str = "admin";

/// Runs while this API server leads. Returns when the store shuts down.
pub async fn run(api: Api, mut leadership: watch::Receiver<bool>) {
    let resource = custom_resource_definition::ROW.resource_key();
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        let (mut seen, mut attempts) = (None, Attempts::default());
        while *leadership.borrow() {
            let state = api.current();
            let revision = state.resource_revision(&resource);
            if seen != Some(revision) && sync(&api, &state, &mut attempts).await {
                seen = Some(revision);
            }
            let settled = if seen == Some(revision) { state.revision() } else { 0 };
            drop(state);
            api.changed_since(settled, Duration::from_millis(POLL_INTERVAL_MS)).await;
        }
    }
}

/// For each CRD, the revision of its objects at the last delete, and the time of that delete.
type Attempts = HashMap<String, (u64, Instant)>;

/// Reconciles every CRD. Returns whether there is nothing more to do until a CRD changes.
async fn sync(api: &Api, state: &State, attempts: &mut Attempts) -> bool {
    let mut done = true;
    for (name, object) in state.list(&custom_resource_definition::ROW.resource_key(), None, None) {
        if is_terminating(object) {
            let Ok(crd) = object.decode() else { continue };
            done &= finalize(api, &name.name, &crd, state, attempts).await;
        } else if has_name_conflict(object) {
            // Any write reevaluates the names, so an empty patch is enough.
            patch(api, &name.name, &json!({})).await;
        }
    }
    done
}

/// Whether it is deleted, and waits for this task.
fn is_terminating(crd: &Object) -> bool {
    let finalizers = crd.decode_field(&["metadata", "finalizers"]);
    let holds = finalizers.as_array().is_some_and(|all| all.iter().any(|finalizer| finalizer == FINALIZER));
    holds && !crd.decode_field(&["metadata", "deletionTimestamp"]).is_null()
}

fn has_name_conflict(crd: &Object) -> bool {
    let conditions = crd.decode_field(&["status", "conditions"]);
    conditions.as_array().into_iter().flatten().any(|c| c["type"] == "NamesAccepted" && c["status"] == "False")
}

/// Deletes a CRD's remaining objects, and removes its finalizer once there are none. Returns whether it is done.
async fn finalize(api: &Api, name: &str, crd: &Value, state: &State, attempts: &mut Attempts) -> bool {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let spec = &crd["spec"];
    let (group, plural) = (text(&spec["group"]), text(&spec["names"]["plural"]));
    let resource = format!("{group}/{plural}");
    // Snapshots need no CRD, and may be older than the chart that is being uninstalled.
    if snapshot_api::replaces(state, name) || state.list(&resource, None, None).next().is_none() {
        let others = crd["metadata"]["finalizers"].as_array().into_iter().flatten();
        let left: Vec<&Value> = others.filter(|finalizer| *finalizer != FINALIZER).collect();
        attempts.remove(name);
        // A merge patch replaces the whole list. The resourceVersion keeps it from restoring a concurrently removed
        // finalizer.
        let version = &crd["metadata"]["resourceVersion"];
        return patch(api, name, &json!({"metadata": {"finalizers": left, "resourceVersion": version}})).await;
    }
    let revision = state.resource_revision(&resource);
    let interval = Duration::from_millis(RETRY_INTERVAL_MS);
    if attempts.get(name).is_some_and(|(known, at)| *known == revision && at.elapsed() < interval) {
        return false;
    }
    attempts.insert(name.to_owned(), (revision, Instant::now()));
    let versions = spec["versions"].as_array().into_iter().flatten();
    let stored = versions.into_iter().find(|version| version["storage"] == true).map(|version| text(&version["name"]));
    let root = format!("/apis/{group}/{}", stored.unwrap_or_default());
    let mut prefixes = vec![root.clone()];
    if spec["scope"] == "Namespaced" {
        let namespaces = state.list(&namespace::ROW.resource_key(), None, None);
        let occupied = namespaces.filter(|(n, _)| state.list(&resource, Some(&n.name), None).next().is_some());
        prefixes = occupied.map(|(namespace, _)| format!("{root}/namespaces/{}", namespace.name)).collect();
    }
    for prefix in prefixes {
        let code = api.handle(IDENTITY, ApiRequest::new(Method::Delete, format!("{prefix}/{plural}"))).await.code;
        if code != 200 {
            tracing::warn!(name, prefix, code, "failed to delete the objects of a terminating CRD");
        }
    }
    false
}

async fn patch(api: &Api, name: &str, patch: &Value) -> bool {
    let path = ResourcePath::of(&custom_resource_definition::ROW, "", name, "");
    let mut request = ApiRequest::new(Method::Patch, path);
    request.content_type = "application/merge-patch+json".to_owned();
    request.body = codec::encode(patch).unwrap_or_default().into();
    let code = api.handle(IDENTITY, request).await.code;
    // 404: it is gone already.
    matches!(code, 200 | 404)
}
