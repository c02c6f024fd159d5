//! Records each usage sample in the node's store, with network traffic, volume sizes and restarts.

use super::blocking;
use crate::pod::context::Context;
use crate::runtime::{Runtime, SANDBOX, Statistics};
use crate::stats::Stats;
use crate::sync::Pods;
use crate::usage::between;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::usage::{NodeUsage, Usage};
use kubus_telemetry::archive::{Sample, Subject, UsageStore};
use kubus_telemetry::{Grouping, NodeError, PodInfo, Point, QUERY_TIME_LIMIT, Throttling, ThrottlingQuery};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

/// Traffic is read at every third sample, since it costs more than CPU and memory.
const TRAFFIC_EVERY: u64 = 3;
/// The node's key among the pods' uids.
const NODE: &str = "";

/// Bytes received and sent.
type Traffic = [u64; 2];

/// What the next sample is compared with. Pure.
#[derive(Default)]
struct Recorder {
    traffic: HashMap<String, (Instant, Traffic)>,
    /// The latest bytes per second.
    rates: HashMap<String, [f32; 2]>,
    /// By uid and container; `None` before the first sample, which must not count earlier restarts.
    restarts: Option<HashMap<(String, String), u32>>,
}

impl Recorder {
    fn add_traffic(&mut self, counters: HashMap<String, Traffic>, now: Instant) {
        let rate = |(uid, bytes): (&String, &Traffic)| {
            let (at, before) = self.traffic.get(uid)?;
            let seconds = now.duration_since(*at).as_secs_f32().max(1.0);
            Some((
                uid.clone(),
                [0, 1].map(|direction| bytes[direction].saturating_sub(before[direction]) as f32 / seconds),
            ))
        };
        self.rates = counters.iter().filter_map(rate).collect();
        self.traffic = counters.into_iter().map(|(uid, bytes)| (uid, (now, bytes))).collect();
    }

    fn sample(&mut self, usage: &NodeUsage, pods: &[(String, Arc<Pod>)], volumes: &[(String, u64)]) -> Sample {
        let seconds = usage.window_ms as f32 / 1_000.0;
        let with_traffic = |uid: &str, point: Point| {
            let [received, sent] = self.rates.get(uid).copied().unwrap_or_default();
            Point { received, sent, ..point }
        };
        let (mut rows, mut counts, mut node) = (Vec::new(), HashMap::new(), with_traffic(NODE, point(usage.total)));
        for (uid, pod) in pods {
            let mut containers: HashMap<&str, (Point, f32)> = HashMap::new();
            let measured = usage.pods.iter().filter(|measured| measured.uid == *uid).flat_map(|pod| &pod.containers);
            containers.extend(measured.map(|container| (container.name.as_str(), (point(container.usage), seconds))));
            let statuses = pod
                .status
                .iter()
                .flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses));
            for status in statuses.flatten() {
                let (key, count) = ((uid.clone(), status.name.clone()), status.restart_count.unsigned_abs());
                let before = self.restarts.as_ref().map_or(count, |known| known.get(&key).copied().unwrap_or(0));
                if count > before {
                    containers.entry(&status.name).or_default().0.restarts = count - before;
                }
                counts.insert(key, count);
            }
            let sum = |a: (Point, f32), b: (Point, f32)| (a.0.merge(b.0, Grouping::Pods), a.1.max(b.1));
            let Some((total, ran)) = containers.values().copied().reduce(sum) else { continue };
            let volume = volumes.iter().filter(|(own, _)| own == uid).map(|(_, bytes)| *bytes as f32).sum();
            node.restarts += total.restarts;
            containers.insert("", (with_traffic(uid, Point { volume, ..total }), ran));
            let info = Some(Arc::new(PodInfo::of(pod)));
            let subject = |container: &str| Arc::new(Subject { pod: info.clone(), container: container.to_owned() });
            rows.extend(containers.into_iter().map(|(container, (point, ran))| (subject(container), point, ran)));
        }
        node.volume = usage.disk.capacity_bytes.saturating_sub(usage.disk.available_bytes) as f32;
        rows.push((Arc::default(), node, seconds));
        self.restarts = Some(counts);
        Sample { at_ms: usage.at_ms, seconds, rows }
    }
}

fn point(usage: Usage) -> Point {
    let (cpu, memory) = (usage.cpu_nano as f32 / 1e9, usage.memory_bytes as f32);
    Point { cpu, cpu_peak: cpu, memory, memory_peak: memory, ..Point::default() }
}

/// The traffic of a pod with its own network.
fn pod_traffic(row: &Statistics, pods: &[(String, Arc<Pod>)]) -> Option<(String, Traffic)> {
    let (uid, pod) = pods.iter().find(|(uid, _)| row.name == SANDBOX && *uid == row.owner.uid)?;
    let interface = row.interfaces.iter().find(|interface| interface.name == "eth0")?;
    (pod.spec.as_ref()?.host_network != Some(true))
        .then(|| (uid.clone(), [interface.received[0], interface.transmitted[0]]))
}

/// The traffic of the interface with the host's default route.
fn node_traffic(routes: &str, devices: &str) -> Option<(String, Traffic)> {
    let name =
        routes.lines().find_map(|route| route.split_once("\t00000000\t").filter(|(name, _)| !name.contains('\t')))?.0;
    let counters = devices.lines().find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(':'))?;
    let counter = |position| counters.split_whitespace().nth(position)?.parse().ok();
    Some((NODE.to_owned(), [counter(0)?, counter(8)?]))
}

/// The throttling of a pod's running containers, which the samples do not have.
pub(super) async fn throttling(
    query: ThrottlingQuery,
    pods: &Pods,
    runtime: &dyn Runtime,
) -> Result<BTreeMap<String, Throttling>, NodeError> {
    let pod = pods.in_api(&query.uid).ok_or_else(|| NodeError::failed("it does not run the pod"))?;
    let uid = pod.pod.borrow().metadata.uid.clone().unwrap_or_default();
    let rows = tokio::time::timeout(QUERY_TIME_LIMIT, runtime.statistics()).await;
    let mut containers = BTreeMap::new();
    for row in rows.map_err(NodeError::failed)?.map_err(NodeError::failed)? {
        let is_container = row.owner.uid == uid && !row.name.is_empty() && row.name != SANDBOX;
        if let Some((periods, throttled)) = row.periods.zip(row.throttled_periods).filter(|_| is_container) {
            containers.insert(row.name, Throttling { periods, throttled });
        }
    }
    Ok(containers)
}

/// Runs as long as the agent samples its usage.
pub(super) async fn record(store: Arc<UsageStore>, context: Arc<Context>, pods: Pods, stats: Arc<Stats>) {
    let (mut samples, mut recorder, mut count, mut has_failed) = (stats.samples(), Recorder::default(), 0_u64, false);
    while samples.changed().await.is_ok() {
        let Some((before, now)) = samples.borrow().clone() else { continue };
        let pods: Vec<_> =
            pods.all().into_iter().map(|(uid, handle)| (uid, Arc::clone(&handle.pod.borrow()))).collect();
        if count.is_multiple_of(TRAFFIC_EVERY) {
            let rows =
                if pods.is_empty() { Vec::new() } else { context.runtime.statistics().await.unwrap_or_default() };
            let [routes, devices] =
                ["route", "dev"].map(|name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default());
            let counters = rows.iter().filter_map(|row| pod_traffic(row, &pods)).chain(node_traffic(&routes, &devices));
            recorder.add_traffic(counters.collect(), Instant::now());
        }
        let usage = between(&context.node.name, &before, &now);
        let volumes: Vec<_> = stats.volumes().into_iter().map(|volume| (volume.uid, volume.used_bytes)).collect();
        let (store, sample) = (store.clone(), recorder.sample(&usage, &pods, &volumes));
        let result = blocking(move || store.append(&sample)).await;
        if let Some(error) = result.as_ref().err().filter(|_| !has_failed) {
            tracing::warn!(%error, "cannot store resource usage");
        }
        (has_failed, count) = (result.is_err(), count + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_restarts_since_the_last_sample_count_also_for_a_container_that_was_never_measured() {
        let mut recorder = Recorder::default();
        let restarts = [3, 3, 5].map(|count| {
            let status = json!({"name": "app", "restartCount": count, "image": "", "imageID": "", "ready": false});
            let pod = serde_json::from_value(json!({"status": {"containerStatuses": [status]}})).expect("a pod");
            let sample = recorder.sample(&NodeUsage::default(), &[("uid".to_owned(), Arc::new(pod))], &[]);
            sample.rows.iter().map(|(_, point, _)| point.restarts).collect::<Vec<_>>()
        });
        assert_eq!(restarts, [vec![0], vec![0], vec![2, 2, 2]]);
    }

    #[test]
    fn the_nodes_traffic_is_that_of_its_default_route() {
        let routes = "Iface\tDestination\tGateway\nbr0\t000011AC\t00000000\t0001\neth0\t00000000\t010200C0\t0003\n";
        let devices = "   br0: 1 0 0 0 0 0 0 0 2 0\n eth01: 5 0 0 0 0 0 0 0 6 0\n  eth0:30 0 0 0 0 0 0 0 40 0\n";
        assert_eq!(node_traffic(routes, devices), Some((String::new(), [30, 40])));
    }
}
