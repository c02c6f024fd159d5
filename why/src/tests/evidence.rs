//! Causes that come from history, sockets, denials and stored usage.

use super::*;
use kubus_proto::history::{Change, FieldChange, Operation};
use kubus_telemetry::internal::{DENIALS_PATH, SOCKETS_PATH, USAGE_PATH};

fn edit(seconds: i64, resource: &str, name: &str, path: &str, [before, after]: [&str; 2]) -> Change {
    Change {
        resource_version: (10_000 - seconds).to_string(),
        time: ago(seconds),
        resource: resource.into(),
        name: name.into(),
        diff: vec![FieldChange { path: path.into(), before: json!(before), after: json!(after) }],
        ..Change::default()
    }
}

fn with_history(pod: Value, items: Vec<Change>, ready: usize) -> Fake {
    Fake { history: Some(History { items, ..History::default() }), ..Fake::with([deployment(ready, 1), pod, node()]) }
}

fn crashed(reason: &str) -> String {
    format!(
        "status: {{conditions: [{{type: Ready, status: 'False', lastTransitionTime: AGO:50}}],
          containerStatuses: [{{name: c, restartCount: 2, state: {{waiting: {{reason: CrashLoopBackOff}}}},
            lastState: {{terminated: {{exitCode: 1, reason: {reason}, startedAt: AGO:900, finishedAt: AGO:50}}}}}}]}}"
    )
}

#[tokio::test]
async fn configuration_is_stale_only_if_a_key_that_was_read_once_differs() {
    let (all, one) =
        ("envFrom: [{configMapRef: {name: m}}]", "env: [{name: A, valueFrom: {configMapKeyRef: {name: m, key: a}}}]");
    let (mount, file) =
        ("volumeMounts: [{name: v, mountPath: /v}]", "volumeMounts: [{name: v, mountPath: /v, subPath: a.ini}]");
    let set = |seconds, path: &str, values| edit(seconds, "configmaps", "m", path, values);
    let deletion = Change { operation: Operation::Delete, ..set(9, "", ["", ""]) };
    let stale = "configmap/m StaleConfiguration";
    for (container, changes, expected) in [
        (all, vec![set(9, "data.b", ["1", "2"])], stale),
        (all, vec![set(4_000, "data.b", ["1", "2"])], "Healthy"),
        (all, vec![set(9, "metadata.labels.b", ["1", "2"])], "Healthy"),
        (all, vec![set(8, "data.b", ["2", "1"]), set(9, "data.b", ["1", "2"])], "Healthy"),
        (one, vec![set(9, "data.b", ["1", "2"])], "Healthy"),
        (one, vec![set(9, "data.a", ["1", "2"])], stale),
        (mount, vec![set(9, "data[\"a.ini\"]", ["1", "2"])], "Healthy"),
        (file, vec![set(9, "data[\"a.ini\"]", ["1", "2"])], stale),
        (mount, vec![deletion.clone()], "configmap/m ConfigMapNotFound"),
        ("envFrom: [{configMapRef: {name: m, optional: true}}]", vec![deletion], "Healthy"),
    ] {
        let spec =
            format!("spec: {{volumes: [{{name: v, configMap: {{name: m}}}}], containers: [{{name: c, {container}}}]}}");
        let report = with_history(pod("p", &spec), changes.clone(), 1).explain().await;
        assert_eq!(verdict(&report), expected, "{container} {changes:?}");
    }
}

#[tokio::test]
async fn the_change_is_the_edit_before_the_restart() {
    let pod = pod(
        "p",
        &format!("spec: {{containers: [{{name: c, envFrom: [{{configMapRef: {{name: m}}}}]}}]}}, {}", crashed("Error")),
    );
    let annotation = |key: &str| format!("spec.template.metadata.annotations[\"{key}\"]");
    let cause = edit(200, "configmaps", "m", "data.a", ["1", "2"]);
    for (user, path) in [
        ("ann", annotation("kubectl.kubernetes.io/restartedAt")),
        ("ann", annotation("checksum/config")),
        ("ann", "spec.replicas".to_owned()),
        ("system:kube-controller-manager", "spec.paused".to_owned()),
    ] {
        let later = Change { user: user.into(), ..edit(100, "deployments", "web", &path, ["1", "2"]) };
        let report = with_history(pod.clone(), vec![later, cause.clone()], 0).explain().await;
        assert_eq!(report.change.as_ref(), Some(&cause), "{path}");
    }
}

#[tokio::test]
async fn sockets_decide_whether_a_service_reaches_its_pods() {
    for (sockets, expected, mentions) in [
        (json!({"tcp": ["127.0.0.1:80", "[::]:80"]}), "Healthy", ""),
        (json!({"tcp": ["[::1]:80"]}), "deployment/web ListensOnLoopback", "[::1]:80"),
        (
            json!({"tcp": ["0.0.0.0:3000"], "udp": ["0.0.0.0:80"]}),
            "service/web WrongTargetPort",
            "only on 0.0.0.0:3000",
        ),
    ] {
        let objects = service(true).into_iter().chain([pod("p", ""), node()]);
        let fake = Fake { documents: vec![(SOCKETS_PATH, sockets)], ..Fake::with(objects) };
        let report = fake.explain().await;
        assert!(verdict(&report) == expected && report.evidence.concat().contains(mentions), "{report:#?}");
        assert!(!fake.requests.lock().expect("requests").concat().contains("portforward"));
    }
}

#[tokio::test]
async fn a_denial_counts_if_it_repeats_or_the_pod_fails() {
    let forbidden = "serviceaccount/default Forbidden";
    for (is_ready, is_repeated, seconds, expected) in [
        (true, true, 5, forbidden),
        (true, false, 5, "Healthy"),
        (true, true, 300, "Healthy"),
        (false, false, 300, forbidden),
    ] {
        let denial = json!({"verb": "list", "resource": "pods", "isRepeated": is_repeated, "lastSeen": ago(seconds)});
        let pod = pod("p", &if is_ready { String::new() } else { crashed("Error") });
        let objects = [deployment(is_ready.into(), 1), pod, node()];
        let fake = Fake { documents: vec![(DENIALS_PATH, json!({"Pod-p": [denial]}))], ..Fake::with(objects) };
        assert_eq!(verdict(&fake.explain().await), expected, "{is_ready} {is_repeated} {seconds}");
    }
}

#[tokio::test]
async fn an_oom_kill_shows_the_memory_of_its_run() {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let points = [(1_000, 90), (800, 10), (200, 60)]
        .map(|(seconds, mib)| json!({"atMs": now_ms - seconds * 1_000, "memoryPeak": mib << 20}));
    let usage = vec![(USAGE_PATH, json!({"series": [{"points": points}]}))];
    let report = Fake { documents: usage, ..Fake::with([pod("p", &crashed("OOMKilled")), node()]) }.explain().await;
    assert!(report.evidence.concat().contains("its memory grew from 10Mi to 60Mi in the 10m"), "{report:#?}");
}
