//! The volume of a claim whose deletion is undone. The tests play the controllers and the node.

use super::*;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims/data";
const UNDO: &str = "namespace=default&resource=persistentvolumeclaims&name=data";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const VOLUME: &str = "/api/v1/persistentvolumes/pvc-1";

impl Cluster {
    /// A claim that says that it is bound to `pvc-1`.
    async fn claim(&self) -> Value {
        let annotations =
            json!({"pv.kubernetes.io/bind-completed": "yes", "pv.kubernetes.io/bound-by-controller": "yes"});
        let spec = json!({"volumeName": "pvc-1", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        self.post(CLAIMS, json!({"metadata": {"name": "data", "annotations": annotations}, "spec": spec})).await.ok(201)
    }

    /// A claim with its volume on the node n1.
    async fn with_volume(policy: &str) -> (Self, Value) {
        let cluster = Self::new().await;
        let node = json!({"metadata": {"name": "n1", "annotations": {"kubus.io/local-volumes": "/v"}}});
        cluster.post("/api/v1/nodes", node).await.ok(201);
        let claim = cluster.claim().await;
        let annotations = json!({"pv.kubernetes.io/provisioned-by": "kubus.io/local-path",
            "kubus.io/create-directory": "true"});
        let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "local": {"path": "/v/d"},
            "persistentVolumeReclaimPolicy": policy,
            "claimRef": {"namespace": "default", "name": "data", "uid": claim["metadata"]["uid"]},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}});
        cluster
            .post(VOLUMES, json!({"metadata": {"name": "pvc-1", "annotations": annotations}, "spec": spec}))
            .await
            .ok(201);
        (cluster, claim)
    }

    async fn remove(&self, path: &str) {
        self.delete(path, Value::Null).await.ok(200);
        self.merge(path, json!({"metadata": {"finalizers": null}})).await.ok(200);
    }

    async fn keep_on_node(&self, claim: &Value) {
        let listing = json!({"u": {"volume": "pvc-1", "claimUid": claim["metadata"]["uid"]}}).to_string();
        self.merge("/api/v1/nodes/n1", json!({"metadata": {"annotations": {"kubus.io/deleted-volumes": listing}}}))
            .await
            .ok(200);
    }

    /// The volume, which must be bound to the claim that exists now.
    async fn bound_volume(&self) -> Value {
        let claim = self.get(CLAIM).await.ok(200);
        let volume = self.get(VOLUME).await.ok(200);
        assert_eq!(claim["spec"]["volumeName"], "pvc-1");
        assert_eq!(volume["spec"]["claimRef"]["uid"], claim["metadata"]["uid"]);
        volume
    }
}

#[tokio::test]
async fn retained_volume_returns_to_every_restored_version_of_its_claim() {
    let (cluster, first) = Cluster::with_volume("Retain").await;
    cluster.grant("default", "jane", "persistentvolumeclaims", &["get", "create", "update", "delete"]).await;
    for query in [UNDO.to_owned(), UNDO.to_owned(), format!("{UNDO}&to={}", version(&first))] {
        cluster.remove(CLAIM).await;
        let undone = cluster.by("jane", UNDO_PATH, &query).await;
        assert_eq!((undone.code, &undone.warnings), (201, &Vec::new()), "{}", undone.body);
        cluster.bound_volume().await;
    }
    // She may take the undo back, although she may not read the volume that it wrote.
    let commit = format!("/kubus/v1/undo/set?dryRun=All&commit={}", version(&cluster.get(CLAIM).await.ok(200)));
    let reply = cluster.ask(Method::Post, &commit).user("jane", &[]).send().await;
    assert_ne!(reply.code, 403, "{}", reply.body);
}

#[tokio::test]
async fn deleted_volume_is_created_again_and_a_preview_says_if_its_data_is_gone() {
    let (cluster, claim) = Cluster::with_volume("Delete").await;
    kubus_apiserver::install_own_kinds(&cluster.api).await.expect("installed");
    let ledger = json!({"apiVersion": "kubus.io/v1alpha1", "kind": "BackupLedger", "metadata": {"name": "volumes"},
        "status": {"volumes": {"pvc-1": {"newestBackup": "b1"}}}});
    cluster.post("/apis/kubus.io/v1alpha1/backupledgers", ledger).await.ok(201);
    cluster.remove(CLAIM).await;
    cluster.remove(VOLUME).await;
    let preview = cluster.undo(&format!("{UNDO}&dryRun=All")).await.warnings.concat();
    assert!(preview.contains("its data is gone") && preview.contains(" b1: kubus backup restore"), "{preview}");
    cluster.get(VOLUME).await.fails(404);

    cluster.keep_on_node(&claim).await;
    assert_eq!(cluster.undo(UNDO).await.warnings, [""; 0]);
    let volume = cluster.bound_volume().await;
    let annotations = &volume["metadata"]["annotations"];
    assert!(annotations["kubus.io/undelete"].is_string() && annotations["kubus.io/create-directory"].is_null());

    // Its node is down, so the deletion does not finish.
    cluster.remove(CLAIM).await;
    cluster.delete(VOLUME, Value::Null).await.ok(200);
    cluster.undo(UNDO).await.ok(201);
    let again = cluster.bound_volume().await;
    assert!(again["metadata"]["deletionTimestamp"].is_null() && again["metadata"]["uid"] != volume["metadata"]["uid"]);
}

#[tokio::test]
async fn volume_that_history_lacks_is_rebuilt_from_the_list_of_its_node() {
    let cluster = Cluster::new().await;
    let node = json!({"metadata": {"name": "n1", "annotations": {"kubus.io/local-volumes": "/v"}}});
    cluster.post("/api/v1/nodes", node).await.ok(201);
    let claim = cluster.claim().await;
    cluster.remove(CLAIM).await;
    let preview = cluster.undo(&format!("{UNDO}&dryRun=All")).await;
    assert!(preview.warnings.concat().contains("stays Pending"), "{:?}", preview.warnings);
    assert_eq!(preview.ok(201)["spec"]["volumeName"], "pvc-1");
    cluster.keep_on_node(&claim).await;
    cluster.undo(UNDO).await.ok(201);
    assert_eq!(cluster.bound_volume().await["spec"]["local"]["path"], "/v/default_data_1");
}

#[tokio::test]
async fn another_claim_of_the_same_name_never_gets_the_volume() {
    for policy in ["Retain", "Delete"] {
        let (cluster, claim) = Cluster::with_volume(policy).await;
        cluster.remove(CLAIM).await;
        if policy == "Delete" {
            cluster.remove(VOLUME).await;
            cluster.keep_on_node(&claim).await;
        }
        let before = cluster.get(VOLUME).await.body;
        cluster.claim().await;
        cluster.remove(CLAIM).await;
        assert!(cluster.undo(UNDO).await.warnings.concat().contains("its data is gone"));
        assert_eq!(cluster.get(VOLUME).await.body, before);
    }
}

#[tokio::test]
async fn set_warns_that_a_replaced_claim_keeps_its_new_volume() {
    let (cluster, first) = Cluster::with_volume("Retain").await;
    let since = cluster.config_map("c", json!({})).await;
    cluster.remove(CLAIM).await;
    let mut spec = first["spec"].clone();
    spec["volumeName"] = json!("pvc-2");
    cluster.post(CLAIMS, json!({"metadata": {"name": "data"}, "spec": spec})).await.ok(201);
    let undone =
        cluster.post(&format!("/kubus/v1/undo/set?namespace=default&since={}", version(&since)), Value::Null).await;
    let warnings = undone.warnings.concat();
    assert!(warnings.ends_with(&format!("--to {}", version(&first))), "{warnings} {}", undone.body);
}

#[tokio::test]
async fn undo_of_an_empty_replacement_names_the_command_that_returns_the_data() {
    let (cluster, first) = Cluster::with_volume("Retain").await;
    cluster.remove(CLAIM).await;
    let spec = json!({"accessModes": first["spec"]["accessModes"], "resources": first["spec"]["resources"]});
    cluster.post(CLAIMS, json!({"metadata": {"name": "data"}, "spec": spec})).await.ok(201);
    let message = cluster.undo(UNDO).await.fails(400);
    let (_, revision) = message.split_once("kubus undo pvc/data -n default --to ").expect(&message);
    cluster.remove(CLAIM).await;
    cluster.undo(&format!("{UNDO}&to={revision}")).await.ok(201);
    cluster.bound_volume().await;
}
