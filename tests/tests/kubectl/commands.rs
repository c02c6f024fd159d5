//! kubectl's habits and flags against a cluster.

use super::{kubectl, stdout};
use kubus_tests::Cluster;
use kubus_tests::cluster::text;
use std::process::Command;

const WEB: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 0.0
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: c
        image: app
        env:
        - {name: A, value: first}
        - {name: B, value: other}
";
const DNS: &str = "\
apiVersion: v1
kind: Service
metadata: {name: dns}
spec:
  type: NodePort
  ports:
  - {name: udp, port: 53, protocol: UDP}
";

/// Command lines that change nothing, and whose output and exit code are kubectl's.
const SAME: &[&str] = &[
    "-o name get deploy,svc",
    "-f m-*.yaml -o NAME get",
    "get -f m-[^w]??.yaml -o yaml -o name",
    "get -f none-*.yaml",
    "get svc --all_namespaces -o name --field-selector metadata.name=dns",
    "create -f m-dns.yaml --dry-run=true -o JSON",
    "create cm x --from-file=m-dns.yaml,key=m-web.yaml --from-literal -a=b --dry-run=client -o jsonpath={.data}",
    "rollout --watch=false status deploy/web --revision=7",
    "taint node --all a=b:NoSchedule --validate=warn --dry-run=server -o name",
    "api-resources --api-group=apps --sort-by=name -o yaml",
    "edit svc/dns -o name",
    "edit svc/dns -o kyaml",
];

/// A program in the cluster's home, with the administrator's credentials.
struct Client<'a>(&'a Cluster, fn(&Cluster) -> Command);

impl Client<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = self.1(self.0);
        command.current_dir(self.0.home()).args(line.split(' ')).env("KUBE_EDITOR", "true");
        command
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        stdout(&mut self.command(line))
    }
}

#[test]
fn habits_flags_and_repeated_merge_keys_work_against_a_cluster() {
    let cluster = Cluster::up(&["--runtime", "sim", "--nodes", "1"]);
    let kubus = Client(&cluster, |cluster| cluster.command(&[]));
    let kubectl = Client(&cluster, |cluster| {
        let mut command = kubectl(cluster.home());
        command.env("KUBECONFIG", cluster.kubeconfig()).env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command
    });
    cluster.manifest("m-web.yaml", WEB);
    cluster.manifest("m-dns.yaml", DNS);
    kubus.run("apply -f m-*.yaml");
    for line in SAME {
        let [expected, actual] = [&kubectl, &kubus].map(|client| client.command(line).output().expect("it runs"));
        let [expected_result, result] = [&expected, &actual].map(|output| (output.status.code(), text(&output.stdout)));
        assert_eq!(result, expected_result, "{line}\n{}{}", text(&actual.stderr), text(&expected.stderr));
    }
    // kubectl crashes on this flag.
    let wait = |kind: &str| kubus.command(&format!("wait --local -f m-dns.yaml --for=jsonpath={{.kind}}={kind}"));
    assert_eq!(stdout(&mut wait("Service")), "service/dns condition met\n");
    assert!(!wait("Pod").output().expect("kubus runs").status.success());
    edit_and_record_agree(&kubus, &kubectl);
    repeated_merge_keys_are_applied(&kubus, &kubectl);
    let metrics = kubus.command("get --raw /metrics").output().expect("kubus runs");
    assert!(!metrics.status.success() && text(&metrics.stderr).contains("kubus proxy"), "{metrics:?}");
}

fn edit_and_record_agree(kubus: &Client<'_>, kubectl: &Client<'_>) {
    let [expected, actual] = [(kubectl, "kubectl"), (kubus, "kubus")].map(|(client, name)| {
        kubus.run("create configmap edited --from-literal=a=old");
        // The editor changes the value only if its line ends with CR.
        let mut edit = client.command("edit cm/edited --windows-line-endings -o yaml --record");
        let printed = stdout(edit.env("KUBE_EDITOR", r"sed -i 's/old\r$/new\r/'"));
        let stored = kubectl.run("get cm/edited -o jsonpath={.data}{.metadata.annotations}");
        kubus.run("delete cm/edited");
        let (_, command) = stored.split_once(name).unwrap_or_else(|| panic!("no change cause: {stored}"));
        (
            printed.contains("a: new"),
            stored.contains(r#""a":"new""#),
            command.split_once(' ').map(|(_, rest)| rest.to_owned()),
        )
    });
    assert_eq!(actual, expected);
    assert!(actual.1, "the edit is stored");
}

/// kubectl loses or keeps the wrong item here, so only its `get` is used.
fn repeated_merge_keys_are_applied(kubus: &Client<'_>, kubectl: &Client<'_>) {
    let apply = |manifest: &str, jsonpath: &str| {
        kubus.0.manifest("next.yaml", manifest);
        assert!(kubus.run("apply -f next.yaml").ends_with(" configured\n"), "{manifest}");
        assert!(kubus.run("apply -f next.yaml").ends_with(" unchanged\n"), "{manifest}");
        kubectl.run(&format!("get -f next.yaml -o jsonpath={jsonpath}"))
    };
    let node_port = || kubectl.run("get svc/dns -o jsonpath={.spec.ports[0].nodePort}");
    let (allocated, both) = (node_port(), format!("{DNS}  - {{name: tcp, port: 53}}\n"));
    assert_eq!(apply(&both, "{.spec.ports[*].protocol}"), "UDP TCP");
    assert_eq!(node_port(), allocated);
    assert_eq!(apply(&both.replace("  - {name: udp, port: 53, protocol: UDP}\n", ""), "{.spec.ports[*].name}"), "tcp");

    kubectl.run("set env deploy/web C=foreign");
    assert_eq!(
        apply(&format!("{WEB}        - {{name: A, value: last}}\n"), "{.spec..env[*].value}"),
        "first other last foreign"
    );
    assert_eq!(apply(WEB, "{.spec..env[*].value}"), "first other foreign");
}
