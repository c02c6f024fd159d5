//! The configuration file of `kubus up`, and the manifests directory.

use kubus_tests::Cluster;
use kubus_tests::cluster::program;
use kubus_tests::testbed::command::output;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const NAMESPACE: &str = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n";

fn config_map(value: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{namespace: shop, name: m}}\ndata: {{k: {value}}}\n")
}

#[test]
fn a_file_configures_the_host_and_its_manifests_stay_applied() {
    let cluster = Cluster::up(&["--runtime", "sim"]);
    std::fs::create_dir(cluster.home().join("manifests")).expect("a directory");
    // The namespace comes after the object that needs it.
    cluster.manifest("manifests/a.yaml", &config_map("one"));
    cluster.manifest("manifests/b,c.yaml", NAMESPACE);
    cluster.manifest("manifests/.a.yaml", "an editor's file");
    let file = cluster.manifest("config.yaml", "nodes: 3\nbackup-retention: 5\nmanifests-dir: manifests\n");
    cluster.run(&format!("kubus up --config {file} --nodes 2 --delete-data"));
    assert_eq!(cluster.run("kubus get nodes -o name").lines().count(), 2, "the flag overrides the file");
    let value = "kubus get configmap -n shop m -o jsonpath={.data.k}";
    assert_eq!(cluster.run(value), "one");

    let (printed, server) = (cluster.run("kubus up --print-config"), cluster.pid("apiserver-1"));
    assert!(printed.contains("\nbackup-retention: 5\n"), "{printed}");
    cluster.run(&format!("kubus up --config {}", cluster.manifest("printed.yaml", &printed)));
    assert_eq!((cluster.run("kubus up --print-config"), cluster.pid("apiserver-1")), (printed, server));

    // A broken file is reported, and does not hold back the others.
    let broken = cluster.manifest("manifests/0.yaml", "kind: [");
    cluster.manifest("manifests/a.yaml", &config_map("two"));
    cluster.wait_for(value, TIMEOUT, |value| value == "two");
    let status = || cluster.command(&["status"]).output().expect("kubus runs");
    cluster.wait("the problem", TIMEOUT, || String::from_utf8_lossy(&status().stderr).contains("0.yaml").then_some(()));
    // Its retries revert no edit to another file's object.
    cluster.run("kubus patch configmap -n shop m -p {\"data\":{\"k\":\"edited\"}}");
    cluster.manifest("manifests/c.yaml", &NAMESPACE.replace("shop", "later"));
    cluster.wait_for("kubus get namespaces -o name", TIMEOUT, |names| names.contains("/later"));
    assert_eq!(cluster.run(value), "edited");
    std::fs::remove_file(broken).expect("removed");
    cluster.wait("a healthy status", TIMEOUT, || status().status.success().then_some(()));

    for (command, content, expected) in [
        ("up", "nodes: 2\nbackup-retension: 1\n", "line 2: unknown field \"backup-retension\"; did you mean"),
        ("up", "node-arguments: [--max-pod=50]\n", "--max-pod'"),
        ("up", "manifests-dir: missing\n", "--manifests-dir: cannot read"),
        ("up", "history-retention: 7\n", "needs a unit"),
        ("up", "", "write {} into it"),
        ("up", "token: x\n", "run: kubus join --config"),
        ("join", "node-name: a\n", "has no field \"token\""),
        ("join", "token: x\npod-cidr: 10.1.0.0/16\n", "line 2: pod-cidr is set on the first host"),
    ] {
        let line = format!("kubus {command} --config {}", cluster.manifest("wrong.yaml", content));
        let error = cluster.fails(&line);
        assert!(error.contains(expected), "{error}");
        assert_eq!(cluster.fails(&format!("{line} --print-config")), error);
    }
    shorter_interval_is_announced_and_spares_earlier_backups(&cluster);
}

fn shorter_interval_is_announced_and_spares_earlier_backups(cluster: &Cluster) {
    let backups = || kubus_client::backups::list(&cluster.home().join("backups"));
    cluster.manifest("backups/scheduled-20200101T000000Z.backup", "");
    let earliest = backups().remove(0);
    let file = cluster.manifest("shorter.yaml", "backup-interval: 1s\nbackup-retention: 2\n");
    assert!(cluster.fails(&format!("kubus up --config {file}")).contains("add --delete-data"));
    let patch = r#"kubus patch clustersettings cluster --type=merge -p {"spec":{"backup-retention":2}}"#;
    assert!(cluster.fails(patch).contains("kubus up --backup-retention 2 --delete-data"));
    // The second command would announce nothing if the preview had saved the settings.
    for preview in ["--print-config=true", "--print-config=false"] {
        let output = cluster.kubus(&["up", "--config", &file, "--delete-data", preview]);
        let warnings = String::from_utf8_lossy(&output.stderr);
        for expected in ["from 1h to 1s", "backup-retention goes from 5 to 2"] {
            assert!(output.status.success() && warnings.contains(expected), "{warnings}");
        }
    }
    let before = backups();
    let later = cluster.wait("a backup", TIMEOUT, || backups().pop().filter(|last| !before.contains(last)));
    cluster.wait("its expiry", TIMEOUT, || (!backups().contains(&later)).then_some(()));
    assert!(backups().contains(&earliest));
}

#[test]
fn every_flag_of_the_node_agent_is_a_setting_or_set_by_kubus_up() {
    let flags = |binary: &str, arguments: &[&str]| -> BTreeSet<String> {
        let help = output(Command::new(program(binary)).args(arguments)).expect("help");
        let names = help.lines().filter_map(|line| line.strip_prefix("      --")?.split([' ', '[']).next());
        names.map(str::to_owned).collect()
    };
    let settings = flags("kubus", &["up", "--help"]);
    let agent = flags("kubus-nodeagent", &["--help"]);
    let others: Vec<&str> =
        agent.difference(&settings).map(String::as_str).filter(|name| !name.starts_with("sim-")).collect();
    let expected = "check close-pods cluster-dns cluster-network data-dir docker-socket gateway node node-ip own-address \
        pod-cidr-network private";
    assert_eq!(others.join(" "), expected);
}
