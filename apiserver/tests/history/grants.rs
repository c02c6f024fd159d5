//! History starts with a user's permission.

use super::*;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SECRET: &str = "namespace=default&resource=secrets&name=s";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

impl Cluster {
    async fn set_secret(&self, value: &str) -> Value {
        self.merge(&format!("{SECRETS}/s"), json!({"data": {"k": value}})).await.ok(200)
    }
}

#[tokio::test]
async fn values_that_were_gone_before_the_grant_stay_hidden() {
    for cluster in [Cluster::new().await, Cluster::forgetful(Retention::default()).await] {
        // Of these, one gets a new binding, one is added to an old binding, and one's old role is extended.
        cluster.grant("default", "old", "secrets", &["*"]).await;
        cluster.grant("default", "promoted", "configmaps", &["*"]).await;
        let first = cluster.post(SECRETS, json!({"metadata": {"name": "s"}, "data": {"k": "MQ=="}})).await.ok(201);
        cluster.post(SECRETS, json!({"metadata": {"name": "gone"}})).await.ok(201);
        cluster.delete(&format!("{SECRETS}/gone"), Value::Null).await.ok(200);
        let second = cluster.set_secret("Mg==").await;
        cluster.grant("default", "new", "secrets", &["*"]).await;
        let subjects = json!({"subjects": [{"kind": "User", "name": "old"}, {"kind": "User", "name": "added"}]});
        cluster.merge(&format!("{RBAC}/namespaces/default/rolebindings/old"), subjects).await.ok(200);
        let rules = json!({"rules": [{"apiGroups": [""], "resources": ["*"], "verbs": ["*"]}]});
        cluster.merge(&format!("{RBAC}/namespaces/default/roles/promoted"), rules).await.ok(200);

        let then = version(&first);
        for user in ["new", "added", "promoted"] {
            for (route, query) in [
                (HISTORY_OBJECT_PATH, format!("{SECRET}&at={then}")),
                (HISTORY_OBJECT_PATH, format!("namespace=default&resource=secrets&at={then}")),
                (UNDO_PATH, SECRET.to_owned()),
                (UNDO_PATH, format!("{SECRET}&to={then}")),
                (UNDO_PATH, "namespace=default&resource=secrets&name=gone".to_owned()),
            ] {
                assert!(cluster.by(user, route, &query).await.fails(403).contains("had access"), "{user} {query}");
            }
            assert!(lines(&cluster.by(user, HISTORY_PATH, SECRET).await.ok(200)).is_empty(), "{user}");
            for query in ["resourceVersionMatch=Exact", "watch=true"] {
                cluster.by(user, SECRETS, &format!("{query}&resourceVersion={then}")).await.fails(410);
            }
        }
        let set = format!("/kubus/v1/undo/set?namespace=default&since={}", version(&second));
        cluster.ask(Method::Post, &set).user("promoted", &[]).send().await.fails(403);
        assert_eq!(cluster.by("old", HISTORY_OBJECT_PATH, &format!("{SECRET}&at={then}")).await.ok(200), first);

        cluster.set_secret("Mw==").await;
        let at_second = format!("{SECRET}&at={}", version(&second));
        assert_eq!(cluster.by("new", HISTORY_OBJECT_PATH, &at_second).await.ok(200), second);
        assert_eq!(cluster.by("new", UNDO_PATH, SECRET).await.ok(200)["data"], second["data"]);

        let binding = json!({"metadata": {"name": "root"}, "subjects": [{"kind": "User", "name": "root"}],
            "roleRef": {"kind": "ClusterRole", "name": "root"}});
        let rules = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]);
        let role = json!({"metadata": {"name": "root"}, "rules": rules});
        cluster.post(&format!("{RBAC}/clusterroles"), role).await.ok(201);
        cluster.post(&format!("{RBAC}/clusterrolebindings"), binding).await.ok(201);
        assert_eq!(cluster.by("root", HISTORY_OBJECT_PATH, &format!("{SECRET}&at={then}")).await.ok(200), first);
    }
}

#[tokio::test]
async fn history_of_a_group_member_starts_with_their_own_change() {
    let cluster = Cluster::new().await;
    cluster.grant("default", "team", "secrets", &["*"]).await;
    let groups = json!([{"kind": "Group", "name": "team"}, {"kind": "Group", "name": "kubus:kubeconfig:1"}]);
    cluster.merge(&format!("{RBAC}/namespaces/default/rolebindings/team"), json!({"subjects": groups})).await.ok(200);
    let first = cluster.post(SECRETS, json!({"metadata": {"name": "s"}, "data": {"k": "MQ=="}})).await.ok(201);
    let second = cluster.set_secret("Mg==").await;
    let path = format!("{SECRETS}/s");
    let patch = cluster.ask(Method::Patch, &path).content_type(MERGE).user("jane", &["team"]);
    patch.body(&json!({"data": {"k": "Mw=="}})).send().await.ok(200);

    let at_first = format!("{HISTORY_OBJECT_PATH}?{SECRET}&at={}", version(&first));
    cluster.ask(Method::Get, &at_first).user("jane", &["team"]).send().await.fails(403);
    cluster.ask(Method::Get, &at_first).user("joe", &["kubus:kubeconfig:1"]).send().await.ok(200);
    let undo = format!("{UNDO_PATH}?{SECRET}");
    cluster.ask(Method::Post, &undo).user("joe", &["team"]).send().await.fails(403);
    assert_eq!(cluster.ask(Method::Post, &undo).user("jane", &["team"]).send().await.ok(200)["data"], second["data"]);
}

#[tokio::test]
async fn deleted_objects_of_every_kind_stay_hidden_from_a_later_user() {
    let cluster = Cluster::new().await;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({"metadata": {"name": "cups.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "cups", "kind": "Cup"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
    cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await.ok(201);
    let rules = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch", "create"]}]);
    cluster.post(&format!("{RBAC}/clusterroles"), json!({"metadata": {"name": "r"}, "rules": rules})).await.ok(201);

    for (collection, address, api_version, kind) in [
        (CONFIG_MAPS, "resource=configmaps", "v1", "ConfigMap"),
        ("/apis/example.com/v1/namespaces/default/cups", "group=example.com&resource=cups", "example.com/v1", "Cup"),
    ] {
        let object = |name: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}});
        let kept = cluster.post(collection, object("kept")).await.ok(201);
        let gone = cluster.post(collection, object("gone")).await.ok(201);
        cluster.delete(&format!("{collection}/gone"), Value::Null).await.ok(200);
        let user = &kind.to_lowercase();
        let binding = json!({"metadata": {"name": user}, "subjects": [{"kind": "User", "name": user}],
            "roleRef": {"kind": "ClusterRole", "name": "r"}});
        cluster.post(&format!("{RBAC}/clusterrolebindings"), binding).await.ok(201);

        let address = format!("namespace=default&{address}");
        let then = version(&gone);
        for (route, query) in [
            (HISTORY_OBJECT_PATH, format!("{address}&name=gone&at={then}")),
            (HISTORY_OBJECT_PATH, format!("{address}&at={then}")),
            (UNDO_PATH, format!("{address}&name=gone&dryRun=All")),
        ] {
            assert!(cluster.by(user, route, &query).await.fails(403).contains("had access"), "{query}");
        }
        for query in ["resourceVersionMatch=Exact", "watch=true"] {
            cluster.by(user, collection, &format!("{query}&resourceVersion={then}")).await.fails(410);
        }
        let page = cluster.by(user, HISTORY_PATH, &address).await.ok(200);
        assert!(lines(&page).is_empty());
        assert_eq!(page["retainedSince"], cluster.history(&address).await["items"][0]["time"]);

        // What has not changed since is no secret.
        let watch = format!("watch=true&fieldSelector=metadata.name%3Dkept&resourceVersion={}", version(&kept));
        cluster.by(user, collection, &watch).await.ok(200);
        let unchanged = format!("{address}&name=kept&at={then}");
        assert_eq!(cluster.by(user, HISTORY_OBJECT_PATH, &unchanged).await.ok(200), kept);
    }
}

#[tokio::test]
async fn first_change_in_a_namespace_starts_a_group_members_history_only_there() {
    let cluster = Cluster::new().await;
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps", "secrets"], "verbs": ["*"]}]);
    cluster.post(&format!("{RBAC}/clusterroles"), json!({"metadata": {"name": "r"}, "rules": rules})).await.ok(201);
    let binding = json!({"metadata": {"name": "r"}, "subjects": [{"kind": "Group", "name": "team"}],
        "roleRef": {"kind": "ClusterRole", "name": "r"}});
    cluster.post(&format!("{RBAC}/clusterrolebindings"), binding).await.ok(201);
    let first = cluster.config_map("c", json!({})).await;
    cluster.post(SECRETS, json!({"metadata": {"name": "s"}})).await.ok(201);
    cluster.set("second").await;
    let own = cluster.ask(Method::Post, CONFIG_MAPS).user("jane", &["team"]);
    let own = own.body(&json!({"metadata": {"name": "own"}})).send().await.ok(201);
    cluster.set("third").await;
    cluster.set_secret("MQ==").await;

    for (address, at, code) in [
        (MAP, version(&own), 200),
        (MAP, version(&first), 403),
        (SECRET, version(&own), 403),
        ("resource=configmaps", version(&own), 403),
    ] {
        let request = cluster.ask(Method::Get, &format!("{HISTORY_OBJECT_PATH}?{address}&at={at}"));
        assert_eq!(request.user("jane", &["team"]).send().await.code, code, "{address} at {at}");
    }
}
