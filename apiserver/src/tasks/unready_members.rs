//! The leader names the members that cannot serve in an annotation of the list of control planes, from which the controller
//! manager maintains the endpoints of the `kubernetes` Service.

use crate::pipeline::Api;
use kubus_liveness::Table;
use kubus_proto::join::{CONTROL_PLANES, UNREADY_ANNOTATION};
use kubus_proto::kinds::config_map;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_storage::raft::Replica;
use kubus_storage::state::Key;
use kubus_storage::store::Consensus;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// Namespace of the list of control planes.
const NAMESPACE: &str = "kube-system";

/// The value that the annotation of `list` should have.
fn annotation(table: &Table, list: &Value) -> Option<String> {
    let annotated = list["metadata"]["annotations"][UNREADY_ANNOTATION].as_str().unwrap_or_default();
    let is_unready = |key: &&String| match key.parse::<u64>() {
        // The entry with the next id.
        Err(_) => false,
        // It is joining or being repaired.
        Ok(id) if !table.members.contains(&id) => true,
        Ok(id) => match table.is_ready(id) {
            Some(is_ready) => !is_ready,
            None => annotated.split(',').any(|known| known == key.as_str()),
        },
    };
    let unready: Vec<&str> = list["data"].as_object()?.keys().filter(is_unready).map(String::as_str).collect();
    (!unready.is_empty()).then(|| unready.join(","))
}

/// Follows the liveness table until it is dropped, and publishes the unready members in `unready`.
pub(crate) async fn run(api: Api, replica: Arc<Replica>, unready: watch::Sender<BTreeSet<u64>>) {
    let key = Key::new(config_map::ROW.resource_key(), NAMESPACE, CONTROL_PLANES);
    let mut tables = replica.liveness().subscribe();
    // Every member is unready at its start, which is no news.
    _ = tables.wait_for(|table| table.is_ready(table.observer) == Some(true)).await;
    while tables.changed().await.is_ok() {
        let table = tables.borrow_and_update().clone();
        let now = table.unready();
        if *unready.borrow() != now {
            tracing::warn!(unready = ?now, "the set of members that cannot serve has changed");
            unready.send_replace(now);
        }
        if !replica.is_leader() {
            continue;
        }
        // A cluster on one machine has no list.
        let Some(list) = api.current().get(&key).and_then(|list| list.decode().ok()) else { continue };
        let wanted = annotation(&table, &list);
        if list["metadata"]["annotations"][UNREADY_ANNOTATION].as_str() != wanted.as_deref() {
            let patch = json!({"metadata": {"annotations": {UNREADY_ANNOTATION: wanted}}});
            let mut request =
                ApiRequest::new(Method::Patch, ResourcePath::of(&config_map::ROW, NAMESPACE, CONTROL_PLANES, ""));
            request.content_type = "application/merge-patch+json".to_owned();
            request.body = codec::encode(&patch).unwrap_or_default().into();
            let code = api.handle("admin", request).await.code;
            if code != 200 {
                tracing::warn!(code, "cannot record the members that cannot serve; retrying");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_liveness::Row;

    #[test]
    fn unknown_member_keeps_its_annotation_and_a_host_outside_raft_is_unready() {
        let data = json!({"1": "192.0.2.1", "2": "192.0.2.2", "4": "192.0.2.4", "next": "5"});
        for (is_second_ready, annotated, expected) in
            [(Some(true), "2", "4"), (Some(false), "", "2,4"), (None, "", "4"), (None, "2", "2,4")]
        {
            let rows = [(1, Some(true)), (2, is_second_ready)].into_iter();
            let rows = rows.filter_map(|(id, is_ready)| Some((id, Row { is_ready: is_ready?, ..Row::default() })));
            let table = Table { observer: 1, members: [1, 2].into(), voters: [1, 2].into(), rows: rows.collect() };
            let list = json!({"metadata": {"annotations": {UNREADY_ANNOTATION: annotated}}, "data": data});
            assert_eq!(annotation(&table, &list).as_deref(), Some(expected), "{is_second_ready:?}, {annotated}");
        }
    }
}
