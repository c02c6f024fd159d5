//! History, earlier versions and undo, through the whole pipeline.

mod claims;
mod data;
mod grants;
mod sets;

use crate::common::{CONFIG_MAPS, Cluster, DEPLOYMENTS, PODS, Reply, deployment};
use kubus_proto::history::{HISTORY_OBJECT_PATH, HISTORY_PATH, UNDO_PATH};
use kubus_proto::request::Method;
use kubus_storage::history::Retention;
use kubus_storage::state::{Limits, State};
use kubus_storage::store::Local;
use serde_json::{Value, json};
use std::sync::Arc;

const MERGE: &str = "application/merge-patch+json";
const MAP: &str = "namespace=default&resource=configmaps&name=c";
const WEB: &str = "namespace=default&group=apps&resource=deployments&name=web";

fn version(object: &Value) -> &str {
    object["metadata"]["resourceVersion"].as_str().expect("a resourceVersion")
}

/// Each change as `user operation name path...`.
fn lines(page: &Value) -> Vec<String> {
    let line = |change: &Value| {
        let paths = change["diff"].as_array().expect("a diff").iter().map(|field| &field["path"]);
        let words = [&change["user"], &change["operation"], &change["name"]].into_iter().chain(paths);
        words.filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
    };
    page["items"].as_array().expect("items").iter().map(line).collect()
}

impl Cluster {
    /// A cluster whose change log keeps almost nothing, so that earlier versions must come from history.
    async fn forgetful(retention: Retention) -> Self {
        let state = State::with_limits(Limits { count: 2, floor: 0, answer_age_ms: 0, ..Limits::default() });
        let cluster = Self::over(Arc::new(Local::new(state).with_retention(retention)));
        cluster.post("/api/v1/namespaces", json!({"metadata": {"name": "default"}})).await.ok(201);
        cluster
    }

    async fn history(&self, query: &str) -> Value {
        self.get(&format!("{HISTORY_PATH}?{query}")).await.ok(200)
    }

    async fn at(&self, object: &str, at: &str) -> Reply {
        self.get(&format!("{HISTORY_OBJECT_PATH}?{object}&at={at}")).await
    }

    async fn undo(&self, query: &str) -> Reply {
        self.post(&format!("{UNDO_PATH}?{query}"), Value::Null).await
    }

    async fn set(&self, value: &str) -> Value {
        self.merge(&format!("{CONFIG_MAPS}/c"), json!({"data": {"k": value}})).await.ok(200)
    }

    async fn grant(&self, namespace: &str, user: &str, resource: &str, verbs: &[&str]) {
        let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}");
        let rules = json!([{"apiGroups": [""], "resources": [resource], "verbs": verbs}]);
        self.post(&format!("{rbac}/roles"), json!({"metadata": {"name": user}, "rules": rules})).await.ok(201);
        let binding = json!({"metadata": {"name": user}, "subjects": [{"kind": "User", "name": user}],
            "roleRef": {"kind": "Role", "name": user}});
        self.post(&format!("{rbac}/rolebindings"), binding).await.ok(201);
    }

    async fn by(&self, user: &str, route: &str, query: &str) -> Reply {
        let method = if route == UNDO_PATH { Method::Post } else { Method::Get };
        self.ask(method, &format!("{route}?{query}")).user(user, &[]).send().await
    }
}

#[tokio::test]
async fn every_version_is_listed_and_can_be_read() {
    let cluster = Cluster::forgetful(Retention::default()).await;
    let mut versions = vec![cluster.config_map("c", json!({})).await];
    for value in ["1", "2", "3"] {
        // Changes within one millisecond have the same time.
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        versions.push(cluster.set(value).await);
    }
    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    cluster.delete(&format!("{CONFIG_MAPS}/c"), Value::Null).await.ok(200);
    for name in ["x", "y", "z"] {
        cluster.config_map(name, json!({})).await;
    }
    let all = cluster.history(MAP).await;
    let update = "kubernetes-admin update c data.k";
    assert_eq!(lines(&all), ["kubernetes-admin delete c", update, update, update, "kubernetes-admin create c"]);
    assert_eq!(all["items"][1]["diff"], json!([{"path": "data.k", "before": "2", "after": "3"}]));
    for (object, change) in versions.iter().rev().zip(&all["items"].as_array().expect("items")[1..]) {
        assert_eq!(&cluster.at(MAP, version(object)).await.ok(200), object);
        assert_eq!(&cluster.at(MAP, change["time"].as_str().expect("a time")).await.ok(200), object);
    }
    assert!(cluster.at(MAP, "1").await.fails(404).ends_with("not found at resourceVersion 1"));
    assert!(cluster.at(MAP, "2001-01-01T00:00:00Z").await.fails(410).contains("is not retained"));
    assert!(cluster.at(MAP, "999").await.fails(400).contains("in the future"));

    let first = cluster.history("namespace=default&since=1h&limit=5").await;
    let second = cluster
        .history(&format!("namespace=default&limit=5&continue={}", first["continue"].as_str().expect("a token")))
        .await;
    assert_eq!((lines(&first).len(), lines(&second), &second["continue"]), (5, lines(&all)[2..].to_vec(), &json!("")));
    for (query, code) in [
        ("name=c", 400),
        ("resource=nope", 404),
        ("since=soon", 400),
        ("limit=-1", 400),
        ("continue=x", 400),
        ("resource=configmaps&name=c", 400),
        ("resource=events", 400),
    ] {
        cluster.get(&format!("{HISTORY_PATH}?{query}")).await.fails(code);
    }
    cluster.get(&format!("{UNDO_PATH}?{MAP}")).await.fails(405);
}

#[tokio::test]
async fn undo_keeps_the_namespace_of_a_kubeconfig_confined() {
    let cluster = Cluster::new().await;
    cluster.post("/api/v1/namespaces", json!({"metadata": {"name": "team"}})).await.ok(201);
    let level = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    cluster.merge("/api/v1/namespaces/team", level).await.ok(200);
    cluster.grant("team", "jane", "pods", &["*"]).await;
    let query = "resource=namespaces&name=team";
    cluster.undo(&format!("{query}&dryRun=All")).await.ok(200);

    let issued = json!({"metadata": {"labels": {"kubus.io/kubeconfig": "1"}}});
    cluster.merge("/apis/rbac.authorization.k8s.io/v1/namespaces/team/rolebindings/jane", issued).await.ok(200);
    assert!(cluster.undo(query).await.fails(409).contains("rolebinding/jane could then reach the hosts"));
    cluster.undo(&format!("{query}&force=true")).await.ok(200);
}

#[tokio::test]
async fn what_is_not_retained_says_so() {
    let cluster = Cluster::forgetful(Retention { bytes: 32 << 10, ..Retention::default() }).await;
    let first = cluster.config_map("c", json!({})).await;
    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    for value in 0..60 {
        cluster.set(&value.to_string()).await;
    }
    assert!(cluster.at(MAP, version(&first)).await.fails(410).contains("is not retained: history reaches back to 20"));
    cluster.undo(&format!("{MAP}&to={}", version(&first))).await.fails(410);
    let warnings = cluster.get(&format!("{HISTORY_PATH}?since=1h")).await.warnings;
    assert!(matches!(warnings.as_slice(), [one] if one.starts_with("changes before 20")), "{warnings:?}");
    let off = Cluster::forgetful(Retention { age_s: 0, ..Retention::default() }).await;
    assert!(off.get(HISTORY_PATH).await.fails(410).contains("turned off"));
}

#[tokio::test]
async fn busy_account_spares_other_changes_and_its_dropped_change_is_not_undone() {
    let cluster = Cluster::forgetful(Retention { bytes: 1 << 20, ..Retention::default() }).await;
    let patch = async |account: &str, name: &str, value: String| {
        let request = cluster.ask(Method::Patch, &format!("{CONFIG_MAPS}/{name}"));
        let request = request.user(&format!("system:serviceaccount:default:{account}"), &["system:masters"]);
        request.content_type(MERGE).body(&json!({"data": {"k": value}})).send().await.ok(200)
    };
    for name in ["c", "settings"] {
        cluster.config_map(name, json!({})).await;
    }
    let by_user = cluster.set("by a user").await;
    let by_ci = patch("ci", "settings", "by CI".to_owned()).await;
    patch("operator", "c", "x".repeat(20_000)).await;
    // Many objects, so that the operator is the busy one and not an object.
    for i in 0..20 {
        cluster.config_map(&format!("large-{i}"), json!({})).await;
        patch("operator", &format!("large-{i}"), "x".repeat(20_000)).await;
    }
    assert!(cluster.undo(MAP).await.fails(410).contains("is not retained; name a version"));
    cluster.undo_set(&format!("commit={}", version(&by_user))).await.fails(410);
    cluster.undo_set(&format!("commit={}", version(&by_ci))).await.ok(200);
    assert_eq!(cluster.get(&format!("{CONFIG_MAPS}/settings")).await.ok(200)["data"]["k"], "v");
}

#[tokio::test]
async fn status_updates_and_quota_charges_are_left_out() {
    let cluster = Cluster::new().await;
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    cluster.post(quotas, json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "5"}}})).await.ok(201);
    cluster.pod("p", "").await;
    let running = cluster.merge(&format!("{PODS}/p/status"), json!({"status": {"phase": "Running"}})).await.ok(200);
    cluster.merge(&format!("{quotas}/q"), json!({"spec": {"hard": {"pods": "6"}}})).await.ok(200);
    let expected =
        ["kubernetes-admin update q spec.hard.pods", "kubernetes-admin create p", "kubernetes-admin create q"];
    assert_eq!(lines(&cluster.history("namespace=default&limit=3").await), expected);
    assert_eq!(cluster.at("namespace=default&resource=pods&name=p", version(&running)).await.ok(200), running);
}

#[tokio::test]
async fn undo_reverts_the_users_change_and_keeps_the_controllers() {
    let cluster = Cluster::new().await;
    let web = format!("{DEPLOYMENTS}/web");
    let created = cluster.post(DEPLOYMENTS, deployment("web")).await.ok(201);
    assert!(cluster.undo(WEB).await.fails(400).contains("since it was created"));
    let image = json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "nginx:2"}]}}}});
    cluster.merge(&web, image).await.ok(200);
    let scale = cluster.ask(Method::Patch, &web).identity("controllers-1").content_type(MERGE);
    scale.body(&json!({"spec": {"replicas": 9}})).send().await.ok(200);
    let current = cluster.merge(&format!("{web}/status"), json!({"status": {"replicas": 9}})).await.ok(200);
    let brief = |object: &Value| {
        let image = &object["spec"]["template"]["spec"]["containers"][0]["image"];
        format!("{image} {} {}", object["spec"]["replicas"], object["status"]["replicas"])
    };
    assert_eq!(brief(&cluster.undo(&format!("{WEB}&dryRun=All")).await.ok(200)), r#""nginx:1" 9 9"#);
    assert_eq!(cluster.get(&web).await.ok(200), current);
    let id = uuid::Uuid::from_u128(7);
    for _retry in 0..2 {
        let undone = cluster.ask(Method::Post, &format!("{UNDO_PATH}?{WEB}")).id(id).send().await.ok(200);
        assert_eq!(brief(&undone), r#""nginx:1" 9 9"#);
    }
    assert_eq!(brief(&cluster.undo(WEB).await.ok(200)), r#""nginx:2" 9 9"#);
    assert_eq!(brief(&cluster.undo(&format!("{WEB}&to={}", version(&created))).await.ok(200)), r#""nginx:1" 3 9"#);
    assert_eq!(lines(&cluster.history(WEB).await)[3], "system:kube-controller-manager update web spec.replicas");
}

/// Makes another write just before the first one that is proposed.
struct Racing(Arc<Local>, std::sync::Mutex<Option<(&'static str, Value)>>);

mod racing {
    use super::*;
    use futures::future::{BoxFuture, FutureExt};
    use kubus_storage::history::Author;
    use kubus_storage::state::{Outcome, Transaction};
    use kubus_storage::store::{Consensus, MemberChange, StoreError};

    type Proposed<'a> = BoxFuture<'a, Result<Vec<Outcome>, StoreError>>;

    impl Consensus for Racing {
        fn state(&self) -> Arc<State> {
            self.0.state()
        }
        fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
            self.0.barrier()
        }
        fn propose(&self, transactions: Vec<Transaction>) -> Proposed<'_> {
            self.0.propose(transactions)
        }
        fn propose_as(&self, author: Author, transactions: Vec<Transaction>) -> Proposed<'_> {
            let rival = self.1.lock().expect("lock").take();
            async move {
                if let Some((identity, patch)) = rival {
                    let other = Cluster::over(self.0.clone());
                    let write = other.ask(Method::Patch, &format!("{CONFIG_MAPS}/c")).identity(identity);
                    write.content_type(MERGE).body(&patch).send().await.ok(200);
                }
                self.0.propose_as(author, transactions).await
            }
            .boxed()
        }
        fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), StoreError>> {
            self.0.change_members(change)
        }
        fn backup(&self) -> BoxFuture<'_, Result<bytes::Bytes, StoreError>> {
            self.0.backup()
        }
        fn status(&self) -> kubus_proto::server_status::ServerStatus {
            self.0.status()
        }
        fn leadership(&self) -> tokio::sync::watch::Receiver<bool> {
            self.0.leadership()
        }
    }
}

#[tokio::test]
async fn undo_does_not_overwrite_a_concurrent_change() {
    for (rival, code, value) in [("admin", 409, "new"), ("controllers-1", 200, "v")] {
        let store = Arc::new(Local::default());
        let cluster = Cluster::over(store.clone());
        cluster.post("/api/v1/namespaces", json!({"metadata": {"name": "default"}})).await.ok(201);
        cluster.config_map("c", json!({})).await;
        cluster.set("new").await;
        let racing = Racing(store, Some((rival, json!({"data": {"other": "x"}}))).into());
        let api = kubus_apiserver::pipeline::Api::new(Arc::new(racing), Arc::new(cluster.opened.clone()));
        let cluster = Cluster { api, ..cluster };
        cluster.undo(MAP).await.ok(code);
        assert_eq!(cluster.get(&format!("{CONFIG_MAPS}/c")).await.ok(200)["data"], json!({"k": value, "other": "x"}));
    }
}

#[tokio::test]
async fn deleted_objects_come_back_without_what_belonged_to_the_old_ones() {
    let cluster = Cluster::new().await;
    let restore = async |collection: &str, query: &str| {
        let name = query.rsplit('=').next().expect("a name");
        cluster.delete(&format!("{collection}/{name}"), json!({"gracePeriodSeconds": 0})).await.ok(200);
        cluster.undo(&format!("namespace=default&{query}")).await.ok(201)
    };
    let owner = |object: &Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": object["metadata"]["name"], "uid": object["metadata"]["uid"]});
    let (alive, gone) = (cluster.config_map("alive", json!({})).await, cluster.config_map("gone", json!({})).await);
    let metadata = json!({"name": "c", "ownerReferences": [owner(&alive), owner(&gone)], "finalizers": ["a.io/b"]});
    let old = cluster.post(CONFIG_MAPS, json!({"metadata": metadata, "data": {"k": "v"}})).await.ok(201);
    cluster.delete(&format!("{CONFIG_MAPS}/gone"), Value::Null).await.ok(200);
    cluster.delete(&format!("{CONFIG_MAPS}/c"), json!({"propagationPolicy": "Foreground"})).await.ok(200);
    assert!(cluster.undo(MAP).await.fails(409).contains("being deleted"));
    cluster.merge(&format!("{CONFIG_MAPS}/c"), json!({"metadata": {"finalizers": null}})).await.ok(200);
    let reply = cluster.undo(MAP).await;
    assert!(reply.warnings.concat().contains("ConfigMap \"gone\""), "{:?}", reply.warnings);
    let new = reply.ok(201);
    assert_ne!(new["metadata"]["uid"], old["metadata"]["uid"]);
    assert_eq!((&new["data"], &new["metadata"]["finalizers"]), (&old["data"], &json!(["a.io/b"])));
    assert_eq!(new["metadata"]["ownerReferences"], json!([owner(&alive)]));
    assert!(cluster.undo("namespace=default&resource=configmaps&name=never").await.fails(404).contains("history"));

    cluster.pod("p", "n1").await;
    let pod = restore(PODS, "resource=pods&name=p").await;
    assert_eq!((&pod["spec"]["nodeName"], &pod["status"]["phase"]), (&Value::Null, &json!("Pending")));
    let mut pinned = crate::common::pod("pinned");
    pinned["spec"]["nodeName"] = json!("n1");
    cluster.post(PODS, pinned).await.ok(201);
    assert_eq!(restore(PODS, "resource=pods&name=pinned").await["spec"]["nodeName"], "n1");

    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    cluster.post(jobs, json!({"metadata": {"name": "j"}, "spec": {"template": template}})).await.ok(201);
    let job = restore(jobs, "group=batch&resource=jobs&name=j").await;
    assert_eq!(job["spec"]["template"]["metadata"]["labels"]["controller-uid"], job["metadata"]["uid"]);

    let services = "/api/v1/namespaces/default/services";
    let service = json!({"metadata": {"name": "s"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
    let spec = cluster.post(services, service).await.ok(201)["spec"].clone();
    assert_eq!(restore(services, "resource=services&name=s").await["spec"], spec);
    cluster.delete(&format!("{services}/s"), Value::Null).await.ok(200);
    cluster.post(services, json!({"metadata": {"name": "rival"}, "spec": spec})).await.ok(201);
    let moved = cluster.undo("namespace=default&resource=services&name=s").await;
    assert_eq!(moved.warnings.len(), 2, "{}", moved.body);
    assert_ne!(moved.ok(201)["spec"]["clusterIP"], spec["clusterIP"]);
}

#[tokio::test]
async fn custom_resources_have_history_and_undo_is_validated() {
    let cluster = Cluster::new().await;
    let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let mut crd = cluster.post(crds, crate::custom::render_farm()).await.ok(201);
    let farms = "/apis/studio.example.com/v1/namespaces/default/renderfarms";
    let query = "namespace=default&group=studio.example.com&resource=renderfarms&name=nightly";
    cluster.post(farms, crate::custom::nightly()).await.ok(201);
    cluster.merge(&format!("{farms}/nightly"), json!({"spec": {"replicas": 9}})).await.ok(200);
    assert_eq!(cluster.history(query).await["items"][0]["kind"], "RenderFarm");
    assert_eq!(cluster.undo(query).await.ok(200)["spec"]["replicas"], 1);
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["replicas"]["maximum"] =
        json!(5);
    cluster.put(&format!("{crds}/renderfarms.studio.example.com"), crd).await.ok(200);
    assert!(cluster.undo(query).await.fails(422).contains("spec.replicas"));
}

#[tokio::test]
async fn undo_needs_force_to_drop_fields_that_the_crd_has_lost() {
    let cluster = Cluster::new().await;
    let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let mut crd = cluster.post(crds, crate::custom::render_farm()).await.ok(201);
    let farms = "/apis/studio.example.com/v1/namespaces/default/renderfarms";
    let farm = format!("{farms}/nightly");
    let query = "namespace=default&group=studio.example.com&resource=renderfarms&name=nightly";
    cluster.post(farms, crate::custom::nightly()).await.ok(201);
    let since = format!("namespace=default&since={}", cluster.mark().await);
    cluster.merge(&farm, json!({"spec": {"image": "renderer:5"}})).await.ok(200);
    cluster.merge(&farm, json!({"spec": {"replicas": 9}})).await.ok(200);
    let lose_image = json!({"selectableFields": null,
        "schema": {"openAPIV3Schema": {"properties": {"spec": {"properties": {"image": null}}}}}});
    json_patch::merge(&mut crd["spec"]["versions"][0], &lose_image);
    cluster.put(&format!("{crds}/renderfarms.studio.example.com"), crd).await.ok(200);

    // The last change was to another field.
    cluster.undo(&format!("{query}&dryRun=All")).await.ok(200);
    assert!(cluster.undo_set(&since).await.fails(409).contains("spec.image"));
    cluster.undo_set(&format!("{since}&force=true&dryRun=All")).await.ok(200);
    cluster.delete(&farm, Value::Null).await.ok(200);
    assert!(cluster.undo(query).await.fails(409).contains("spec.image"));
    let forced = cluster.undo(&format!("{query}&force=true")).await;
    assert!(forced.warnings.concat().contains("spec.image"), "{:?}", forced.warnings);
    assert_eq!(forced.ok(201)["spec"]["replicas"], 9);
}

#[tokio::test]
async fn finished_jobs_and_pods_are_restored_as_finished() {
    let cluster = Cluster::new().await;
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    let complete = json!({"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]});
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    for (collection, resource, spec, status, outcome) in [
        (jobs, "group=batch&resource=jobs", json!({"template": {"spec": spec}}), complete, "conditions"),
        (PODS, "resource=pods", spec.clone(), json!({"phase": "Failed"}), "phase"),
    ] {
        let path = format!("{collection}/once");
        let query = format!("namespace=default&{resource}&name=once");
        let created = cluster.post(collection, json!({"metadata": {"name": "once"}, "spec": spec})).await.ok(201);
        // These undos go back to versions from before it had finished.
        let since = format!("namespace=default&since={}", cluster.mark().await);
        cluster.merge(&path, json!({"metadata": {"labels": {"a": "b"}}})).await.ok(200);
        let finished = cluster.merge(&format!("{path}/status"), json!({"status": status})).await.ok(200);
        cluster.delete(&path, json!({"propagationPolicy": "Background"})).await.ok(200);
        for to in ["", version(&created)] {
            let restored = cluster.undo(&format!("{query}&to={to}&dryRun=All")).await.ok(201);
            assert_eq!(restored["status"][outcome], finished["status"][outcome], "{resource} {to}");
        }
        cluster.undo_set(&since).await.ok(200);
        assert_eq!(cluster.get(&path).await.ok(200)["status"][outcome], finished["status"][outcome], "{resource}");
    }
}

#[tokio::test]
async fn history_obeys_rbac_and_masks_secrets() {
    let cluster = Cluster::new().await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = "namespace=default&resource=secrets&name=s";
    let first = cluster.post(secrets, json!({"metadata": {"name": "s"}, "data": {"k": "b2xk"}})).await.ok(201);
    cluster.merge(&format!("{secrets}/s"), json!({"data": {"k": "bmV3"}})).await.ok(200);
    let masked = json!([{"path": "data.k", "before": "*** (before)", "after": "*** (after)"}]);
    assert_eq!(cluster.history(secret).await["items"][0]["diff"], masked);
    cluster.grant("default", "reader", "configmaps", &["get", "list"]).await;
    cluster.grant("default", "editor", "configmaps", &["get", "update"]).await;
    cluster.grant("default", "blind", "configmaps", &["update", "create"]).await;
    cluster.config_map("c", json!({})).await;
    cluster.set("new").await;

    let at = format!("{secret}&at={}", version(&first));
    for (user, route, query) in [
        ("reader", HISTORY_PATH, secret),
        ("reader", HISTORY_PATH, "resource=configmaps"),
        ("reader", HISTORY_OBJECT_PATH, at.as_str()),
        ("reader", UNDO_PATH, MAP),
        ("blind", UNDO_PATH, MAP),
    ] {
        assert!(cluster.by(user, route, query).await.fails(403).contains("cannot"), "{user} {route} {query}");
    }
    assert_eq!(
        lines(&cluster.by("reader", HISTORY_PATH, "").await.ok(200)),
        ["kubernetes-admin update c data.k", "kubernetes-admin create c"]
    );
    assert!(lines(&cluster.by("editor", HISTORY_PATH, "").await.ok(200)).is_empty());
    cluster.by("editor", UNDO_PATH, MAP).await.ok(200);
    assert_eq!(lines(&cluster.by("editor", HISTORY_PATH, MAP).await.ok(200))[0], "editor update c data.k");
    cluster.delete(&format!("{CONFIG_MAPS}/c"), Value::Null).await.ok(200);
    assert!(cluster.by("editor", UNDO_PATH, MAP).await.fails(403).contains("cannot create"));
    cluster.ask(Method::Get, HISTORY_PATH).on_behalf(Default::default()).send().await.fails(403);
    cluster.ask(Method::Get, HISTORY_PATH).identity("node:n1").send().await.fails(403);
}

#[tokio::test]
async fn a_new_namespace_does_not_inherit_the_history_of_a_deleted_one() {
    let cluster = Cluster::new().await;
    let (namespace, team) = (json!({"metadata": {"name": "team"}}), "/api/v1/namespaces/team");
    cluster.post("/api/v1/namespaces", namespace.clone()).await.ok(201);
    let old = cluster.post(&format!("{team}/secrets"), json!({"metadata": {"name": "s"}})).await.ok(201);
    cluster.delete(&format!("{team}/secrets/s"), Value::Null).await.ok(200);
    let mut terminating = cluster.delete(team, Value::Null).await.ok(200);
    terminating["spec"] = json!({});
    cluster.put(&format!("{team}/finalize"), terminating).await.ok(200);
    cluster.post("/api/v1/namespaces", namespace).await.ok(201);
    cluster.grant("team", "tenant", "secrets", &["*"]).await;

    let secret = "namespace=team&resource=secrets&name=s";
    for query in [secret, "namespace=team"] {
        assert!(lines(&cluster.by("tenant", HISTORY_PATH, query).await.ok(200)).is_empty());
    }
    cluster.by("tenant", HISTORY_OBJECT_PATH, &format!("{secret}&at={}", version(&old))).await.fails(404);
    cluster.by("tenant", UNDO_PATH, secret).await.fails(404);
    cluster.by("tenant", UNDO_PATH, &format!("{secret}&to={}", version(&old))).await.fails(404);
    assert_eq!(cluster.at(secret, version(&old)).await.ok(200), old);
}

#[tokio::test]
async fn undo_skips_the_changes_of_a_hubs_controller_but_not_those_of_a_user_with_its_user_agent() {
    let cluster = Cluster::new().await;
    cluster.grant("default", "jane", "configmaps", &["patch"]).await;
    cluster.post(CONFIG_MAPS, json!({"metadata": {"name": "c"}, "data": {"k": "old"}})).await.ok(201);
    let path = format!("{CONFIG_MAPS}/c");
    let patch = || cluster.ask(Method::Patch, &path).content_type(MERGE).user_agent("kubus-federation/controller");
    patch().user("jane", &[]).body(&json!({"data": {"k": "new"}})).send().await.ok(200);
    patch().body(&json!({"data": {"mark": "placed"}})).send().await.ok(200);
    assert_eq!(
        lines(&cluster.history(MAP).await)[..2],
        ["system:federation update c data.mark", "jane update c data.k"]
    );
    assert_eq!(cluster.undo(MAP).await.ok(200)["data"], json!({"k": "old", "mark": "placed"}));
}

#[tokio::test]
async fn registry_of_credentials_never_goes_back_but_returns_after_its_deletion() {
    let cluster = Cluster::new().await;
    cluster.post("/api/v1/namespaces", json!({"metadata": {"name": "kube-system"}})).await;
    let maps = "/api/v1/namespaces/kube-system/configmaps";
    let path = format!("{maps}/kubus-credentials");
    let query = "namespace=kube-system&resource=configmaps&name=kubus-credentials";
    let first = cluster.post(maps, json!({"metadata": {"name": "kubus-credentials"}})).await.ok(201);
    let to_first = format!("{query}&to={}", version(&first));
    let issued = cluster.merge(&path, json!({"data": {"key": "issued"}})).await.ok(200);
    for refused in [query, &to_first] {
        assert!(cluster.undo(refused).await.fails(400).contains("Kubus maintains"));
    }
    cluster.undo_set(&format!("namespace=kube-system&since={}", version(&first))).await;
    assert_eq!(cluster.get(&path).await.ok(200), issued);
    cluster.delete(&path, Value::Null).await.ok(200);
    cluster.undo(&to_first).await.fails(400);
    assert_eq!(cluster.undo(query).await.ok(201)["data"], issued["data"]);
}
