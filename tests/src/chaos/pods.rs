//! Checks the pods and containers after all faults have been cleared.

use super::changes;
use crate::testbed::command::output;
use crate::testbed::{Host, Testbed};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// Replicas of the Deployment under test.
pub(super) const REPLICAS: usize = 6;
pub(super) const NAME: &str = "steady";

/// Tolerates a lost node indefinitely. By default, pods are evicted after five minutes.
const TOLERATIONS: &str = r#"{"spec": {"template": {"spec": {"tolerations": [
    {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"},
    {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute"}]}}}}"#;

/// Creates the Deployment and waits until its pods are ready.
pub fn begin(testbed: &Testbed) -> anyhow::Result<()> {
    super::kubus(testbed, &["create", "deployment", NAME, "--image=nginx:1.14.2", "--replicas=0"])?;
    super::kubus(testbed, &["patch", "deployment", NAME, "-p", TOLERATIONS])?;
    super::kubus(testbed, &["scale", "deployment", NAME, &format!("--replicas={REPLICAS}")])?;
    settle(testbed)
}

/// Waits until all nodes and all replicas of the Deployment are ready.
pub fn settle(testbed: &Testbed) -> anyhow::Result<()> {
    testbed.wait("all nodes", || Ok(testbed.ready_nodes()?.len() == testbed.hosts.len()))?;
    let wanted = format!("{REPLICAS}/{REPLICAS}");
    testbed.wait("the pods", || Ok(testbed.kubus(&["get", "deployment", NAME, "--no-headers"])?.contains(&wanted)))
}

/// Returns the problems that remain after recovery: missing replicas and stray containers.
pub fn check(testbed: &Testbed, has_engines: bool) -> Vec<String> {
    let settled = [settle(testbed), changes::settle(testbed)].into_iter().filter_map(Result::err);
    let settled = settled.map(|error| format!("{error:#}"));
    let strays = if has_engines { strays(testbed) } else { Ok(Vec::new()) };
    settled.chain(strays.unwrap_or_else(|error| vec![format!("{error:#}")])).collect()
}

/// A container's pod UID and name.
type Container = (String, String);

fn running(host: &Host) -> anyhow::Result<Vec<Container>> {
    let labels =
        ["io.kubernetes.pod.uid", "io.kubernetes.container.name"].map(|name| format!("{{{{.Label {name:?}}}}}"));
    let text = list(host, &["--filter", "label=io.kubernetes.pod.uid", "--format", &labels.join(" ")])?;
    let pair = |line: &str| line.split_once(' ').map(|(uid, name)| (uid.to_owned(), name.to_owned()));
    Ok(text.lines().filter_map(pair).collect())
}

fn list(host: &Host, arguments: &[&str]) -> anyhow::Result<String> {
    output(Command::new("docker").env("DOCKER_HOST", host.docker_host()).arg("ps").args(arguments))
}

/// Waits for the node agents to clean up, then returns the containers that are duplicates or belong to no pod on their
/// node.
pub fn strays(testbed: &Testbed) -> anyhow::Result<Vec<String>> {
    let mut last = Vec::new();
    let cleaned = testbed.wait("the removal of orphaned containers", || {
        let pods: Value = serde_json::from_str(&testbed.kubus(&["get", "pods", "-A", "-o", "json"])?)?;
        let mut by_node: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for pod in pods["items"].as_array().into_iter().flatten() {
            let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
            by_node.entry(node).or_default().extend(pod["metadata"]["uid"].as_str());
        }
        last = Vec::new();
        for host in &testbed.hosts {
            let mut seen = BTreeSet::new();
            for container in running(host)? {
                if !by_node.get(host.name.as_str()).is_some_and(|uids| uids.contains(container.0.as_str())) {
                    last.push(format!("{} runs the orphaned container {container:?}", host.name));
                }
                if !seen.insert(container.clone()) {
                    last.push(format!("{} runs {container:?} twice", host.name));
                }
            }
        }
        Ok(last.is_empty())
    });
    if last.is_empty() { cleaned.map(|()| last) } else { Ok(last) }
}

/// The hosts that run containers of any pod with this name.
pub fn hosts_of(testbed: &Testbed, pod: &str) -> anyhow::Result<Vec<String>> {
    let label = format!("label=io.kubernetes.pod.name={pod}");
    let mut found = Vec::new();
    for host in &testbed.hosts {
        if !list(host, &["--quiet", "--filter", &label])?.is_empty() {
            found.push(host.name.clone());
        }
    }
    Ok(found)
}

/// The IDs of a host's running containers.
pub fn containers(host: &Host) -> anyhow::Result<BTreeSet<String>> {
    Ok(list(host, &["--quiet"])?.lines().map(str::to_owned).collect())
}
