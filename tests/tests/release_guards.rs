//! ReleaseGuards on simulated nodes: a killed command and controller, their authors' rights, and annotated workloads.
#![allow(clippy::unwrap_used)]

use kubus_tests::Cluster;
use kubus_tests::cluster::text;
use nix::sys::signal::Signal;
use serde_json::Value;
use std::process::{Command, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Its pods start only if the ConfigMap SETTINGS exists.
const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {kubus.io/undo-on-failure: 5s}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: busybox, envFrom: [{configMapRef: {name: SETTINGS}}]}]}";

#[test]
fn guard_outlasts_its_processes_has_its_authors_rights_and_undoes_once() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    let file = |settings: &str| cluster.manifest("web.yaml", &WEB.replace("SETTINGS", settings));
    let apply = |settings: &str| cluster.run(&format!("kubus --as=ci apply --server-side -f {}", file(settings)));
    let uses = |settings: &str| cluster.run("kubus get deployment web -o jsonpath={.spec}").contains(settings);
    let guards = |count: usize, outcome: &str| {
        let all = cluster.wait("the guards' ends", TIMEOUT, || {
            let all = cluster.json("kubus get releaseguards")["items"].as_array()?.clone();
            all.iter().all(|guard| guard["status"]["outcome"].is_string()).then_some(all)
        });
        let last: &Value = all.iter().max_by_key(|guard| guard["status"]["startTime"].as_str()).unwrap();
        assert!(all.len() == count && last["status"]["outcome"] == outcome, "{all:#?}");
        assert_eq!(last["spec"]["author"]["username"], "ci");
        last["status"]["message"].to_string()
    };
    cluster.run("kubus create configmap present");
    cluster.run("kubus create rolebinding ci --clusterrole=edit --user=ci");
    cluster.run("kubus create rolebinding ci-views --clusterrole=view --user=ci");
    cluster.wait_for("kubus --as=ci auth can-i create releaseguards", TIMEOUT, |_| true);
    apply("present");
    cluster.run("kubus rollout status deployment/web");
    let refusal = cluster.fails("kubus annotate deployment web --overwrite kubus.io/undo-on-failure=soon");
    assert!(refusal.contains("such as 2m"), "{refusal}");

    let mut command =
        cluster.command(&["--as=ci", "apply", "--server-side", "--undo-on-failure", "-f", &file("absent")]);
    let mut pipeline = command.stdout(Stdio::null()).spawn().unwrap();
    cluster.wait_for("kubus get releaseguards", TIMEOUT, |table| table.contains("Running"));
    pipeline.kill().unwrap();
    pipeline.wait().unwrap();
    cluster.signal("supervisor", Signal::SIGKILL);
    assert!(uses("absent"));
    cluster.run("kubus up");
    guards(1, "Undone");
    assert!(uses("present"));
    assert!(cluster.fails("kubus --as=ci rollout status deployment/web").contains("was taken back"));

    apply("from-git");
    assert!(cluster.fails("kubus rollout status deployment/web").contains("taken back"));
    guards(2, "Undone");
    assert!(uses("present") && cluster.run("kubus describe deployment web").contains("ReleaseUndone"));
    let repeated = cluster.kubus(&["--as=ci", "apply", "--server-side", "-f", &file("from-git")]);
    assert!(text(&repeated.stderr).contains("has taken this release back before"));
    assert!(guards(3, "Kept").contains("applied again") && uses("from-git"));
    apply("present");
    guards(4, "Healthy");
    cluster.run("kubus --as=ci rollout status deployment/web");

    apply("revoked");
    cluster.run("kubus delete rolebinding ci");
    assert!(guards(5, "Kept").contains("cannot update") && uses("revoked"));
}

#[test]
fn repeated_command_reports_the_undo_by_the_first_guard() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    let file = |settings: &str| cluster.manifest("web.yaml", &WEB.replace("SETTINGS", settings));
    cluster.run("kubus create configmap present");
    cluster.run(&format!("kubus apply --wait -f {}", file("present")));

    let release = ["apply", "--undo-on-failure", "-f", &file("absent")];
    let mut pipeline = cluster.command(&release).stdout(Stdio::null()).spawn().unwrap();
    cluster.wait_for("kubus get releaseguards", TIMEOUT, |table| table.contains("Running"));
    pipeline.kill().unwrap();
    pipeline.wait().unwrap();
    let repeated = cluster.kubus(&release);
    let progress = text(&repeated.stderr);
    assert!(repeated.status.code() == Some(2) && progress.contains("its first guard"), "{progress}");
    assert!(cluster.run("kubus get deployment web -o jsonpath={.spec}").contains("present"));
    cluster.wait_for("kubus get releaseguards -o jsonpath={.items[*].status.outcome}", TIMEOUT, |all| {
        all.trim() == "Undone"
    });
}

#[test]
fn guard_leaves_the_rollback_to_a_waiting_helm() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    let chart = tempfile::tempdir().unwrap();
    std::fs::create_dir(chart.path().join("templates")).unwrap();
    std::fs::write(chart.path().join("Chart.yaml"), "{apiVersion: v2, name: web, version: 1.0.0}").unwrap();
    std::fs::write(chart.path().join("templates/web.yaml"), WEB.replace("SETTINGS", "'{{ .Values.settings }}'"))
        .unwrap();
    let (_, helm) = kubus_tests::tools::versions("helm").pop().unwrap();
    let upgrade = |flags: &str| {
        let mut command = Command::new(&helm);
        command.env("KUBECONFIG", cluster.kubeconfig()).args(["upgrade", "--install", "web"]).arg(chart.path());
        command.args(flags.split(' ')).output().unwrap()
    };
    cluster.run("kubus create configmap present");
    assert!(upgrade("--set=settings=present --wait").status.success());

    let errors = text(&upgrade("--set=settings=absent --atomic --timeout=45s").stderr);
    assert!(errors.contains("has been rolled back"), "{errors}");
    assert!(cluster.run("kubus get releaseguards -o json").contains("Helm is waiting"));
    cluster.wait_for("kubus get releaseguards", TIMEOUT, |table| !table.contains("Running"));

    assert!(upgrade("--set=settings=unawaited").status.success());
    cluster.wait_for("kubus get deployment web -o jsonpath={.spec}", TIMEOUT, |spec| spec.contains("present"));
}
