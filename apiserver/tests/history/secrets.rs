//! The history of Secrets starts with a user's permission.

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
