//! The history of objects on a replicated cluster: from the CLI and over HTTPS, and through failures and a restore.
#![allow(clippy::unwrap_used)]

use kubus_tests::Cluster;
use nix::sys::signal::Signal;
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const IMAGE: &str = "-o jsonpath={.spec.template.spec.containers[0].image}";
/// Reads go to any API server, so this many reach all three with a probability above 99%.
const READS: usize = 15;

fn assert_history_is(cluster: &Cluster, expected: &Value) {
    for _ in 0..READS {
        assert_eq!(&cluster.json("kubus history secret/key"), expected);
    }
}

fn undo_change_sets(cluster: &Cluster) {
    let warnings = |line: &str| kubus_tests::cluster::text(&cluster.kubus(&line.split(' ').collect::<Vec<_>>()).stderr);
    cluster.run("kubus create namespace shop");
    cluster.run("kubus -n shop create deployment web --image=nginx:1");
    let pod = cluster.wait_for("kubus -n shop get pods -o name", TIMEOUT, |out| !out.is_empty());
    cluster.run(&format!("kubus -n shop delete {}", pod.trim()));
    assert!(warnings(&format!("-n shop undo {} --dry-run", pod.trim())).contains("deletes it again"));

    let maps = ["a", "b"].map(|name| format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}"));
    cluster.run(&format!("kubus -n shop apply --atomic -f {}", cluster.manifest("maps.yaml", &maps.join("\n---\n"))));
    let commit = cluster.run("kubus -n shop get configmap b -o jsonpath={.metadata.resourceVersion}");
    let preview = warnings(&format!("undo --commit {commit} --dry-run"));
    let (_, confirmation) = preview.trim().split_once("run: ").unwrap();
    assert_eq!(cluster.run(confirmation), "configmap/a deleted\nconfigmap/b deleted\n");
    assert_eq!(cluster.run(&format!("kubus -n shop undo --since {commit}")), "configmap/a restored\n");

    cluster.run("kubus delete namespace shop");
    let restored = ["namespace/shop", "serviceaccount/default", "configmap/a", "deployment.apps/web"];
    assert_eq!(cluster.run("kubus undo namespace/shop"), restored.map(|name| format!("{name} restored\n")).concat());
    cluster.wait_for("kubus -n shop get deployment web", TIMEOUT, |out| out.contains("1/1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_are_listed_undone_and_kept_through_failures() {
    let cluster =
        Cluster::up(&["--runtime=sim", "--control-planes=3", "--history-retention=30d", "--history-size=64Mi"]);
    cluster.run("kubus create deployment web --image=nginx:1");
    cluster.run("kubus set image deployment/web nginx=nginx:2");
    cluster.run("kubus rollout status deployment/web --timeout=120s");
    assert!(!cluster.run("kubus history --since 1h").contains("system:"));
    let shown = cluster.run("kubus history --since 1h --controllers");
    assert!(shown.contains(r#"~ spec.template.spec.containers[name=nginx].image: "nginx:1" -> "nginx:2""#), "{shown}");
    assert!(shown.contains("system:kube-scheduler") && shown.contains("deployment.apps/web"), "{shown}");
    let created = cluster.json("kubus history deployment web")["items"].as_array().unwrap().last().unwrap().clone();
    assert_eq!((&created["user"], &created["operation"]), (&"kubernetes-admin".into(), &"create".into()));
    for at in ["resourceVersion", "time"].map(|key| created[key].as_str().unwrap()) {
        assert_eq!(cluster.run(&format!("kubus get deployment web --at {at} {IMAGE}")), "nginx:1");
    }
    assert!(cluster.run("kubus get deployment/web --at 0s").starts_with("NAME   READY"));
    assert!(cluster.fails("kubus get deployment web --at 9d").contains("is not retained"));
    let then = created["resourceVersion"].as_str().unwrap();
    assert!(cluster.run(&format!("kubus get deployments --at {then} -o wide")).contains("nginx:1"));
    assert_eq!(cluster.run(&format!("kubus get deployments,pods --at {then} -o name")), "deployment.apps/web\n");
    assert!(cluster.fails("kubus history deployment/typo").contains("not found"));
    assert_eq!(cluster.run(&format!("kubus undo deployment/web --dry-run {IMAGE}")), "nginx:1");
    assert_eq!(cluster.run("kubus undo deployment/web"), "deployment.apps/web reverted\n");
    assert_eq!(cluster.run(&format!("kubus get deployment web {IMAGE}")), "nginx:1");
    cluster.run("kubus delete deployment web --cascade=foreground");
    assert_eq!(cluster.run("kubus undo deployment web"), "deployment.apps/web restored\n");
    cluster.wait_for("kubus get deployment web", TIMEOUT, |out| out.contains("1/1"));
    undo_change_sets(&cluster);

    // Over HTTPS, as a user with nothing but a Role.
    cluster.run("kubus create role keeper --verb=get,update --resource=secrets");
    cluster.run("kubus create rolebinding keeper --role=keeper --user=jane");
    for value in ["first-value", "second-value"] {
        let secret = format!("{{apiVersion: v1, kind: Secret, metadata: {{name: key}}, stringData: {{k: {value}}}}}");
        cluster.run(&format!("kubus apply -f {}", cluster.manifest("secret.yaml", &secret)));
    }
    let (https, jane) = (cluster.https(1), ["impersonate-user: jane"]);
    let undo = "/kubus/v1/undo?namespace=default&resource=secrets&name=key";
    assert_eq!(https.ask("POST", undo, &["impersonate-user: joe"], "").await.code, 403);
    assert_eq!(https.ask("POST", undo, &jane, "").await.json()["data"]["k"], "Zmlyc3QtdmFsdWU=");
    let history = https.ask("GET", &undo.replace("undo", "history"), &jane, "").await.json();
    assert_eq!((&history["items"][0]["user"], history["items"].as_array().unwrap().len()), (&"jane".into(), 3));
    assert!(!["-value", "Zmlyc3Qt", "c2Vjb25k"].iter().any(|text| history.to_string().contains(text)), "{history}");
    let is_audited = |id: u64| {
        let log = std::fs::read_to_string(cluster.home().join(format!("logs/apiserver-{id}-audit.log")));
        let words = ["/kubus/v1/undo", r#""verb":"update""#, r#""resource":"secrets""#, "jane"];
        log.unwrap_or_default().lines().any(|line| words.iter().all(|word| line.contains(word)))
    };
    cluster.wait("the audit event", TIMEOUT, || (1..=3).any(is_audited).then_some(()));

    assert_history_is(&cluster, &history);
    let leader = cluster.leader(&cluster.bus().await).await;
    cluster.signal(&format!("apiserver-{leader}"), Signal::SIGKILL);
    cluster.run("kubus up --rotate-encryption-key");
    assert_history_is(&cluster, &history);
    let backup = cluster.manifest("backup", "");
    cluster.run(&format!("kubus backup create {backup}"));
    let lost = cluster.run("kubus create configmap lost -o jsonpath={.metadata.resourceVersion}");
    cluster.run("kubus down");
    cluster.run(&format!("kubus recover --backup {backup}"));
    assert_history_is(&cluster, &history);
    assert!(
        cluster.fails(&format!("kubus get configmap lost --at {lost}")).contains("restored from an earlier backup")
    );
    assert_eq!(cluster.run("kubus undo secret/key -o jsonpath={.data.k}"), "c2Vjb25kLXZhbHVl");

    cluster.run("kubus up --history-retention=0 --delete-data");
    cluster.run("kubus create configmap unrecorded");
    assert!(cluster.fails("kubus history").contains("turned off"));
}
