//! The audit log as requests fill it.

use crate::common::{CONFIG_MAPS, Cluster};
use kubus_apiserver::audit::policy::Policy;
use kubus_apiserver::audit::{Auditor, FileLimits};
use kubus_client::metrics;
use kubus_proto::request::Method;
use kubus_proto::user::UserInfo;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const POLICY: &str = r#"
apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
rules:
- {level: Metadata, resources: [{resources: [secrets]}], omitStages: [RequestReceived]}
- {level: RequestResponse, verbs: [create], resources: [{resources: [configmaps]}], omitStages: [RequestReceived]}
- {level: Metadata, verbs: [watch, delete], omitStages: [RequestReceived]}
- {level: Request, users: [jane]}
- {level: Metadata, nonResourceURLs: ["/nowhere"], omitStages: [RequestReceived]}
"#;

async fn cluster(log: &Path) -> (Cluster, Arc<Auditor>) {
    let limits = FileLimits { size_bytes: 0, backup_count: 0, age: Duration::ZERO };
    let policy = Policy::parse(POLICY).expect("policy");
    let auditor = Auditor::start(policy, log, limits, &mut metrics::registry()).expect("starts");
    let cluster = Cluster::new().await;
    let api = cluster.api.clone().with_auditor(auditor.clone());
    (Cluster { api, ..cluster }, auditor)
}

fn events(log: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(log).expect("log");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// What tells the events of this test apart.
fn brief(event: &Value) -> String {
    let text = |pointer: &str| event.pointer(pointer).and_then(Value::as_str).unwrap_or("-").to_owned();
    let [level, stage, verb] = ["/level", "/stage", "/verb"].map(text);
    let [user, resource, name] = ["/user/username", "/objectRef/resource", "/objectRef/name"].map(text);
    let code = event["responseStatus"]["code"].as_u64().unwrap_or_default();
    format!("{level} {stage} {user} {verb} {resource}/{name} {code}")
}

#[tokio::test]
async fn requests_leave_the_events_that_the_policy_wants() {
    let directory = tempfile::tempdir().expect("folder");
    let log = directory.path().join("audit.log");
    let (cluster, auditor) = cluster(&log).await;
    let map = json!({"metadata": {"name": "c"}, "data": {"k": "v"}});
    cluster.post(SECRETS, json!({"metadata": {"name": "s"}, "stringData": {"k": "hidden"}})).await.ok(201);
    cluster.post(CONFIG_MAPS, map.clone()).await.ok(201);
    cluster.post(CONFIG_MAPS, map).await.fails(409);
    cluster.get(&format!("{CONFIG_MAPS}/c")).await.ok(200);
    assert_eq!(cluster.get(&format!("{CONFIG_MAPS}?watch=true")).await.code, 200);
    cluster.delete(&format!("{CONFIG_MAPS}/c"), Value::Null).await.ok(200);
    cluster.ask(Method::Get, CONFIG_MAPS).user("jane", &["dev"]).send().await.fails(403);
    let root = UserInfo { name: "root".to_owned(), ..UserInfo::default() };
    cluster.ask(Method::Get, &format!("{SECRETS}/s")).acting_as(root).send().await.fails(403);
    cluster.ask(Method::Get, &format!("{SECRETS}/s")).bearer("wrong").send().await.fails(401);
    cluster.get("/nowhere").await.fails(404);
    auditor.flush().await;
    let events = events(&log);
    let found: Vec<String> = events.iter().map(brief).collect();
    assert_eq!(
        found,
        [
            "Metadata ResponseComplete admin create secrets/s 201",
            "RequestResponse ResponseComplete admin create configmaps/c 201",
            "RequestResponse ResponseComplete admin create configmaps/c 409",
            "Metadata ResponseStarted admin watch configmaps/- 200",
            "Metadata ResponseComplete admin delete configmaps/c 200",
            "Request RequestReceived jane list configmaps/- 0",
            "Request ResponseComplete jane list configmaps/- 403",
            "Metadata ResponseComplete admin get secrets/s 403",
            "Metadata ResponseComplete - get secrets/s 401",
            "Metadata ResponseComplete admin get -/- 404",
        ]
    );
    assert!(!std::fs::read_to_string(&log).expect("log").contains("hidden"));
    let created = &events[1];
    assert_eq!(
        (&created["requestObject"]["data"], &created["responseObject"]["data"]["k"]),
        (&json!({"k": "v"}), &json!("v"))
    );
    assert!(created["responseObject"]["metadata"]["uid"].is_string());
    assert_eq!(created["responseObject"]["metadata"]["managedFields"], Value::Null);
    assert_eq!(events[2]["responseStatus"]["reason"], "AlreadyExists");
    assert_eq!(events[4]["responseStatus"]["status"], "Success");
    let decisions = [1, 6, 7].map(|i: usize| events[i]["annotations"]["authorization.k8s.io/decision"].clone());
    assert_eq!(decisions, ["allow", "forbid", "forbid"]);
    assert_eq!(events[7]["impersonatedUser"]["username"], "root");
}

#[tokio::test]
async fn an_atomic_apply_logs_each_write_by_its_own_rule() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("audit.log");
    let (cluster, auditor) = cluster(&log).await;
    let writes = json!({"writes": [
        {"method": "POST", "path": SECRETS, "body": {"metadata": {"name": "s"}, "stringData": {"k": "hidden"}}},
        {"method": "POST", "path": CONFIG_MAPS, "body": {"metadata": {"name": "c"}}},
    ]});
    let request = cluster.ask(Method::Post, kubus_proto::atomic::ATOMIC_APPLY_PATH).user("jane", &["system:masters"]);
    request.body(&writes).send().await.ok(200);
    auditor.flush().await;
    let events = events(&log);
    assert_eq!(
        events.iter().map(brief).collect::<Vec<_>>(),
        [
            "Metadata RequestReceived jane post -/- 0",
            "Metadata ResponseComplete jane create secrets/s 201",
            "RequestResponse ResponseComplete jane create configmaps/c 201",
            "Metadata ResponseComplete jane post -/- 200",
        ]
    );
    assert_eq!(events[1]["annotations"]["kubus.io/atomic-apply"], events[3]["auditID"]);
    assert!(!std::fs::read_to_string(&log).expect("a log").contains("hidden"));
}

#[tokio::test]
async fn requests_are_refused_before_their_input_is_read_and_only_refused_preflights_are_audited() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("audit.log");
    let (cluster, auditor) = cluster(&log).await;
    let unreadable = || vec![0xc1];
    cluster.ask(Method::Post, SECRETS).raw(unreadable()).send().await.fails(400);
    cluster.ask(Method::Post, SECRETS).raw(unreadable()).user("joe", &[]).send().await.fails(403);
    auditor.flush().await;
    let found: Vec<String> = events(&log).iter().map(brief).collect();
    assert_eq!(found, ["Metadata ResponseComplete joe create secrets/- 403"]);

    let named = format!("{CONFIG_MAPS}/c");
    for (method, path) in [
        (Method::Post, CONFIG_MAPS),
        (Method::Put, &named),
        (Method::Patch, &named),
        (Method::Delete, &named),
        (Method::Delete, CONFIG_MAPS),
        (Method::Post, "/apis/authentication.k8s.io/v1/tokenreviews"),
        (Method::Post, kubus_proto::atomic::ATOMIC_APPLY_PATH),
        (Method::Get, "/api/v1/pods?labelSelector=(("),
        (Method::Get, "/kubus/v1/logs?search=("),
    ] {
        let request = cluster.ask(method, path).on_behalf(Default::default()).raw(unreadable());
        assert_eq!(request.send().await.code, 403, "{method:?} {path}");
    }
    assert!(cluster.get("/kubus/v1/logs?search=(").await.fails(400).contains("regex parse error"));
}
