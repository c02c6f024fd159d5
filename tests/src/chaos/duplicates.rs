//! Checks all hosts once per second for duplicates: no pod name may run on two hosts or with two UIDs, and no container
//! may run twice. This also holds during a partition, when a host's pods keep running and their names must not be
//! reused.

use crate::testbed::Host;
use anyhow::{Context, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a Docker request. A daemon that exceeds it is probably frozen, and is skipped in this round.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of violations reported.
const VIOLATIONS_LIMIT: usize = 50;
/// The name of a pod's sandbox container, which is ignored.
const SANDBOX: &str = "POD";

/// A running container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Container {
    id: String,
    host: String,
    /// Namespace and name of its pod.
    pod: String,
    uid: String,
    /// Its name in the pod.
    name: String,
}

/// Checks for duplicates in a background thread.
pub struct DuplicateMonitor {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<(usize, Vec<String>)>,
}

impl DuplicateMonitor {
    /// Starts the monitor. Reported times are relative to this call.
    pub fn start(hosts: &[Host]) -> Self {
        let (stop, hosts) = (Arc::new(AtomicBool::new(false)), hosts.to_vec());
        let is_over = stop.clone();
        Self { stop, thread: std::thread::spawn(move || monitor(&hosts, &is_over)) }
    }

    /// Returns the number of checks and the violations.
    pub fn stop(self) -> (usize, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap_or_else(|_| {
            (0, vec!["cannot verify that nothing runs twice: the monitor thread panicked".to_owned()])
        })
    }
}

fn monitor(hosts: &[Host], is_over: &AtomicBool) -> (usize, Vec<String>) {
    let (began, mut checks, mut before) = (Instant::now(), 0, BTreeSet::new());
    // Report each duplicate once, with the time when it was first seen.
    let mut found: BTreeMap<String, Duration> = BTreeMap::new();
    while !is_over.load(Ordering::Relaxed) {
        let at = Instant::now();
        // Skip hosts that are powered off or frozen.
        let responses: Vec<Vec<Container>> = hosts.iter().filter_map(|host| running(host).ok()).collect();
        checks += usize::from(!responses.is_empty());
        let now: BTreeSet<Container> = responses.into_iter().flatten().collect();
        for duplicate in duplicates(&before, &now) {
            if found.len() < VIOLATIONS_LIMIT {
                found.entry(duplicate).or_insert(at - began);
            }
        }
        before = now;
        std::thread::sleep(INTERVAL.saturating_sub(at.elapsed()));
    }
    let mut violations: Vec<(Duration, String)> = found.into_iter().map(|(duplicate, at)| (at, duplicate)).collect();
    violations.sort();
    let mut violations: Vec<String> =
        violations.iter().map(|(at, text)| format!("at {:.1} s {text}", at.as_secs_f32())).collect();
    if checks == 0 {
        violations.push("cannot verify that nothing runs twice: no Docker daemon responded".to_owned());
    }
    (checks, violations)
}

/// Lists a host's containers over the Docker socket. Running the `docker` CLI would cost more than the rest of the
/// check.
fn running(host: &Host) -> anyhow::Result<Vec<Container>> {
    let mut socket = UnixStream::connect(host.docker_host().trim_start_matches("unix://"))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    // With HTTP/1.0 the response is not chunked and ends at EOF.
    socket.write_all(b"GET /containers/json HTTP/1.0\r\nHost: docker\r\n\r\n")?;
    let mut response = String::new();
    socket.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("truncated response")?;
    ensure!(head.lines().next().is_some_and(|line| line.contains(" 200 ")), "{head}");
    let all: Vec<Value> = serde_json::from_str(body)?;
    Ok(all.iter().filter_map(|one| container(&host.name, one)).collect())
}

fn container(host: &str, value: &Value) -> Option<Container> {
    let label = |name: &str| value["Labels"][name].as_str();
    let name = label("io.kubernetes.container.name").filter(|name| *name != SANDBOX)?;
    Some(Container {
        id: value["Id"].as_str()?.to_owned(),
        host: host.to_owned(),
        pod: format!("{}/{}", label("io.kubernetes.pod.namespace")?, label("io.kubernetes.pod.name")?),
        uid: label("io.kubernetes.pod.uid")?.to_owned(),
        name: name.to_owned(),
    })
}

/// Finds duplicates. Hosts are queried in turn and a name may move in between, so only containers seen in two
/// consecutive checks are known to have overlapped.
fn duplicates(before: &BTreeSet<Container>, now: &BTreeSet<Container>) -> Vec<String> {
    let mut found = Vec::new();
    let lasting: Vec<&Container> = before.intersection(now).collect();
    for (place, one) in lasting.iter().enumerate() {
        for other in &lasting[place + 1..] {
            let is_other_pod = one.uid != other.uid || one.host != other.host;
            if one.pod == other.pod && (is_other_pod || one.name == other.name) {
                found.push(format!("pod {} runs twice: {one:?} and {other:?}", one.pod));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn seen(id: &str, host: &str, pod: &str, uid: &str, name: &str) -> Container {
        let labels = json!({"io.kubernetes.container.name": name, "io.kubernetes.pod.namespace": "default",
            "io.kubernetes.pod.name": pod, "io.kubernetes.pod.uid": uid});
        container(host, &json!({"Id": id, "Labels": labels})).expect("a container of a pod")
    }

    #[test]
    fn what_runs_twice_is_told() {
        let first = seen("1", "a", "set-0", "x", "main");
        for (is_double, other) in [
            (false, seen("2", "a", "set-0", "x", "sidecar")),
            (false, seen("2", "b", "set-1", "y", "main")),
            // One container twice, one pod on two hosts, one name for two pods.
            (true, seen("2", "a", "set-0", "x", "main")),
            (true, seen("2", "b", "set-0", "x", "sidecar")),
            (true, seen("2", "b", "set-0", "y", "main")),
        ] {
            let both = BTreeSet::from([first.clone(), other.clone()]);
            assert_eq!(duplicates(&both, &both).len(), usize::from(is_double), "{other:?}");
            // One may have ended before the other began.
            assert!(duplicates(&BTreeSet::from([first.clone()]), &both).is_empty(), "{other:?}");
        }
        assert!(container("a", &json!({"Id": "1", "Labels": {"io.kubernetes.container.name": SANDBOX}})).is_none());
    }
}
