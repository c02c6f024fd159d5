//! A rolling upgrade from the last release, under load and with running pods. Needs root.
#![allow(clippy::unwrap_used)]

use kubus_tests::chaos::workload::{CLIENTS, PAUSE, Workload};
use kubus_tests::chaos::{self, pods};
use kubus_tests::cluster::program;
use kubus_tests::history;
use kubus_tests::testbed::{Host, Size, Testbed};
use std::path::PathBuf;
use std::time::Duration;

/// The directory with the last release's binaries and `host.sh`.
const LAST_RELEASE: &str = "KUBUS_LAST_RELEASE";
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The volumes of a keeper that it can write to.
const WRITABLE: [&str; 4] = ["/scratch", "/memory", "/part", "/claim"];

/// A pod on every host with each kind of volume, which serves one of them. It exits when `/tmp/exit` appears.
const KEEPER: &str = r#"
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $NAME},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: $NAME, labels: {app: keeper}}, spec: {
  nodeSelector: {kubernetes.io/hostname: $NAME}, terminationGracePeriodSeconds: 1,
  containers: [{name: keeper, image: busybox,
    command: [sh, -c, "httpd -p 80 -h /settings; until test -f /tmp/exit; do sleep 1; done"],
    volumeMounts: [{name: scratch, mountPath: /scratch}, {name: scratch, mountPath: /part, subPath: part},
      {name: memory, mountPath: /memory}, {name: claim, mountPath: /claim}, {name: settings, mountPath: /settings}]}],
  volumes: [{name: scratch, emptyDir: {}}, {name: memory, emptyDir: {medium: Memory}},
    {name: claim, persistentVolumeClaim: {claimName: $NAME}}, {name: settings, configMap: {name: settings}}]}}
---"#;
/// The policy must keep admitting the keepers' traffic to each other and to DNS.
const SHARED: &str = "
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {stage: before}}
---
{apiVersion: v1, kind: Service, metadata: {name: keeper}, spec: {selector: {app: keeper}, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: keeper}, spec: {
  podSelector: {matchLabels: {app: keeper}}, policyTypes: [Egress], egress: [{to: [{podSelector: {}},
    {namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}]}]}}
";
/// A static pod restarts if the hash of its manifest changes, as it might with another YAML reader.
const STATIC_POD: &str = "
{apiVersion: v1, kind: Pod, metadata: {name: static}, spec: {
  containers: [{name: server, image: nginx, resources: {limits: {cpu: 1.0}, requests: {cpu: 0.01}}}]}}
";

fn shell(testbed: &Testbed, host: &Host, script: &str) -> anyhow::Result<String> {
    testbed.kubus(&["exec", &host.name, "--", "sh", "-c", script])
}

fn wait_for_output(testbed: &Testbed, script: &str, expected: &str) {
    for host in &testbed.hosts {
        let what = format!("{expected:?} from `{script}` on {}", host.name);
        testbed.wait(&what, || Ok(shell(testbed, host, script)?.trim() == expected)).unwrap();
    }
}

fn start_keepers(testbed: &Testbed) {
    let keepers: String = testbed.hosts.iter().map(|host| KEEPER.replace("$NAME", &host.name)).collect();
    let file = testbed.hosts[0].folder.join("keepers.yaml");
    std::fs::write(&file, format!("# YAML{keepers}{SHARED}")).unwrap();
    testbed.kubus(&["apply", "-f", file.to_str().unwrap()]).unwrap();
    let write = format!("for volume in {}; do echo -n x >$volume/data || exit; done; echo done", WRITABLE.join(" "));
    wait_for_output(testbed, &write, "done");
}

fn start_static_pod(testbed: &Testbed, host: &Host) {
    let directory = host.home().join(format!("data/nodeagent-{}/manifests", host.name));
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join("static.yaml"), format!("# YAML{STATIC_POD}")).unwrap();
    let phase = ["get", "pod", &format!("static-{}", host.name), "-o", "jsonpath={.status.phase}"];
    testbed.wait("the static pod", || Ok(testbed.kubus(&phase)? == "Running")).unwrap();
}

/// Every keeper has its data, follows a change of its ConfigMap, and reaches the Service by name.
fn assert_keepers_work(testbed: &Testbed, stage: &str) {
    testbed
        .kubus(&["patch", "configmap", "settings", "-p", &format!(r#"{{"data": {{"stage": "{stage}"}}}}"#)])
        .unwrap();
    wait_for_output(testbed, &format!("cat {}/data", WRITABLE.join("/data ")), &"x".repeat(WRITABLE.len()));
    wait_for_output(testbed, "cat /settings/stage", stage);
    wait_for_output(testbed, "busybox timeout 5 wget -qO- http://keeper/stage", stage);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the binaries of the last release; `cargo xtask compat` runs it"]
async fn a_rolling_upgrade_fails_no_write_and_restarts_no_container() {
    let last = PathBuf::from(std::env::var_os(LAST_RELEASE).expect(LAST_RELEASE));
    let current = program("kubus").parent().unwrap().to_owned();
    let size = Size { control_planes: 3, workers: 1, has_engines: true, ..Size::default() };
    let testbed = Testbed::up(size, &last).unwrap();
    pods::begin(&testbed).unwrap();
    start_keepers(&testbed);
    start_static_pod(&testbed, &testbed.hosts[3]);
    assert_keepers_work(&testbed, "before");
    let containers = || testbed.hosts.iter().map(|host| pods::containers(host).unwrap()).collect::<Vec<_>>();
    let before = containers();
    let workload = Workload::start(&chaos::credentials(&testbed, 3).unwrap(), CLIENTS, PAUSE).await.unwrap();

    // The worker is second, so that both an older and a newer node meet API servers of both versions.
    for host in [0, 3, 1, 2].map(|index| &testbed.hosts[index]) {
        let old_version = host.kubus(&["--version"]).unwrap();
        host.upgrade(&current).unwrap();
        assert_ne!(host.kubus(&["--version"]).unwrap(), old_version);
        let running = host.running_programs().unwrap();
        assert!(running.iter().all(|binary| !binary.to_string_lossy().ends_with(" (deleted)")), "{running:?}");
        workload.wait_for_writes(WRITE_TIMEOUT).await.unwrap();
        pods::settle(&testbed).unwrap();
        assert_keepers_work(&testbed, &host.name);
        assert_eq!(containers(), before, "after the upgrade of {}", host.name);
    }

    let record = workload.stop().await;
    let (acknowledged, failed) = record.writes();
    let pause = record.write_unavailability(Duration::ZERO, record.length);
    println!("{acknowledged} writes acknowledged, {failed} failed; longest write unavailability {pause:?}");
    let mut violations = record.violations();
    violations.extend(history::check(&record.calls).err());
    assert_eq!((violations, failed), (Vec::new(), 0));

    // The new agent starts a container in a pod that the old one set up, and later removes that pod.
    for host in &testbed.hosts {
        // The container may exit before the command's status arrives.
        _ = shell(&testbed, host, "touch /tmp/exit");
    }
    let restarts = ["get", "pods", "-l", "app=keeper", "-o", "jsonpath={..restartCount}"];
    testbed.wait("one restart of each keeper", || Ok(testbed.kubus(&restarts)?.trim() == "1 1 1 1")).unwrap();
    assert_keepers_work(&testbed, "restarted");
    testbed.kubus(&["delete", "pods", "-l", "app=keeper", "--timeout=90s"]).unwrap();
    testbed.kubus(&["delete", "pvc", "--all", "--timeout=90s"]).unwrap();
    testbed.wait("the removal of the volumes", || Ok(testbed.kubus(&["get", "pv", "-o", "name"])?.is_empty())).unwrap();
}

#[test]
#[ignore = "needs the binaries of the last release; `cargo xtask compat` runs it"]
fn an_upgraded_hub_keeps_its_members_policies_and_pods() {
    let last = std::env::var(LAST_RELEASE).expect(LAST_RELEASE);
    crate::clusters::Shell::new().scenario(&format!("upgrade.sh {last}"));
}
