//! From an error to the setting, object or change that explains it.

use super::evidence::{crashed, edit, with_history};
use super::*;
use kubus_telemetry::{LOGS_PATH, LogLine, LogPage, THROTTLING_PATH};

pub fn log(text: &str) -> (&'static str, Value) {
    let lines = text.lines().rev().map(|text| LogLine { text: text.into(), ..LogLine::default() }).collect();
    (LOGS_PATH, json!(LogPage { lines, ..LogPage::default() }))
}

fn neighbours() -> [Value; 7] {
    let files = r#"data: {LOG_LEVEL: info, app.env: "API_URL=x", app.conf: "proxy_pass http://backend;", run.sh: "nc queue 5672\r\n"}"#;
    [
        node(),
        object("v1 ConfigMap m", files),
        object("v1 Secret s", "data: {echoed: aHVudGVyMgo=, twice: YUhWdWRHVnlNZz09}"),
        object("v1 Service postgres", "spec: {clusterIP: 10.96.0.5, ports: [{port: 5432}]}"),
        object("v1 Service queue", "spec: {clusterIP: 10.96.0.6, selector: {app: queue}}"),
        object("v1 Service cache", "metadata: {namespace: data}"),
        object("v1 Pod kafka-0", "spec: {hostname: kafka-0, subdomain: brokers}"),
    ]
}

#[tokio::test]
async fn errors_lead_to_the_setting_that_explains_them() {
    let cases: Vec<Value> = serde_saphyr::from_str(include_str!("clues.yaml")).expect("cases");
    let volumes =
        "spec: {volumes: [{name: conf, configMap: {name: m}}, {name: data, persistentVolumeClaim: {claimName: d}}]}";
    let mut wrong = Vec::new();
    for case in cases {
        let mut pod = patched(pod("p", &crashed("Error")), volumes);
        json_patch::merge(&mut pod["spec"], case.get("pod").unwrap_or(&json!({})));
        json_patch::merge(&mut pod["spec"]["containers"][0], case.get("container").unwrap_or(&json!({})));
        for (field, is_expected) in [("log", true), ("unless", false)] {
            let Some(line) = case[field].as_str() else { continue };
            let objects = std::iter::once(pod.clone()).chain(neighbours());
            let fake = Fake { documents: vec![log(line)], ..Fake::with(objects) };
            let sent = json!(crate::explain_redacted(&fake, &pod).await).to_string();
            if sent.contains(line) || sent.contains("hunter2") || sent.contains('…') {
                wrong.push(sent);
            }
            let report = fake.explain().await;
            let text = format!("{} {}", report.summary, report.evidence.join(" | ")).replace(line, "");
            if text.contains(case["expect"].as_str().expect("text")) != is_expected || text.contains("hunter2") {
                wrong.push(format!("{line}: {text}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn ready_pod_is_unhealthy_only_if_the_cluster_confirms_its_repeated_errors() {
    let unresolved = "wget: bad address 'cache'\n";
    for (text, expected) in [
        (unresolved.repeat(2), "service/cache ServiceNotFound"),
        (unresolved.to_owned(), "Healthy"),
        (unresolved.repeat(2) + &"served\n".repeat(3), "Healthy"),
        ("wget: bad address 'postgres'\n".repeat(2), "Healthy"),
        ("wget: bad address 'example.com'\n".repeat(2), "Healthy"),
        ("ERROR timeout for http://shop/cart at main.go:12\n".repeat(2), "Healthy"),
    ] {
        let objects = [deployment(1, 1), pod("p", "")].into_iter().chain(neighbours());
        let report = Fake { documents: vec![log(&text)], ..Fake::with(objects) }.explain().await;
        assert_eq!(verdict(&report), expected, "{text}");
    }
}

#[tokio::test]
async fn probe_timeout_is_blamed_on_throttling_only_if_that_is_heavy() {
    let unready = "spec: {containers: [{name: c, resources: {limits: {cpu: 10m}}, readinessProbe: {timeoutSeconds: 1}}]},
        status: {conditions: [{type: Ready, status: 'False'}], containerStatuses: [{name: c, state: {running: {startedAt: AGO:900}}}]}";
    let event = "involvedObject: {kind: Pod, name: p}, message: 'Readiness probe failed: context deadline exceeded'";
    for (throttled, expected) in [(95, "CPU limit of 10m throttles container c 95%"), (5, "timeoutSeconds is 1")] {
        let documents = vec![(THROTTLING_PATH, json!({"c": {"periods": 100, "throttled": throttled}}))];
        let report =
            Fake { documents, ..Fake::with([pod("p", unready), node(), object("v1 Event e", event)]) }.explain().await;
        assert!(json!(report).to_string().contains(expected), "{report:#?}");
    }
}

#[tokio::test]
async fn relevant_change_goes_before_a_later_one() {
    let set = |seconds, path: &str, values| {
        edit(seconds, "deployments", "web", &format!("spec.template.spec.containers[c].{path}"), values)
    };
    let changes = vec![
        edit(60, "deployments", "web", "metadata.labels.team", ["a", "b"]),
        set(100, "env[COLOUR].value", ["blue", "green"]),
        set(200, "env[MODE].value", ["safe", "turbo"]),
        set(300, "resources.limits.memory", ["1Gi", "8Mi"]),
        set(9_000, "args", ["", "ancient"]),
    ];
    for (reason, line, expected) in
        [("Error", "unknown mode turbo", 2), ("OOMKilled", "", 3), ("Error", "ancient error", 1)]
    {
        let fake = Fake { documents: vec![log(line)], ..with_history(pod("p", &crashed(reason)), changes.clone(), 0) };
        assert_eq!(fake.explain().await.change.as_ref(), Some(&changes[expected]), "{reason} {line}");
    }
}

#[tokio::test]
async fn scaled_down_dependency_names_the_scaling_and_ranks_above_idle_objects() {
    let client =
        patched(pod("p", &crashed("Error")), "spec: {containers: [{name: c, env: [{name: DB_HOST, value: db}]}]}");
    let scaling = edit(100, "deployments", "db", "spec.replicas", ["1", "0"]);
    let mut fake =
        with_history(client, vec![edit(60, "deployments", "web", "spec.template", ["1", "2"]), scaling.clone()], 0);
    fake.objects.extend([
        object("v1 Service db", "spec: {selector: {app: db}}"),
        object(
            "apps/v1 Deployment db",
            "spec: {replicas: 0, selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}}}",
        ),
        object("v1 PersistentVolume old", "status: {phase: Released}"),
    ]);
    assert_eq!(fake.explain().await.change, Some(scaling));
    let found = crate::problems(&fake, None).await;
    assert_eq!(
        Vec::from_iter(found.items.iter().map(verdict)),
        ["deployment/db ScaledToZero", "persistentvolume/old Released"]
    );
}

#[tokio::test]
async fn policy_that_blocks_a_named_service_fails_a_task_and_is_evidence_for_a_server() {
    for (restart_policy, expected) in [("Never", "networkpolicy/closed BlockedByNetworkPolicy"), ("Always", "Healthy")]
    {
        let spec = format!("restartPolicy: {restart_policy}, containers: [{{name: c, args: [wget, 'http://web']}}]");
        let client = pod("client", &format!("metadata: {{labels: {{app: client}}}}, spec: {{{spec}}}"));
        let policy = "spec: {podSelector: {matchLabels: {app: client}}, policyTypes: [Egress],
            egress: [{ports: [{port: 53, protocol: UDP}]}]}";
        let others = [pod("p", ""), node(), object("networking.k8s.io/v1 NetworkPolicy closed", policy)];
        let mut fake = Fake::with([client].into_iter().chain(others).chain(service(true)));
        let sockets = json!({"tcp": ["0.0.0.0:80"], "udp": []});
        fake.documents.push((kubus_telemetry::SOCKETS_PATH, sockets));
        let report = fake.explain().await;
        assert_eq!(verdict(&report), expected, "{report:#?}");
        assert!(json!(report).to_string().contains("does not allow pod/client to reach port 80"), "{report:#?}");
    }
}

#[tokio::test]
async fn healthy_pod_shows_its_repeated_errors() {
    let documents = vec![log(&"ERROR the licence has expired\n".repeat(2))];
    let report = Fake { documents, ..Fake::with([deployment(1, 1), pod("p", ""), node()]) }.explain().await;
    assert_eq!(verdict(&report), "Healthy");
    assert!(report.evidence.concat().contains("the licence has expired"), "{report:#?}");
}

#[tokio::test]
async fn peer_that_a_stateful_set_creates_later_is_explained_by_its_policy() {
    let owner =
        "metadata: {ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: peer, uid: u, controller: true}]}";
    for (policy, is_expected) in [("OrderedReady", true), ("Parallel", false)] {
        let set = object("apps/v1 StatefulSet peer", &format!("spec: {{replicas: 3, podManagementPolicy: {policy}}}"));
        let objects = [patched(pod("peer-0", &crashed("Error")), owner), set, node()];
        let report = Fake { documents: vec![log("bad address 'peer-1.peer'")], ..Fake::with(objects) }.explain().await;
        assert_eq!(report.summary.contains("peer-1 is created only once"), is_expected, "{report:#?}");
    }
}
