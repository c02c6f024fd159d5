//! Problems on real clusters, and their way to Alertmanager and a webhook.

use kubus_tests::{Cluster, images, tools};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::io::Write;
use std::net::TcpStream;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(240);
/// In the test's own network.
const ALERTMANAGER: &str = "127.0.0.1:9093";
const WEBHOOK: &str = "127.0.0.1:9094";

struct Alertmanager(Child);

impl Alertmanager {
    fn start(cluster: &Cluster) -> Self {
        let config = cluster.manifest("alertmanager.yaml", "{route: {receiver: none}, receivers: [{name: none}]}");
        let mut command = Command::new(tools::require("prometheus-alertmanager"));
        command.args(["--config.file", &config, "--web.listen-address", ALERTMANAGER, "--cluster.listen-address="]);
        let server = Self(command.arg("--storage.path").arg(cluster.home().join("alerts")).spawn().expect("it runs"));
        cluster.wait("Alertmanager", SOON, || TcpStream::connect(ALERTMANAGER).ok());
        server
    }

    /// The firing alerts about objects of a kind.
    fn alerts(&self, kind: &str) -> Vec<Value> {
        let mut stream = TcpStream::connect(ALERTMANAGER).expect("a connection");
        write!(stream, "GET /api/v2/alerts?filter=kind%3D{kind} HTTP/1.0\r\n\r\n").expect("a request");
        let response = std::io::read_to_string(stream).expect("a response");
        serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect(&response)
    }
}

impl Drop for Alertmanager {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

#[test]
fn crash_loop_reaches_alertmanager_and_only_its_own_tenant() {
    images::ensure();
    let cluster = Cluster::up(&[]);
    cluster.run("create namespace shop");
    cluster.run("create rolebinding jane -n shop --clusterrole=admin --user=jane");
    let started = Instant::now();
    cluster.run("create deployment web -n shop --image=busybox:1.36 -- sh -c 'echo hunter$((1+1)) >/dev/termination-log; echo hunter$((1+2)); exit 1'");
    cluster.run(&format!("notify set alerts --type alertmanager --url http://{ALERTMANAGER}"));
    cluster.run("notify set alerts --cluster-name production");
    assert!(cluster.fails("notify test alerts").contains("refused"));
    let alertmanager = Alertmanager::start(&cluster);
    cluster.run("notify test alerts");
    assert_eq!(alertmanager.alerts("Receiver").len(), 1);
    cluster.run("create rolebinding joe --clusterrole=admin --user=joe");

    let alert = cluster.wait("the alert", SOON, || alertmanager.alerts("Deployment").pop());
    println!("{:?} after the creation: {alert:#}", started.elapsed());
    assert_eq!(["cluster", "name", "severity"].map(|label| &alert["labels"][label]), ["production", "web", "critical"]);
    for (annotation, expected) in
        [("description", "exited with code 1"), ("change", "was created by"), ("next", "kubus logs")]
    {
        assert!(alert["annotations"][annotation].to_string().contains(expected), "{alert}");
    }
    let stored = cluster.run("get problems --field-selector spec.object.namespace=shop -o json");
    assert!(stored.contains("exited with code 1"), "{stored}");
    assert!(!stored.contains("hunter2") && !stored.contains("hunter3"), "{stored}");
    let id = alert["labels"]["id"].as_str().expect("an ID");
    let details = cluster.wait_for(&format!("problems {id} -n shop --as jane"), SOON, |out| out.contains("hunter3"));
    assert!(
        ["Restarts:", "BackOff: ", "Create by kubernetes-admin"].iter().all(|part| details.contains(part)),
        "{details}"
    );
    assert!(cluster.run("problems -n default --as joe").starts_with("No open problems"));
    for line in [
        "problems -n shop --as joe",
        "get problems --as jane",
        "notify list --as jane",
        "notify silence -n shop --for 1h --as jane",
    ] {
        assert!(cluster.fails(line).contains("forbidden"), "{line}");
    }
    assert!(cluster.fails("problems --as jane").contains("add: -n NAMESPACE"));
    assert!(cluster.run("notify silence deploy/web -n shop --for 1h").contains("covers 1 of"));
    cluster.wait_for("problems", SOON, |out| out.contains("Silenced"));
    let metrics = cluster.run("get --raw /metrics/controllers-1 --tls-server-name=localhost");
    assert!(metrics.contains(&format!(r#"kubus_problem_open{{id="{id}",namespace="shop""#)), "{metrics}");
    assert!(metrics.contains("kubus_problem_state_known 1"), "{metrics}");

    cluster.run(&format!("delete problem {id} --wait=false"));
    cluster.wait_for("get problems", SOON, |out| out.contains(id));
    cluster.signal("controllers-1", Signal::SIGKILL);
    // Saves the wait for the Lease to grow old.
    cluster.run(r#"patch lease kube-controller-manager -n kube-system -p '{"spec":{"renewTime":"2020-01-01T00:00:00.000000Z"}}'"#);
    let tenant = cluster.run("get --raw /kubus/v1/problems?namespace=default --as joe");
    assert!(tenant.contains(r#""since":"2020-01-01T00:00:00Z""#), "{tenant}");
    assert!(cluster.fails("problems").contains("unknown since 2020-01-01T00:00:00Z"));
}

#[test]
fn dead_node_and_member_are_reported_once_through_an_outage_and_a_restart_but_not_by_a_copy() {
    kubus_tests::require::sandbox();
    let cluster = Cluster::up(&["--runtime", "sim", "--nodes", "1", "--node-name", "one", "--control-planes", "3"]);
    let alertmanager = Alertmanager::start(&cluster);
    cluster.run(&format!("notify set alerts --type alertmanager --url http://{ALERTMANAGER}"));
    cluster.run(&format!("notify set hook --type webhook --url http://{WEBHOOK} --severity critical"));
    for number in 0..5 {
        cluster.run(&format!("create deployment web-{number} --image=web --replicas=2"));
    }
    cluster.run("wait deployment --all --for=condition=Available --timeout=4m");
    cluster.signal("nodeagent-sim", Signal::SIGKILL);
    cluster.signal("apiserver-3", Signal::SIGKILL);
    cluster.wait("the member's alert", SOON, || alertmanager.alerts("Check").pop());
    cluster.wait_for("why", SOON, |out| out.contains("\ncheck/member"));
    assert!(!cluster.run("why -n default").contains("check/"));
    cluster.wait("the failing receiver", SOON, || cluster.fails("status").contains("receiver hook").then_some(()));
    let problems = crate::webhook::listen(WEBHOOK);
    let next_two = || {
        let describe = |problem: Value| format!("{} {}", problem["finding"]["reason"], problem["resolved"].is_string());
        let mut both = [(); 2].map(|()| describe(problems.recv_timeout(SOON).expect("a notification")));
        both.sort();
        both.join(", ")
    };
    assert_eq!(next_two(), r#""MemberUnreachable" false, "NodeUnreachable" false"#);
    cluster.wait_for("problems -o json", SOON, |out| !out.contains("\"pending\""));
    assert_eq!(cluster.json("problems -n default")["items"][0]["affected"].as_array().map(Vec::len), Some(5));

    cluster.signal("controllers-1", Signal::SIGKILL);
    cluster.run("up");
    assert_eq!(next_two(), r#""MemberUnreachable" true, "NodeUnreachable" true"#);
    cluster.wait("the alert's end", SOON, || alertmanager.alerts("Node").is_empty().then_some(()));
    assert!(cluster.run("problems --since 1d").contains("Resolved"));

    let backup = cluster.home().join("copy.backup").display().to_string();
    cluster.run(&format!("backup create {backup}"));
    cluster.run("down");
    let copy_keys = |home: &std::path::Path| {
        std::fs::create_dir_all(home).expect("a home");
        assert!(Command::new("cp").arg("-a").arg(cluster.home().join("pki")).arg(home).status().expect("cp").success());
    };
    let copy = Cluster::up_prepared(copy_keys, &["--runtime", "sim", "--restore", &backup, "--drill"]);
    assert!(copy.run("get namespace kube-system -o yaml").contains("kubus.io/held"));
    assert!(copy.fails("notify test hook").contains("restored from"));
    assert_eq!(problems.try_recv().ok(), None);
    copy.run(&format!("notify set hook --url http://{WEBHOOK}"));
    copy.run("notify test hook");
}

#[test]
fn undone_release_is_in_every_list_and_is_sent() {
    kubus_tests::require::sandbox();
    let cluster = Cluster::up(&["--runtime", "sim"]);
    let messages = crate::webhook::listen(WEBHOOK);
    cluster.run(&format!("notify set hook --type webhook --url http://{WEBHOOK}"));
    cluster.run("create deployment web --image=web:1");
    cluster.run("rollout status deployment/web");
    cluster.run("annotate deployment web kubus.io/undo-on-failure=10s");
    cluster.run("set image deployment/web web=missing:2");
    let undo = loop {
        let problem = messages.recv_timeout(SOON).expect("a notification");
        if problem["finding"]["reason"] == "ReleaseUndone" {
            break problem;
        }
    };
    assert!(undo["finding"]["summary"].to_string().contains("taken back the release of deployment/web"), "{undo}");
    let id = undo["id"].as_str().expect("an ID");
    cluster.run("create rolebinding joe --clusterrole=view --user=joe");
    for line in ["problems", "why", "status", "why -n default --as joe"] {
        let out = cluster.run(line);
        assert!(out.contains(id), "{line}: {out}");
    }
    assert!(!cluster.run("why -n kube-system").contains(id));
    assert!(["why -n typo", "problems -n typo"].iter().all(|line| cluster.fails(line).contains("not found")));
    cluster.run("create role lister --verb=list --resource=pods,events");
    cluster.run("create rolebinding ann --role=lister --user=ann");
    let [full, narrow] = ["joe", "ann"].map(|user| cluster.run(&format!("problems -n default -o json --as {user}")));
    assert!(full.contains("missing:2") && narrow.contains(id) && !narrow.contains("missing:2"), "{full}{narrow}");
    cluster.run("set image deployment/web web=web:3");
    cluster.wait_for("why", SOON, |out| !out.contains(id));
}
