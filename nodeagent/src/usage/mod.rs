//! Samples and publishes the resource usage of the node and its pods every ten seconds.

use crate::pod::context::Context;
use crate::runtime::{Counters, HostCounters, SANDBOX};
use jiff::Timestamp;
use kubus_proto::usage::{ContainerUsage, NodeUsage, PodUsage, USAGE_INTERVAL_MS, Usage};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// The time between the first two samples. The node's first report creates its Lease.
const FIRST_WINDOW: Duration = Duration::from_secs(2);

/// One sample of all counters.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Monotonic time, for intervals.
    pub at: Instant,
    /// Wall-clock time in Unix milliseconds.
    pub at_ms: i64,
    /// The host.
    pub host: HostCounters,
    /// Running containers of all nodes on the Docker daemon.
    pub containers: Vec<Counters>,
}

/// Samples and publishes periodically, and shares the latest sample through `newest`.
pub(crate) async fn sample(
    context: Arc<Context>,
    interval: Option<Duration>,
    newest: watch::Sender<Option<Arc<Sample>>>,
) {
    let Context { api, runtime, mirrors, .. } = &*context;
    let operations = &context.operations;
    let period = interval.unwrap_or(Duration::from_millis(USAGE_INTERVAL_MS));
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before: Option<Arc<Sample>> = None;
    loop {
        interval.tick().await;
        let began = Instant::now();
        let sampled = futures::try_join!(runtime.host(), runtime.counters());
        operations.relisted(began.elapsed(), before.as_ref().map(|before| before.at.elapsed()));
        let (host, containers) = match sampled {
            Ok(found) => found,
            Err(error) => {
                tracing::debug!(%error, "cannot measure resource usage");
                continue;
            }
        };
        let now = Arc::new(Sample { at: Instant::now(), at_ms: Timestamp::now().as_millisecond(), host, containers });
        newest.send_replace(Some(now.clone()));
        let Some(before) = before.replace(now.clone()) else {
            interval.reset_after(FIRST_WINDOW);
            continue;
        };
        let mut usage = between(&context.node.name, &before, &now);
        let known = |pod: PodUsage| Some(PodUsage { uid: mirrors.in_api(&pod.uid)?, ..pod });
        usage.pods = usage.pods.into_iter().filter_map(known).collect();
        if let Err(error) = api.usage(usage).await {
            tracing::debug!(%error, "cannot publish resource usage");
        }
    }
}

/// Usage between two samples. On a shared host, a node's total excludes the pods of other nodes.
pub fn between(node: &str, before: &Sample, now: &Sample) -> NodeUsage {
    let window = now.at.duration_since(before.at);
    let rate = |before_ns: u64, now_ns: u64| {
        let used = u128::from(now_ns.saturating_sub(before_ns)) * 1_000_000_000;
        u64::try_from(used / window.as_nanos().max(1)).unwrap_or(u64::MAX)
    };
    let old: HashMap<&str, u64> = before.containers.iter().map(|c| (c.id.as_str(), c.cpu_ns)).collect();
    let mut total = Usage {
        cpu_nano: rate(before.host.cpu_ns, now.host.cpu_ns),
        memory_bytes: now.host.memory_bytes.saturating_sub(now.host.memory_available_bytes),
    };
    let mut pods: BTreeMap<&str, Vec<ContainerUsage>> = BTreeMap::new();
    for container in &now.containers {
        // A new container has no earlier sample.
        let Some(cpu_ns) = old.get(container.id.as_str()) else { continue };
        let usage = Usage { cpu_nano: rate(*cpu_ns, container.cpu_ns), memory_bytes: container.memory_bytes };
        if !container.own {
            total.cpu_nano = total.cpu_nano.saturating_sub(usage.cpu_nano);
            total.memory_bytes = total.memory_bytes.saturating_sub(usage.memory_bytes);
        } else if container.name != SANDBOX {
            let containers = pods.entry(container.owner.uid.as_str()).or_default();
            containers.push(ContainerUsage { name: container.name.clone(), usage });
        }
    }
    let pods = pods.into_iter().map(|(uid, mut containers)| {
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        PodUsage { uid: uid.to_owned(), containers }
    });
    NodeUsage {
        node: node.to_owned(),
        at_ms: now.at_ms,
        window_ms: u64::try_from(window.as_millis()).unwrap_or(u64::MAX),
        total,
        disk: now.host.disk,
        image_disk: now.host.image_disk,
        pods: pods.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Owner;

    #[test]
    fn use_is_what_was_added_between_two_looks() {
        let container = |id: &str, pod: &str, name: &str, own, cpu_ms: u64, memory_bytes| Counters {
            id: id.to_owned(),
            owner: Owner { uid: pod.to_owned(), ..Owner::default() },
            name: name.to_owned(),
            own,
            cpu_ns: cpu_ms * 1_000_000,
            memory_bytes,
        };
        let start = Instant::now();
        let sample = |second: u64, cpu_ms: u64, containers| Sample {
            at: start + Duration::from_secs(second),
            at_ms: 0,
            host: HostCounters {
                cpu_ns: cpu_ms * 1_000_000,
                memory_bytes: 1_000,
                memory_available_bytes: 400,
                ..HostCounters::default()
            },
            containers,
        };
        let before =
            sample(0, 5_000, vec![container("1", "a", "web", true, 100, 9), container("2", "b", "far", false, 0, 9)]);
        let now = sample(
            10,
            15_000,
            vec![
                container("1", "a", "web", true, 2_600, 70),
                container("2", "b", "far", false, 5_000, 200),
                container("3", "a", "new", true, 900, 1),
                container("4", "a", SANDBOX, true, 0, 1),
            ],
        );
        let usage = between("n", &before, &now);
        assert_eq!(usage.total, Usage { cpu_nano: 500_000_000, memory_bytes: 400 });
        let web = Usage { cpu_nano: 250_000_000, memory_bytes: 70 };
        let expected =
            PodUsage { uid: "a".into(), containers: vec![ContainerUsage { name: "web".into(), usage: web }] };
        assert_eq!((usage.pods, usage.window_ms), (vec![expected], 10_000));
        // A rebooted host counts from zero.
        assert_eq!(between("n", &now, &sample(20, 0, vec![])).total.cpu_nano, 0);
    }
}
