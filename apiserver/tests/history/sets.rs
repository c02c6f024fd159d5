//! Change sets, field managers after an undo, and earlier lists.

use super::*;
use kubus_proto::atomic::{ATOMIC_APPLY_PATH, ATOMIC_OBJECTS_LIMIT};

const SET: &str = "/kubus/v1/undo/set";
const APPLY: &str = "application/apply-patch+yaml";

fn map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"k": value}})
}

/// Each change of a set as `operation name`.
pub(super) fn effects(response: &Value) -> Vec<String> {
    lines(response).iter().map(|line| line.split(' ').skip(1).take(2).collect::<Vec<_>>().join(" ")).collect()
}

/// Each ConfigMap of a list as `name=value`.
fn values(list: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let pair = |map: &Value| format!("{}={}", text(&map["metadata"]["name"]), text(&map["data"]["k"]));
    list["items"].as_array().expect("items").iter().map(pair).collect::<Vec<_>>().join(" ")
}

impl Cluster {
    pub(super) async fn undo_set(&self, query: &str) -> Reply {
        self.post(&format!("{SET}?{query}"), Value::Null).await
    }

    /// Applies `items` atomically, and returns the resourceVersion of the first.
    pub(super) async fn release(&self, namespace: &str, items: Vec<Value>) -> String {
        // Without the change log, only the time tells two commits apart.
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        let path = format!("{ATOMIC_APPLY_PATH}?fieldManager=ci&namespace={namespace}");
        let response = self.post(&path, json!({"kind": "List", "items": items})).await.ok(200);
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        version(&response["results"][0]["object"]).to_owned()
    }

    async fn maps(&self) -> String {
        values(&self.get(CONFIG_MAPS).await.ok(200))
    }

    /// A resourceVersion that is after every change so far.
    pub(super) async fn mark(&self) -> String {
        let marker = json!({"metadata": {"generateName": "mark-"}});
        version(&self.post("/api/v1/namespaces", marker).await.ok(201)).to_owned()
    }
}

#[tokio::test]
async fn undo_returns_fields_to_their_earlier_managers() {
    let (cluster, path) = (Cluster::new().await, format!("{CONFIG_MAPS}/c"));
    let apply = async |value: &str| {
        let mut object = map("c", value);
        object["metadata"]["annotations"] = json!({"meta.helm.sh/release-name": "shop"});
        let request = cluster.ask(Method::Patch, &format!("{path}?fieldManager=helm"));
        request.content_type(APPLY).body(&object).send().await
    };
    let owners = |object: &Value| {
        let entries = object["metadata"]["managedFields"].as_array().expect("managedFields").iter();
        entries.map(|entry| ["manager", "operation", "fieldsV1"].map(|key| entry[key].clone())).collect::<Vec<_>>()
    };
    let first = apply("1").await.ok(201);
    for query in [MAP.to_owned(), format!("{MAP}&to={}&fieldManager=dashboard", version(&first))] {
        cluster.set("mistake").await;
        apply("2").await.fails(409);
        let undone = cluster.undo(&query).await;
        assert!(undone.warnings.concat().starts_with(r#"Helm release "shop" manages"#), "{:?}", undone.warnings);
        assert_eq!(owners(&undone.ok(200)), owners(&first));
    }
    cluster.delete(&path, Value::Null).await.ok(200);
    assert_eq!(owners(&cluster.undo(MAP).await.ok(201)), owners(&first));
    apply("2").await.ok(200);
}

#[tokio::test]
async fn commit_is_previewed_and_undone_as_a_whole() {
    for cluster in [Cluster::new().await, Cluster::forgetful(Retention::default()).await] {
        let first = cluster.release("default", vec![map("a", "1"), map("c", "1")]).await;
        let second = cluster.release("default", vec![map("a", "2"), map("b", "2"), map("c", "2")]).await;
        cluster.release("default", vec![map("other", "1")]).await;
        assert!(cluster.undo_set(&format!("commit={first}")).await.fails(409).contains("after the commit"));
        let preview = cluster.undo_set(&format!("commit={second}&dryRun=All")).await.ok(200);
        assert_eq!(effects(&preview), ["delete b", "update a", "update c"]);
        assert_eq!(preview["items"][1]["diff"], json!([{"path": "data.k", "before": "2", "after": "1"}]));
        assert_eq!(cluster.maps().await, "a=2 b=2 c=2 other=1");
        let seen = preview["resourceVersion"].as_str().expect("a resourceVersion");
        cluster.undo_set(&format!("commit={second}&unchangedSince={seen}")).await.ok(200);
        assert_eq!(cluster.maps().await, "a=1 c=1 other=1");
        // The second commit and its undo cancel out, but this change does not.
        cluster.undo_set(&format!("commit={first}&dryRun=All")).await.ok(200);
        cluster.set("later").await;
        cluster.undo_set(&format!("commit={first}")).await.fails(409);
        cluster.undo_set(&format!("commit={first}&force=true")).await.ok(200);
        assert_eq!(cluster.maps().await, "other=1");
    }
}

#[tokio::test]
async fn undo_of_a_commit_keeps_a_namespace_that_has_other_objects() {
    let cluster = Cluster::new().await;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
    let commit = format!("commit={}", cluster.release("team", vec![namespace, map("a", "1")]).await);
    cluster.release("team", vec![map("b", "1")]).await;
    assert!(cluster.undo_set(&commit).await.fails(409).contains("objects that were added"));
    cluster.delete("/api/v1/namespaces/team/configmaps/b", Value::Null).await.ok(200);
    assert_eq!(effects(&cluster.undo_set(&commit).await.ok(200)), ["delete a", "delete team"]);
}

#[tokio::test]
async fn namespace_goes_back_in_time_once_and_keeps_controllers_changes() {
    let cluster = Cluster::new().await;
    cluster.release("default", vec![map("c", "1"), map("gone", "1")]).await;
    let since = format!("namespace=default&since={}", cluster.mark().await);
    cluster.set("2").await;
    let patch = cluster.ask(Method::Patch, &format!("{CONFIG_MAPS}/c")).identity("controllers-1").content_type(MERGE);
    patch.body(&json!({"data": {"own": "x"}})).send().await.ok(200);
    cluster.delete(&format!("{CONFIG_MAPS}/gone"), Value::Null).await.ok(200);
    cluster.post(CONFIG_MAPS, map("new", "1")).await.ok(201);
    let preview = cluster.undo_set(&format!("{since}&dryRun=All")).await.ok(200);
    cluster.set("3").await;
    let confirmed = format!("{since}&unchangedSince={}", preview["resourceVersion"].as_str().expect("a version"));
    assert!(cluster.undo_set(&confirmed).await.fails(409).contains("preview the undo again"));
    let count = async |query: &str| lines(&cluster.history(&format!("{MAP}{query}")).await).len();
    assert_eq!((count("").await, count("&controllers=false").await), (4, 3));

    let id = uuid::Uuid::from_u128(7);
    for _retry in 0..2 {
        let undone = cluster.ask(Method::Post, &format!("{SET}?{since}")).id(id).send().await.ok(200);
        assert_eq!(effects(&undone), ["delete new", "update c", "create gone"]);
    }
    assert_eq!(cluster.maps().await, "c=1 gone=1");
    assert_eq!(cluster.get(&format!("{CONFIG_MAPS}/c")).await.ok(200)["data"]["own"], "x");
    assert!(effects(&cluster.undo_set(&since).await.ok(200)).is_empty());
}

#[tokio::test]
async fn set_is_refused_as_a_whole() {
    let cluster = Cluster::new().await;
    cluster.grant("default", "viewer", "namespaces", &["get"]).await;
    cluster.grant("default", "editor", "*", &["get", "update"]).await;
    cluster.release("default", vec![map("a", "1"), map("gone", "1")]).await;
    let since = format!("namespace=default&since={}", cluster.mark().await);
    let commit = format!("commit={}", cluster.release("default", vec![map("a", "2")]).await);
    cluster.delete(&format!("{CONFIG_MAPS}/gone"), Value::Null).await.ok(200);
    for (user, query, code, text) in [
        ("stranger", &since, 403, "cannot get resource \"namespaces\""),
        ("stranger", &commit, 404, "no change has"),
        ("viewer", &since, 403, "cannot get all of the configmaps"),
        ("editor", &since, 403, "cannot create"),
    ] {
        let reply = cluster.ask(Method::Post, &format!("{SET}?{query}")).user(user, &[]).send().await;
        let message = reply.fails(code);
        assert!(message.contains(text), "{user}: {message}");
    }
    assert_eq!(cluster.maps().await, "a=2");
    for query in ["", "commit=x", "commit=1&namespace=default", "namespace=default", "commit=1&name=a"] {
        cluster.undo_set(query).await.fails(400);
    }
    cluster.undo_set("namespace=default&since=999999").await.fails(400);
    cluster.undo_set("namespace=typo&since=1").await.fails(404);
    cluster.release("default", (0..ATOMIC_OBJECTS_LIMIT).map(|n| map(&format!("m{n}"), "1")).collect()).await;
    assert!(cluster.undo_set(&since).await.fails(413).contains("limited to 500 objects"));
}

#[tokio::test]
async fn deleted_namespace_comes_back_with_its_objects_unless_its_name_is_reused() {
    let (cluster, team) = (Cluster::new().await, "/api/v1/namespaces/team");
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
    let mut owned = map("owned", "1");
    owned["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "1", "controller": true}]);
    cluster.release("team", vec![namespace.clone(), map("a", "1"), map("earlier", "1"), owned]).await;
    cluster.delete(&format!("{team}/configmaps/earlier"), Value::Null).await.ok(200);
    let (deleted, since) = ("namespace=team&deleted=true", format!("namespace=team&since={}", cluster.mark().await));
    let delete = async || {
        let mut terminating = cluster.delete(team, Value::Null).await.ok(200);
        assert!(cluster.undo_set(deleted).await.fails(409).contains("being deleted"));
        cluster.ask(Method::Delete, &format!("{team}/configmaps")).identity("controllers-1").send().await.ok(200);
        terminating["spec"] = json!({});
        cluster.put(&format!("{team}/finalize"), terminating.clone()).await.ok(200);
        version(&terminating).to_owned()
    };
    let commit = delete().await;
    for query in [deleted, &since, &format!("commit={commit}&force=true")] {
        let preview = cluster.undo_set(&format!("{query}&dryRun=All")).await.ok(200);
        assert_eq!(effects(&preview), ["create team", "create a"], "{query}");
    }
    cluster.post("/api/v1/namespaces", namespace).await.ok(201);
    for query in [deleted, &since] {
        assert!(cluster.undo_set(query).await.fails(409).contains("another namespace"));
    }
    delete().await;
    cluster.undo_set(&since).await.ok(200);
    assert_eq!(values(&cluster.get(&format!("{team}/configmaps")).await.ok(200)), "a=1");
}

#[tokio::test]
async fn list_shows_the_objects_of_an_earlier_moment() {
    for cluster in [Cluster::new().await, Cluster::forgetful(Retention::default()).await] {
        cluster.release("default", vec![map("c", "1"), map("gone", "1"), map("same", "1")]).await;
        let then = cluster.mark().await;
        cluster.set("2").await;
        cluster.delete(&format!("{CONFIG_MAPS}/gone"), Value::Null).await.ok(200);
        cluster.release("default", vec![map("new", "1")]).await;
        for (query, expected) in [
            ("resource=configmaps", "c=1 gone=1 same=1"),
            ("resource=configmaps&namespace=default&fieldSelector=metadata.name%3Dgone", "gone=1"),
            ("resource=configmaps&labelSelector=a%3Db", ""),
            ("resource=configmaps&namespace=other", ""),
        ] {
            assert_eq!(values(&cluster.at(query, &then).await.ok(200)), expected, "{query}");
        }
        cluster.at("resource=configmaps", "2001-01-01T00:00:00Z").await.fails(410);
        cluster.at("resource=configmaps&limit=1", &then).await.fails(400);
        cluster.grant("default", "jane", "configmaps", &["get"]).await;
        cluster
            .by("jane", HISTORY_OBJECT_PATH, &format!("namespace=default&resource=configmaps&at={then}"))
            .await
            .fails(403);
    }
}
