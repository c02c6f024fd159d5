//! A Deployment with default settings loses a host, and gets it back. Needs root.
#![allow(clippy::unwrap_used)]

use kubus_tests::cluster::program;
use kubus_tests::testbed::{Size, Testbed};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const REPLICAS: usize = 2;
/// What the manual promises.
const REPLACEMENT_LIMIT: Duration = Duration::from_secs(45);

#[derive(Debug, PartialEq)]
struct Pod {
    node: String,
    is_ready: bool,
    container: Value,
}

/// The pods that are not terminating, by name.
fn pods(testbed: &Testbed) -> anyhow::Result<BTreeMap<String, Pod>> {
    let list: Value = serde_json::from_str(&testbed.kubus(&["get", "pods", "-o", "json"])?)?;
    let mut pods = BTreeMap::new();
    for pod in list["items"].as_array().unwrap().iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()) {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let state = Pod {
            node: pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned(),
            is_ready: conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
            container: pod["status"]["containerStatuses"][0]["containerID"].clone(),
        };
        pods.insert(pod["metadata"]["name"].as_str().unwrap().to_owned(), state);
    }
    Ok(pods)
}

fn ready_on(pods: &BTreeMap<String, Pod>, node: &str) -> usize {
    pods.values().filter(|pod| pod.is_ready && pod.node == node).count()
}

#[test]
fn replicas_outlast_a_partition_return_after_a_power_cut_and_spread_out_again() {
    kubus_tests::require::sandbox();
    let size = Size { control_planes: 1, workers: 1, has_engines: true, ..Size::default() };
    let testbed = Testbed::up(size, program("kubus").parent().unwrap()).unwrap();
    let [survivor, worker] = &testbed.hosts[..] else { panic!("two hosts") };
    let wait = |what: &str, is_done: &dyn Fn(&BTreeMap<String, Pod>) -> bool| {
        testbed.wait(what, || Ok(is_done(&pods(&testbed)?))).unwrap_or_else(|error| panic!("{error:#}"));
    };
    let is_spread = |pods: &BTreeMap<String, Pod>| {
        pods.len() == REPLICAS && ready_on(pods, &survivor.name) == 1 && ready_on(pods, &worker.name) == 1
    };
    testbed.kubus(&["create", "deployment", "web", "--image=nginx:1.14.2", &format!("--replicas={REPLICAS}")]).unwrap();
    wait("a pod on each host", &is_spread);
    let original = pods(&testbed).unwrap();

    worker.unplug(true).unwrap();
    wait("the partitioned pod to turn not ready", &|pods| ready_on(pods, &worker.name) == 0);
    worker.unplug(false).unwrap();
    wait("the same pods and containers", &|pods| *pods == original);

    // Otherwise this machine's kernel would close the host's connections, which a power cut does not.
    worker.unplug(true).unwrap();
    let died = Instant::now();
    worker.power_off().unwrap();
    wait("the replacement", &|pods| ready_on(pods, &survivor.name) == REPLICAS);
    let outage = died.elapsed();
    println!("the replicas were back {outage:.1?} after the power cut");
    assert!(outage < REPLACEMENT_LIMIT, "{outage:?}");
    testbed.kubus(&["rollout", "status", "deployment/web", "--timeout=10s"]).unwrap();
    let diagnosis = testbed.kubus(&["why", "deployment/web"]).unwrap();
    assert!(diagnosis.contains(&format!("failed node {}", worker.name)), "{diagnosis}");

    // This stands for the eviction, which is five minutes away.
    let (stranded, _) = original.iter().find(|(_, pod)| pod.node == worker.name).unwrap();
    testbed.kubus(&["delete", "pod", stranded, "--wait=false"]).unwrap();
    worker.unplug(false).unwrap();
    worker.power_on().unwrap();
    testbed.wait("the worker", || Ok(testbed.ready_nodes()?.contains(&worker.name))).unwrap();
    let returned = Instant::now();
    wait("a pod on each host again", &|pods| {
        assert!(pods.values().filter(|pod| pod.is_ready).count() >= REPLICAS, "{pods:?}");
        is_spread(pods)
    });
    println!("the replicas were spread {:.1?} after the worker was Ready", returned.elapsed());
    let kept = pods(&testbed).unwrap();
    assert!(original.iter().any(|(name, pod)| kept.get(name) == Some(pod)), "the oldest pod stays: {kept:?}");
}
