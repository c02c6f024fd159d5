//! Objects that were stored with their empty values.

use crate::common::{Cluster, deployment};
use kubus_proto::kinds::deployment::ROW;
use kubus_storage::state::{Action, Draft, Key, Op, RequestId, Require, State, Transaction};
use kubus_storage::store::{Consensus, Local};
use serde_json::json;
use std::sync::Arc;

#[tokio::test]
async fn a_go_client_writes_back_without_changing_the_spec() {
    let store = Arc::new(Local::new(State::default()));
    let cluster = Cluster::over(store.clone());
    assert!(kubus_apiserver::bootstrap::ensure(&cluster.api, None).await);
    let collection = "/apis/apps/v1/namespaces/default/deployments";
    let mut from_go = cluster.post(collection, deployment("web")).await.ok(201);
    from_go["metadata"].as_object_mut().expect("metadata").remove("resourceVersion");

    let mut stored = from_go.clone();
    stored["spec"]["template"]["spec"]["hostNetwork"] = json!(false);
    stored["spec"]["template"]["spec"]["tolerations"] = json!([]);
    let action = Action::Put(Draft::encode(&ROW, &stored).expect("encodes"));
    let ops = vec![Op { key: Key::new(ROW.resource_key(), "default", "web"), require: Require::default(), action }];
    let id = RequestId { request: uuid::Uuid::from_u128(1), part: 0 };
    store.propose(vec![Transaction { id, ops }]).await.expect("stored");

    from_go["metadata"]["labels"] = json!({"seen": "yes"});
    let written = cluster.put(&format!("{collection}/web"), from_go).await.ok(200);
    assert_eq!(written["metadata"]["generation"], 1);
    assert_eq!(written["spec"], stored["spec"]);
}
