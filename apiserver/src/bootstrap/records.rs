//! The ConfigMaps whose content no component could work out again, such as the revoked keys and the next member ID.
//! The change log has the last version of a deleted one, also for a new leader.

use super::object::{Policy, SystemObject};
use kubus_proto::credentials::REGISTRY;
use kubus_proto::join::CONTROL_PLANES;
use kubus_proto::kinds::config_map;
use kubus_storage::state::{Key, Object, State};
use serde_json::{Value, json};
use std::sync::Arc;

const NAMES: [&str; 2] = [CONTROL_PLANES, REGISTRY];
/// How many changes of ConfigMaps are searched. A single-host cluster has no records, so its searches never end early.
const SEARCH_LIMIT: usize = 4_096;

pub(super) fn objects() -> [SystemObject; 2] {
    NAMES.map(|name| {
        let body = json!({"metadata": {"namespace": "kube-system", "name": name}});
        SystemObject::new(&config_map::ROW, body, Policy::Record)
    })
}

/// The stored record, or the deleted one that is about to return.
pub(crate) fn last_version<'a>(state: &'a State, key: &Key) -> Option<&'a Arc<Object>> {
    state.get(key).or_else(|| {
        let newest = state.entry(state.resource_revision(&key.resource));
        let changes = std::iter::successors(newest, |entry| state.entry(entry.previous));
        changes.take(SEARCH_LIMIT).find(|entry| entry.is_of(key))?.before.as_ref()
    })
}

/// The body that creates a deleted record again.
pub(super) fn restored(state: &State, key: &Key) -> Option<Value> {
    let last = last_version(state, key)?.decode().ok()?;
    Some(json!({"metadata": {"name": key.name, "annotations": last["metadata"]["annotations"]}, "data": last["data"]}))
}
