//! Random histories: caches lag, answers are lost, pods end, fail and are deleted, and still each end counts once.

use super::tracking;
use crate::simulation::Simulation;
use kubus_client::BusError;
use kubus_proto::kinds::{job, pod};
use kubus_proto::pod::json::is_finished;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const HISTORIES: u64 = 60;
const STEPS: usize = 400;

/// What really happened to pods that were to be counted.
#[derive(Default)]
struct Truth {
    succeeded: BTreeSet<String>,
    failed: BTreeSet<String>,
}

fn text<'v>(value: &'v Value, key: &str) -> &'v str {
    value["metadata"][key].as_str().unwrap_or_default()
}

fn is_tracked(pod: &Value) -> bool {
    pod["metadata"]["finalizers"].as_array().is_some_and(|all| all.contains(&json!(tracking::FINALIZER)))
}

/// One thing that may happen to a pod.
fn live(simulation: &mut Simulation, random: &mut StdRng, truth: &mut Truth) {
    let pods = simulation.list(&pod::ROW);
    if pods.is_empty() {
        return;
    }
    let pod = &pods[random.random_range(0..pods.len())];
    let (name, uid) = (text(pod, "name").to_owned(), text(pod, "uid").to_owned());
    let is_deleting = !pod["metadata"]["deletionTimestamp"].is_null();
    let mut end = |simulation: &mut Simulation, phase: &str| {
        simulation.patch(&pod::ROW, "ns", &name, json!({"status": {"phase": phase}}));
        let ends = if phase == "Failed" { &mut truth.failed } else { &mut truth.succeeded };
        if is_tracked(pod) {
            ends.insert(uid.clone());
        }
    };
    if is_deleting {
        if !is_finished(pod) && is_tracked(pod) {
            end(simulation, "Failed");
        }
        simulation.tend(&simulation.get(&pod::ROW, "ns", &name).expect("it is there"), "n1");
    } else if pod["status"]["conditions"].is_null() {
        simulation.tend(pod, "n1");
    } else if !is_finished(pod) {
        match random.random_range(0..10) {
            0..6 => end(simulation, "Succeeded"),
            6..8 => end(simulation, "Failed"),
            8 => {
                if is_tracked(pod) {
                    truth.failed.insert(uid);
                }
                simulation.delete(&pod::ROW, "ns", &name, None);
            }
            _ => {}
        }
    }
}

fn running(simulation: &Simulation) -> usize {
    let pods = simulation.list(&pod::ROW);
    pods.iter().filter(|p| p["metadata"]["deletionTimestamp"].is_null() && !is_finished(p)).count()
}

fn history(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut simulation = Simulation::new(&["job", "job-orphans"]);
    let mut lost = StdRng::seed_from_u64(seed + 1);
    simulation.api.0.lock().expect("lock").refusal =
        Some(Box::new(move |_| lost.random_bool(0.05).then_some(BusError::NoLeader { waited_ms: 0 })));
    let (completions, parallelism) = (random.random_range(1..12), random.random_range(1..5));
    let indexed = random.random_bool(0.3);
    let template = json!({"metadata": {"labels": {"j": "u"}}, "spec": {"containers": []}});
    let mode = if indexed { "Indexed" } else { "NonIndexed" };
    let spec = json!({"completions": completions, "parallelism": parallelism, "completionMode": mode,
        "backoffLimit": 1_000, "selector": {"matchLabels": {"j": "u"}}, "template": template});
    simulation.create(&job::ROW, json!({"metadata": {"namespace": "ns", "name": "j"}, "spec": spec}));
    let mut truth = Truth::default();
    for step in 0..STEPS {
        match random.random_range(0..20) {
            0..6 => live(&mut simulation, &mut random, &mut truth),
            6 => {
                // No cache lags as long as a lost answer is waited for.
                simulation.deliver_all();
                simulation.pass(random.random_range(1..60));
            }
            7 => {
                let suspend = random.random_bool(0.3);
                simulation.patch(&job::ROW, "ns", "j", json!({"spec": {"suspend": suspend}}));
            }
            8..12 => {
                simulation.deliver(&job::ROW);
            }
            12..16 => {
                simulation.deliver(&pod::ROW);
            }
            _ => {
                let dirty = simulation.dirty();
                if !dirty.is_empty() {
                    let (index, key) = dirty[random.random_range(0..dirty.len())].clone();
                    simulation.reconcile(index, &key);
                }
            }
        }
        assert!(running(&simulation) <= parallelism, "seed {seed}, step {step}: more pods than may run");
    }
    simulation.patch(&job::ROW, "ns", "j", json!({"spec": {"suspend": false}}));
    let is_complete = |simulation: &Simulation| {
        let job = simulation.get(&job::ROW, "ns", "j").expect("the job stays");
        job["status"]["conditions"].as_array().is_some_and(|all| all.iter().any(|c| c["type"] == "Complete"))
    };
    for _ in 0..2_000 {
        simulation.settle();
        if is_complete(&simulation) {
            break;
        }
        live(&mut simulation, &mut random, &mut truth);
        assert!(running(&simulation) <= parallelism, "seed {seed}: more pods than may run at the end");
        simulation.deliver_all();
        simulation.pass(61);
    }
    let status = simulation.get(&job::ROW, "ns", "j").expect("job")["status"].clone();
    assert!(is_complete(&simulation), "seed {seed}: {status}");
    let number = |key: &str| usize::try_from(status[key].as_i64().unwrap_or(0)).expect("a count");
    assert_eq!(number("succeeded"), completions, "seed {seed}: {status}");
    assert_eq!(number("succeeded"), truth.succeeded.len(), "seed {seed}: each success counts once: {status}");
    assert_eq!(number("failed"), truth.failed.len(), "seed {seed}: each failure counts once: {status}");
    assert!(!simulation.list(&pod::ROW).iter().any(is_tracked), "seed {seed}: nobody is kept");
}

#[test]
fn each_end_of_a_pod_counts_once() {
    (0..HISTORIES).for_each(history);
}
