//! Hundreds of simulated nodes in one process: pods are placed, spread, and a restarted scheduler takes over.

use kubus_tests::Cluster;
use kubus_tests::cluster::program;
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(120);

#[test]
fn hundreds_of_nodes_run_a_deployment_over_the_death_of_scheduler_and_controllers() {
    let cluster = Cluster::up(&["--control-planes", "3", "--nodes", "200", "--runtime", "sim"]);
    cluster.run("kubectl create deployment wide --image=nginx --replicas=400");
    cluster.run("kubectl rollout status deployment/wide --timeout=120s");
    let pods = cluster.json("kubectl get pods");
    let mut by_node: BTreeMap<&str, usize> = BTreeMap::new();
    for pod in pods["items"].as_array().expect("pods") {
        *by_node.entry(pod["spec"]["nodeName"].as_str().expect("bound")).or_default() += 1;
    }
    assert_eq!(by_node.values().sum::<usize>(), 400);
    assert!(by_node.len() == 200 && by_node.values().all(|n| *n <= 4), "spread over all nodes: {by_node:?}");

    for (lease, process) in [("kube-scheduler", "scheduler"), ("kube-controller-manager", "controllers")] {
        let holder =
            cluster.run(&format!("kubectl get lease {lease} -n kube-system -o 'jsonpath={{.spec.holderIdentity}}'"));
        // `scheduler-1_<uuid>`: the process and its start.
        let name = holder.split('_').next().unwrap_or_default();
        assert!(name.starts_with(process), "{holder}");
        cluster.signal(name, Signal::SIGKILL);
    }
    cluster.run("kubus up");
    cluster.run("kubectl scale deployment/wide --replicas=500");
    cluster.run("kubectl rollout status deployment/wide --timeout=120s");
    cluster.run("kubectl delete deployment wide");
    cluster.wait_for("kubectl get pod --no-headers", SOON, str::is_empty);
}

/// A process that stands for some nodes; they are lost with it.
struct Half(std::process::Child);

impl Half {
    fn start(cluster: &Cluster, name: &str, nodes: &[String]) -> Self {
        let folder = cluster.home().join(name);
        std::fs::create_dir_all(&folder).expect("a folder");
        for node in nodes {
            let file = format!("node:{node}.json");
            std::fs::copy(cluster.home().join("credentials").join(&file), folder.join(&file)).expect("credentials");
        }
        let mut agents = std::process::Command::new(program("kubus-nodeagent"));
        agents.arg("--sim-credentials-dir").arg(&folder).arg("--data-dir").arg(folder.join("data"));
        agents.args(["--runtime", "sim", "--cluster", name]);
        let log = std::fs::File::create(cluster.home().join("logs").join(format!("{name}.log"))).expect("a log");
        Self(agents.stderr(log).spawn().expect("agents start"))
    }
}

impl Drop for Half {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

#[test]
fn fifty_nodes_are_lost_at_once_and_no_healthy_one_with_them() {
    let cluster = Cluster::up(&["--nodes", "100", "--runtime", "sim"]);
    cluster.run("kubectl create deployment wide --image=nginx --replicas=100");
    cluster.run("kubectl rollout status deployment/wide --timeout=120s");
    let names = cluster.run("kubectl get nodes -o name");
    let names: Vec<String> = names.lines().map(|name| name.trim_start_matches("node/").to_owned()).collect();
    let ready = |out: &str| out.lines().filter(|line| line.contains(" Ready ")).count();
    // The same nodes, in two processes. All are given up before, since "Ready" would be the word of the old process
    // otherwise, while a slow machine still starts the new ones.
    cluster.signal("nodeagent-sim", Signal::SIGKILL);
    cluster.wait_for("kubectl get nodes --no-headers", SOON, |out| ready(out) == 0);
    let (one, other) = names.split_at(50);
    let _healthy = Half::start(&cluster, "healthy", one);
    let lost = Half::start(&cluster, "lost", other);
    cluster.wait_for("kubectl get nodes --no-headers", SOON, |out| ready(out) == 100);

    drop(lost);
    let is_healthy = |out: &str| {
        let healthy = |name: &String| out.lines().any(|l| l.split_whitespace().take(2).eq([name.as_str(), "Ready"]));
        assert!(one.iter().all(healthy), "a healthy node was lost:\n{out}");
    };
    cluster.wait_for("kubectl get nodes --no-headers", SOON, |out| {
        is_healthy(out);
        ready(out) == 50
    });
    // New pods go to those that are left.
    cluster.run("kubectl create deployment later --image=nginx --replicas=50");
    cluster.run("kubectl rollout status deployment/later --timeout=120s");
    is_healthy(&cluster.run("kubectl get nodes --no-headers"));
    let _back = Half::start(&cluster, "lost", other);
    cluster.wait_for("kubectl get nodes --no-headers", SOON, |out| ready(out) == 100);
}
