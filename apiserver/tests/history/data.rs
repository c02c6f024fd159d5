//! An undo deletes no data unasked, replaces recreated objects, and mends references to old uids.

use super::sets::effects;
use super::*;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

fn claim(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

fn owned(mut object: Value, owners: &[&Value]) -> Value {
    let reference = |owner: &&Value| {
        json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"]})
    };
    object["metadata"]["ownerReferences"] = owners.iter().map(reference).collect();
    object
}

fn stateful_set(policy: Value) -> Value {
    let template = deployment("db")["spec"].take();
    json!({"metadata": {"name": "db"}, "spec": {"replicas": 1, "selector": template["selector"],
        "template": template["template"], "volumeClaimTemplates": [claim("data")],
        "persistentVolumeClaimRetentionPolicy": policy}})
}

impl Cluster {
    async fn since_now(&self) -> String {
        format!("namespace=default&since={}", self.mark().await)
    }

    async fn by_controller(&self, method: Method, path: &str, body: Value) -> Value {
        let request = self.ask(method, path).identity("controllers-1");
        let request = if method == Method::Patch { request.content_type(MERGE) } else { request };
        let reply = request.body(&body).send().await;
        assert!(reply.code < 300, "{}", reply.body);
        reply.body
    }

    /// Deletes a claim as the garbage collector and the protection controller do.
    async fn collect_claim(&self, name: &str) {
        let path = format!("{CLAIMS}/{name}");
        self.by_controller(Method::Delete, &path, json!({})).await;
        if self.get(&path).await.code == 200 {
            self.by_controller(Method::Patch, &path, json!({"metadata": {"finalizers": null}})).await;
        }
    }

    /// Checks that the set is refused, and returns what its preview names.
    async fn losses(&self, query: &str) -> Value {
        let losses = self.undo_set(&format!("{query}&dryRun=All")).await.ok(200)["dataLoss"].take();
        for flag in ["", "&deleteData=no"] {
            let message = self.undo_set(&format!("{query}{flag}")).await.fails(409);
            assert!(message.contains(losses[0].as_str().expect("a loss")), "{message}");
        }
        losses
    }
}

#[tokio::test]
async fn keep_data_spares_a_claim_and_its_owner_and_undoes_the_rest() {
    let cluster = Cluster::new().await;
    let since = cluster.since_now().await;
    let owner = cluster.post(SETS, stateful_set(json!({}))).await.ok(201);
    cluster.post(CLAIMS, owned(claim("data"), &[&owner])).await.ok(201);
    cluster.config_map("c", json!({})).await;
    cluster.undo_set(&format!("{since}&keepData=true&deleteData=true")).await.fails(400);
    let undone = cluster.undo_set(&format!("{since}&keepData=true")).await.ok(200);
    let names: Vec<&Value> = undone["items"].as_array().expect("changes").iter().map(|item| &item["name"]).collect();
    assert_eq!(names, ["c"]);
    assert!(undone["kept"].as_array().is_some_and(|kept| !kept.is_empty()), "{undone}");
}

#[tokio::test]
async fn keep_data_leaves_a_grown_claim_and_a_newly_immutable_config_map_is_replaced() {
    let cluster = Cluster::new().await;
    let class = json!({"metadata": {"name": "s"}, "provisioner": "example.com/disk", "allowVolumeExpansion": true});
    cluster.post("/apis/storage.k8s.io/v1/storageclasses", class).await.ok(201);
    let mut small = claim("data");
    small["spec"]["storageClassName"] = json!("s");
    cluster.post(CLAIMS, small).await.ok(201);
    let claim = format!("{CLAIMS}/data");
    let bound = json!({"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
    cluster.by_controller(Method::Patch, &format!("{claim}/status"), bound).await;
    let map = format!("{CONFIG_MAPS}/c");
    cluster.post(CONFIG_MAPS, json!({"metadata": {"name": "c"}, "data": {"k": "old"}})).await.ok(201);

    let since = cluster.since_now().await;
    cluster.merge(&claim, json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}})).await.ok(200);
    cluster.merge(&map, json!({"immutable": true, "data": {"k": "new"}})).await.ok(200);
    cluster.undo_set(&since).await.fails(422);
    cluster.undo_set(&format!("{since}&keepData=true")).await.ok(200);
    assert_eq!(cluster.get(&claim).await.ok(200)["spec"]["resources"]["requests"]["storage"], "2Gi");
    let restored = cluster.get(&map).await.ok(200);
    assert_eq!((&restored["data"]["k"], &restored["immutable"]), (&json!("old"), &Value::Null));
}

#[tokio::test]
async fn set_deletes_a_claim_only_with_the_flag() {
    let cluster = Cluster::new().await;
    let since = cluster.since_now().await;
    cluster.post(CLAIMS, claim("data")).await.ok(201);
    cluster.config_map("c", json!({})).await;
    assert_eq!(cluster.losses(&since).await, json!([r#"persistentvolumeclaims "data" in default"#]));
    assert!(cluster.get(&format!("{CLAIMS}/data")).await.ok(200)["metadata"]["deletionTimestamp"].is_null());
    let done = cluster.undo_set(&format!("{since}&deleteData=true")).await.ok(200);
    assert_eq!(effects(&done), ["delete c", "delete data"]);
}

#[tokio::test]
async fn claims_that_go_with_an_owner_or_a_namespace_are_named() {
    let cluster = Cluster::new().await;
    let rules = json!([{"apiGroups": [""], "resources": ["namespaces", "configmaps"], "verbs": ["get", "delete"]}]);
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    cluster.post(&format!("{rbac}/clusterroles"), json!({"metadata": {"name": "maps"}, "rules": rules})).await.ok(201);
    let binding = json!({"metadata": {"name": "maps"}, "subjects": [{"kind": "User", "name": "jane"}],
        "roleRef": {"kind": "ClusterRole", "name": "maps"}});
    cluster.post(&format!("{rbac}/clusterrolebindings"), binding).await.ok(201);
    let staying = cluster.config_map("staying", json!({})).await;
    let since = cluster.since_now().await;
    let top = cluster.config_map("top", json!({})).await;
    let middle =
        cluster.by_controller(Method::Post, CONFIG_MAPS, owned(json!({"metadata": {"name": "m"}}), &[&top])).await;
    cluster.by_controller(Method::Post, CLAIMS, owned(claim("lost"), &[&middle])).await;
    cluster.by_controller(Method::Post, CLAIMS, owned(claim("shared"), &[&top, &staying])).await;
    let expected = r#"persistentvolumeclaims "lost" in default (deleted with configmaps "top")"#;
    assert_eq!(cluster.losses(&since).await, json!([expected]));
    let request = cluster.ask(Method::Post, &format!("/kubus/v1/undo/set?{since}"));
    let message = request.user("jane", &[]).send().await.fails(409);
    assert!(message.contains("cannot get (1)") && !message.contains("\"lost\""), "{message}");

    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
    let commit = cluster.release("team", vec![namespace]).await;
    cluster.by_controller(Method::Post, &CLAIMS.replace("default", "team"), claim("data")).await;
    let expected = r#"persistentvolumeclaims "data" in team (deleted with namespaces "team")"#;
    assert_eq!(cluster.losses(&format!("commit={commit}&force=true")).await, json!([expected]));
}

#[tokio::test]
async fn policies_and_scaling_that_delete_data_need_the_flag() {
    let cluster = Cluster::new().await;
    let set_path = format!("{SETS}/db");
    let set = "namespace=default&group=apps&resource=statefulsets&name=db";
    cluster.post(SETS, stateful_set(json!({"whenScaled": "Delete"}))).await.ok(201);
    let since = cluster.since_now().await;
    cluster.merge(&set_path, json!({"spec": {"replicas": 2}})).await.ok(200);
    for name in ["data-db-0", "data-db-1", "data-db-other-1"] {
        cluster.by_controller(Method::Post, CLAIMS, claim(name)).await;
    }
    let expected = r#"persistentvolumeclaims "data-db-1" in default (statefulsets.apps "db" is scaled down)"#;
    assert_eq!(cluster.losses(&since).await, json!([expected]));
    assert!(cluster.undo(set).await.fails(409).contains(expected));
    let retain = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}});
    cluster.merge(&set_path, retain).await.ok(200);
    assert!(cluster.undo(set).await.fails(409).contains("data-db-0"));

    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/tmp/v"},
        "persistentVolumeReclaimPolicy": "Delete"});
    cluster.post(VOLUMES, json!({"metadata": {"name": "v"}, "spec": spec})).await.ok(201);
    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    cluster.merge(&format!("{VOLUMES}/v"), retain).await.ok(200);
    let volume = "resource=persistentvolumes&name=v";
    assert!(cluster.undo(volume).await.fails(409).contains("no longer retains it"));
    assert!(cluster.undo(&format!("{volume}&dryRun=All")).await.warnings.concat().contains("deletes the data of"));
    cluster.undo(&format!("{volume}&deleteData=true")).await.ok(200);
    assert_eq!(cluster.undo(volume).await.ok(200)["spec"]["persistentVolumeReclaimPolicy"], "Retain");
}

#[tokio::test]
async fn recreated_objects_are_replaced_once_and_only_if_they_must_be() {
    let cluster = Cluster::new().await;
    let create = async |migration: &str| {
        for (name, image) in [("migrate", migration), ("same", "hook:1")] {
            cluster.delete(&format!("{JOBS}/{name}"), json!({"propagationPolicy": "Background"})).await;
            let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": image}]});
            cluster.post(JOBS, json!({"metadata": {"name": name}, "spec": {"template": {"spec": pod}}})).await.ok(201);
        }
    };
    create("app:1").await;
    let since = cluster.since_now().await;
    create("app:2").await;
    let id = uuid::Uuid::from_u128(9);
    for flag in ["&dryRun=All", "", ""] {
        let undone = cluster.ask(Method::Post, &format!("/kubus/v1/undo/set?{since}{flag}")).id(id).send().await;
        assert_eq!(effects(&undone.ok(200)), ["delete migrate", "create migrate"]);
    }
    let job = cluster.get(&format!("{JOBS}/migrate")).await.ok(200);
    assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["image"], "app:1");
    assert!(effects(&cluster.undo_set(&since).await.ok(200)).is_empty());

    create("app:3").await;
    cluster.merge(&format!("{JOBS}/migrate"), json!({"metadata": {"finalizers": ["a.example/b"]}})).await.ok(200);
    assert!(cluster.undo_set(&since).await.fails(409).contains("its deletion takes time"));
}

#[tokio::test]
async fn dependents_come_back_with_the_new_uid_of_their_owner() {
    let cluster = Cluster::new().await;
    cluster.post(ACCOUNTS, json!({"metadata": {"name": "robot"}})).await.ok(201);
    let secret = json!({"type": "kubernetes.io/service-account-token",
        "metadata": {"name": "ci", "annotations": {"kubernetes.io/service-account.name": "robot"}}});
    let old_secret = cluster.post(SECRETS, secret).await.ok(201);
    let set = cluster.post(SETS, stateful_set(json!({"whenDeleted": "Delete"}))).await.ok(201);
    let mut data = owned(claim("data-db-0"), &[&set]);
    data["metadata"]["ownerReferences"][0]["controller"] = true.into();
    cluster.by_controller(Method::Post, CLAIMS, data).await;
    let since = cluster.since_now().await;
    cluster.delete(&format!("{ACCOUNTS}/robot"), Value::Null).await.ok(200);
    cluster.delete(&format!("{SETS}/db"), Value::Null).await.ok(200);
    cluster.by_controller(Method::Delete, &format!("{SECRETS}/ci"), json!({})).await;
    cluster.collect_claim("data-db-0").await;

    let undone = cluster.undo_set(&since).await;
    assert!(undone.warnings.concat().contains("has a new token"), "{:?}", undone.warnings);
    assert_eq!(effects(&undone.ok(200)), ["create robot", "create db", "create data-db-0", "create ci"]);
    let get = async |collection: &str, name: &str| cluster.get(&format!("{collection}/{name}")).await.ok(200);
    let secret = get(SECRETS, "ci").await;
    assert_eq!(secret["metadata"]["annotations"][ACCOUNT_UID], get(ACCOUNTS, "robot").await["metadata"]["uid"]);
    assert!(secret["data"]["token"].is_string() && secret["data"]["token"] != old_secret["data"]["token"]);
    let owner = get(CLAIMS, "data-db-0").await["metadata"]["ownerReferences"][0].take();
    assert_eq!(owner["uid"], get(SETS, "db").await["metadata"]["uid"]);
    assert!(effects(&cluster.undo_set(&since).await.ok(200)).is_empty());
}

#[tokio::test]
async fn placed_stateful_set_stands_for_its_claims_in_the_members() {
    let cluster = Cluster::new().await;
    let path = format!("{SETS}/db");
    let mut set = stateful_set(json!({"whenDeleted": "Delete", "whenScaled": "Delete"}));
    set["metadata"]["annotations"] = json!({"federation.kubus.io/placement": "db"});
    let before_creation = cluster.since_now().await;
    cluster.post(SETS, set).await.ok(201);
    let claims = r#"the members' claims of statefulsets.apps "db" in default"#;
    assert_eq!(cluster.losses(&before_creation).await, json!([claims]));
    cluster.undo_set(&format!("{before_creation}&keepData=true")).await.ok(200);
    cluster.get(&path).await.ok(200);

    let before_scaling = cluster.since_now().await;
    cluster.merge(&path, json!({"spec": {"replicas": 3}})).await.ok(200);
    let scaled_down = format!(r#"{claims} (statefulsets.apps "db" is scaled down)"#);
    assert_eq!(cluster.losses(&before_scaling).await, json!([scaled_down]));

    let before_retaining = cluster.since_now().await;
    let policy = json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
    cluster.merge(&path, json!({"spec": {"persistentVolumeClaimRetentionPolicy": policy}})).await.ok(200);
    assert_eq!(cluster.losses(&before_retaining).await, json!([format!("{claims} (its policy no longer retains it)")]));
    assert_eq!(effects(&cluster.undo_set(&before_creation).await.ok(200)), ["delete db"]);
}

#[tokio::test]
async fn policy_of_a_placed_stateful_set_decides_whether_scaling_deletes_claims() {
    let cluster = Cluster::new().await;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let crd = json!({"metadata": {"name": "placementpolicies.federation.kubus.io"}, "spec": {
        "group": "federation.kubus.io", "scope": "Namespaced", "names": {"kind": "PlacementPolicy", "plural": "placementpolicies"},
        "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema}]}});
    cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await.ok(201);
    let patch =
        json!([{"op": "add", "path": "/spec/persistentVolumeClaimRetentionPolicy/whenScaled", "value": "Delete"}]);
    for (name, spec, when_scaled, expected) in [
        ("overridden", json!({"overrides": [{"patch": patch}]}), "Retain", 409),
        ("divided", json!({"replicas": "ByWeight"}), "Delete", 200),
    ] {
        let policy = json!({"apiVersion": "federation.kubus.io/v1alpha1", "kind": "PlacementPolicy",
            "metadata": {"name": name}, "spec": spec});
        cluster.post("/apis/federation.kubus.io/v1alpha1/namespaces/default/placementpolicies", policy).await.ok(201);
        let mut set = stateful_set(json!({"whenScaled": when_scaled}));
        set["metadata"] = json!({"name": name, "annotations": {"federation.kubus.io/placement": name}});
        cluster.post(SETS, set).await.ok(201);
        let since = cluster.since_now().await;
        cluster.merge(&format!("{SETS}/{name}"), json!({"spec": {"replicas": 3}})).await.ok(200);
        assert_eq!(cluster.undo_set(&since).await.code, expected, "{name}");
    }
}
