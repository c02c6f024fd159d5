//! Atomic apply through the whole pipeline.

use crate::common::{CONFIG_MAPS, Cluster, Reply};
use crate::custom::{nightly, render_farm};
use kubus_proto::atomic::{ATOMIC_APPLY_PATH, ATOMIC_OBJECTS_LIMIT};
use kubus_proto::request::Method;
use serde_json::{Value, json};

const RBAC: &str = "rbac.authorization.k8s.io";
const RENDER_FARMS: &str = "/apis/studio.example.com/v1/namespaces/default/renderfarms";

fn object(kind: &str, namespace: &str, name: &str, mut rest: Value) -> Value {
    rest["apiVersion"] = json!(if kind.contains("Role") { format!("{RBAC}/v1") } else { "v1".to_owned() });
    rest["kind"] = json!(kind);
    rest["metadata"] =
        if namespace.is_empty() { json!({"name": name}) } else { json!({"namespace": namespace, "name": name}) };
    rest
}

fn config_map(namespace: &str, name: &str, value: &str) -> Value {
    object("ConfigMap", namespace, name, json!({"data": {"k": value}}))
}

fn binding(kind: &str, role: &str, user: &str) -> Value {
    let rest = json!({"roleRef": {"apiGroup": RBAC, "kind": kind, "name": role},
        "subjects": [{"kind": "User", "apiGroup": RBAC, "name": user}]});
    object("RoleBinding", "default", &format!("{user}-{role}"), rest)
}

fn url(parameters: &str) -> String {
    format!("{ATOMIC_APPLY_PATH}?fieldManager=test{parameters}")
}

fn list(items: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

async fn apply(cluster: &Cluster, items: &[Value]) -> Reply {
    cluster.post(&url(""), list(items)).await
}

fn effects(response: &Value) -> Vec<&str> {
    response["results"].as_array().expect("results").iter().filter_map(|result| result["effect"].as_str()).collect()
}

#[tokio::test]
async fn a_namespace_commits_with_its_contents_in_one_transaction() {
    let cluster = Cluster::new().await;
    let service = |name| object("Service", "shop", name, json!({"spec": {"ports": [{"port": 80}]}}));
    let mut set =
        [config_map("shop", "a", "1"), service("x"), service("y"), object("Namespace", "", "shop", json!({}))];
    set[3]["metadata"]["labels"] = json!({"team": "a"});
    let before = cluster.api.current().revision();
    let response = apply(&cluster, &set).await.ok(200);
    assert_eq!(effects(&response), ["created"; 4]);
    let state = cluster.api.current();
    let request = state.entry(before + 1).expect("a change").request;
    assert_eq!((state.committed_changes(&request).expect("committed").len(), state.revision()), (4, before + 4));
    let stored = cluster.get("/api/v1/namespaces/shop/services/y").await.ok(200);
    assert_eq!(response["results"][2]["object"], stored);
    assert_ne!(response["results"][1]["object"]["spec"]["clusterIP"], stored["spec"]["clusterIP"]);

    assert_eq!(effects(&apply(&cluster, &set).await.ok(200)), ["unchanged"; 4]);
    set[0] = config_map("shop", "a", "2");
    assert_eq!(effects(&apply(&cluster, &set).await.ok(200)), ["configured", "unchanged", "unchanged", "unchanged"]);
    assert_eq!(cluster.api.current().revision(), before + 5);
}

#[tokio::test]
async fn one_refused_object_leaves_everything_unchanged() {
    let cluster = Cluster::new().await;
    apply(&cluster, &[binding("ClusterRole", "edit", "jane")]).await.ok(200);
    let before = cluster.api.current().revision();
    for (refused, code, cause) in [
        (config_map("default", "Not_A_Name", "1"), 422, "metadata.name"),
        (config_map("kube-system", "b", "1"), 403, "cannot patch resource \"configmaps\""),
        (binding("ClusterRole", "admin", "jane"), 403, "rolebindings"),
        (object("Widget", "default", "b", json!({})), 400, "no matches for kind \"Widget\""),
        (config_map("default", "", "1"), 400, "items[1].metadata.name is required"),
    ] {
        let request = cluster.ask(Method::Post, &url("")).user("jane", &[]);
        let message = request.body(&list(&[config_map("default", "a", "1"), refused])).send().await.fails(code);
        assert!(message.contains(cause), "{message}");
        assert_eq!(cluster.api.current().revision(), before, "{cause}");
    }
}

#[tokio::test]
async fn quota_is_counted_over_the_set() {
    let cluster = Cluster::new().await;
    let quota = object("ResourceQuota", "default", "q", json!({"spec": {"hard": {"configmaps": "2"}}}));
    let map = |name| config_map("default", name, "1");
    let message = apply(&cluster, &[map("a"), map("b"), map("c"), quota.clone()]).await.fails(403);
    assert!(message.starts_with("nothing was applied") && message.contains("exceeded quota"), "{message}");
    cluster.get(&format!("{CONFIG_MAPS}/a")).await.fails(404);
    let response = apply(&cluster, &[map("a"), map("b"), quota]).await.ok(200);
    assert_eq!(response["results"][2]["object"]["status"]["used"]["configmaps"], "2");

    let writes = json!({"writes": [{"method": "DELETE", "path": format!("{CONFIG_MAPS}/a")},
        {"method": "POST", "path": CONFIG_MAPS, "body": map("c")}]});
    assert_eq!(effects(&cluster.post(ATOMIC_APPLY_PATH, writes).await.ok(200)), ["deleted", "created"]);
}

#[tokio::test]
async fn a_set_that_did_not_commit_leaves_no_permission_or_schema_behind() {
    let cluster = Cluster::new().await;
    let set = [nightly(), render_farm()];
    assert_eq!(effects(&apply(&cluster, &set).await.ok(200)), ["created"; 2]);

    let mut stricter = render_farm();
    stricter["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["maxProperties"] = json!(0);
    let mut other = nightly();
    other["metadata"]["name"] = json!("other");
    let grant = binding("ClusterRole", "view", "jane");
    apply(&cluster, &[stricter, grant.clone(), other.clone()]).await.fails(422);
    cluster.post(&url("&dryRun=All"), list(&[grant, config_map("default", "a", "1")])).await.ok(200);

    // The real changes take the revisions that a naive fork would have used.
    let name = render_farm()["metadata"]["name"].as_str().expect("a name").to_owned();
    let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
    cluster.merge(&path, json!({"metadata": {"labels": {"a": "b"}}})).await.ok(200);
    cluster.post(RENDER_FARMS, other).await.ok(201);
    cluster.ask(Method::Get, CONFIG_MAPS).user("jane", &[]).send().await.fails(403);
}

#[tokio::test]
async fn watchers_see_the_last_state_of_each_object_and_every_deletion() {
    let cluster = Cluster::new().await;
    cluster.config_map("old", json!({})).await;
    let before = cluster.api.current().revision();
    let create = |name| json!({"method": "POST", "path": CONFIG_MAPS, "body": config_map("default", name, "1")});
    let delete = |name| json!({"method": "DELETE", "path": format!("{CONFIG_MAPS}/{name}")});
    let patch = json!({"method": "PATCH", "path": format!("{CONFIG_MAPS}/old"),
        "contentType": "application/merge-patch+json", "body": {"data": {"k": "2"}}});
    let writes = json!({"writes": [delete("old"), create("old"), create("brief"), patch, delete("brief")]});
    cluster.post(ATOMIC_APPLY_PATH, writes).await.ok(200);
    let state = cluster.api.current();
    let value = |revision| Some(state.entry(revision)?.after.as_ref()?.decode().ok()?["data"]["k"].clone());
    assert_eq!((before + 1..=state.revision()).map(value).collect::<Vec<_>>(), [None, Some(json!("2"))]);
}

#[tokio::test]
async fn a_dry_run_checks_the_contents_of_a_new_namespace() {
    let cluster = Cluster::new().await;
    let before = cluster.api.current().revision();
    let set = list(&[object("Namespace", "", "shop", json!({})), config_map("", "a", "1")]);
    let response = cluster.post(&url("&dryRun=All&namespace=shop"), set).await.ok(200);
    assert_eq!(effects(&response), ["created"; 2]);
    let metadata = &response["results"][1]["object"]["metadata"];
    assert_eq!((&metadata["namespace"], &metadata["resourceVersion"]), (&json!("shop"), &Value::Null));
    assert_eq!(cluster.api.current().revision(), before);
}

#[tokio::test]
async fn a_retry_gets_the_original_results_and_nobody_else_does() {
    let cluster = Cluster::new().await;
    let (id, set) = (uuid::Uuid::new_v4(), list(&[config_map("default", "a", "1"), config_map("default", "b", "1")]));
    let request = || cluster.ask(Method::Post, &url("")).id(id).body(&set);
    let first = request().send().await.ok(200);
    cluster.merge(&format!("{CONFIG_MAPS}/a"), json!({"data": {"k": "2"}})).await.ok(200);
    assert_eq!(request().send().await.ok(200), first);
    assert_eq!(cluster.get(&format!("{CONFIG_MAPS}/a")).await.ok(200)["data"]["k"], "2");
    request().user("jane", &[]).send().await.fails(403);
}

#[tokio::test]
async fn concurrent_sets_are_serializable() {
    let cluster = Cluster::new().await;
    let pair = |a, b| [config_map("default", "a", a), config_map("default", "b", b)];
    apply(&cluster, &pair("1", "0")).await.ok(200);
    // Each set changes only the object that the other one leaves as it is.
    let (ones, zeros) = (pair("1", "1"), pair("0", "0"));
    let (first, second) = tokio::join!(apply(&cluster, &ones), apply(&cluster, &zeros));
    first.ok(200);
    second.ok(200);
    let stored = cluster.get(CONFIG_MAPS).await.ok(200);
    assert_eq!(stored["items"][0]["data"], stored["items"][1]["data"]);
}

#[tokio::test]
async fn sets_past_the_limits_and_other_requests_are_refused() {
    let cluster = Cluster::new().await;
    let maps = |count, bytes| {
        (0..count).map(|i| config_map("default", &format!("m{i}"), &"x".repeat(bytes))).collect::<Vec<_>>()
    };
    assert!(apply(&cluster, &maps(ATOMIC_OBJECTS_LIMIT + 1, 1)).await.fails(413).contains("500 objects"));
    assert!(apply(&cluster, &maps(4, 900_000)).await.fails(413).contains("3145728 bytes"));
    apply(&cluster, &[]).await.fails(400);
    cluster.get(ATOMIC_APPLY_PATH).await.fails(405);
    cluster.config_map("kept", json!({})).await;
    let before = cluster.api.current().revision();
    for (write, code) in [
        (json!({"method": "GET", "path": format!("{CONFIG_MAPS}/kept")}), 400),
        (json!({"method": "DELETE", "path": CONFIG_MAPS}), 400),
        (json!({"method": "DELETE", "path": format!("{CONFIG_MAPS}/kept"), "query": "dryRun=All"}), 400),
        (json!({"method": "DELETE", "path": format!("{CONFIG_MAPS}/kept"), "body": {"dryRun": ["All"]}}), 400),
        (json!({"method": "POST", "path": CONFIG_MAPS, "body": {"metadata": {"generateName": "a"}}}), 400),
        (json!({"method": "POST", "path": "/api/v1/namespaces/default/serviceaccounts/default/token"}), 400),
        (json!({"method": "POST", "path": ATOMIC_APPLY_PATH}), 404),
        (json!({"method": "POST", "path": CONFIG_MAPS, "bdy": {}}), 400),
    ] {
        let reply = cluster.post(ATOMIC_APPLY_PATH, json!({"writes": [write]})).await;
        assert_eq!(reply.code, code, "{write}: {}", reply.body);
    }
    assert_eq!(cluster.api.current().revision(), before);
}
