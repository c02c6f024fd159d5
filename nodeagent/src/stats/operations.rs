//! Counts and times what the agent does for pods, under the names of the kubelet's metrics.

use crate::pod::message::{Command, Event};
use crate::pod::probe::Outcome;
use crate::pod::state::{ContainerState, Ended, PodState, Role, Run};
use futures::future::{BoxFuture, FutureExt};
use kubus_client::metrics::Registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The kubelet's buckets in seconds, and more, so that an alert on a minute can fire.
const BUCKETS: [f64; 15] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 600.0];
const PROBE_RESULTS: [&str; 3] = ["successful", "failed", "unknown"];

type Labels = Vec<(&'static str, String)>;

fn histogram() -> Histogram {
    Histogram::new(BUCKETS)
}

fn labels<const N: usize>(pairs: [(&'static str, &str); N]) -> Labels {
    pairs.map(|(name, value)| (name, value.to_owned())).into()
}

/// The metrics of one node.
pub struct Operations {
    pod_starts: Histogram,
    pod_steps: Family<Labels, Histogram>,
    relists: Histogram,
    relist_intervals: Histogram,
    runtime_calls: Family<Labels, Counter>,
    runtime_errors: Family<Labels, Counter>,
    runtime_durations: Family<Labels, Histogram>,
    terminations: Family<Labels, Counter>,
    storage: Family<Labels, Histogram>,
    probes: Family<Labels, Counter>,
    probe_durations: Family<Labels, Histogram>,
}

impl Default for Operations {
    fn default() -> Self {
        let histograms = || Family::new_with_constructor(histogram as fn() -> Histogram);
        Self {
            pod_starts: histogram(),
            pod_steps: histograms(),
            relists: histogram(),
            relist_intervals: histogram(),
            runtime_calls: Family::default(),
            runtime_errors: Family::default(),
            runtime_durations: histograms(),
            terminations: Family::default(),
            storage: histograms(),
            probes: Family::default(),
            probe_durations: histograms(),
        }
    }
}

impl Operations {
    /// Registers the metrics of `/metrics`.
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("storage_operation_duration_seconds", "Time to set up a pod's volumes", self.storage.clone());
        let own = registry.sub_registry_with_prefix("kubelet");
        own.register(
            "pod_start_duration_seconds",
            "Time until a new pod's containers have started",
            self.pod_starts.clone(),
        );
        own.register("pod_worker_duration_seconds", "Time of each step that starts a pod", self.pod_steps.clone());
        own.register("pleg_relist_duration_seconds", "Time to list and sample the containers", self.relists.clone());
        own.register("pleg_relist_interval_seconds", "Time between those samples", self.relist_intervals.clone());
        own.register("terminated_containers", "Containers that have exited", self.terminations.clone());
        own.register("runtime_operations", "Operations of the container runtime", self.runtime_calls.clone());
        own.register("runtime_operations_errors", "Those that failed", self.runtime_errors.clone());
        own.register("runtime_operations_duration_seconds", "Their latency", self.runtime_durations.clone());
    }

    /// The metrics of `/metrics/probes`.
    pub(super) fn probe_registry(&self) -> Registry {
        let mut registry = Registry::with_prefix("prober");
        registry.register("probe", "Probes by result", self.probes.clone());
        registry.register("probe_duration_seconds", "Latency of probes", self.probe_durations.clone());
        registry
    }

    /// Records a listing of the containers, and the time since the last one.
    pub fn relisted(&self, took: Duration, interval: Option<Duration>) {
        self.relists.observe(took.as_secs_f64());
        interval.inspect(|interval| self.relist_intervals.observe(interval.as_secs_f64()));
    }

    fn record(&self, work: Work, event: &Event, seconds: f64) {
        let has_failed = matches!(
            event,
            Event::Volumes(Err(_))
                | Event::SandboxStarted(Err(_))
                | Event::SandboxRemoved(Err(_))
                | Event::Image { result: Err(_), .. }
                | Event::Started { result: Err(_), .. }
        );
        match work {
            Work::Volumes => {
                let status = if has_failed { "fail-unknown" } else { "success" };
                let labels = labels([("operation_name", "volume_mount"), ("status", status)]);
                self.storage.get_or_create(&labels).observe(seconds);
            }
            Work::Runtime(name) => {
                let labels = labels([("operation_type", name)]);
                self.runtime_calls.get_or_create(&labels).inc();
                self.runtime_errors.get_or_create(&labels).inc_by(has_failed.into());
                self.runtime_durations.get_or_create(&labels).observe(seconds);
            }
            Work::Probe(probe) => {
                let result = match event {
                    Event::Probed { outcome: Outcome::Failure(_), .. } => PROBE_RESULTS[1],
                    Event::Probed { outcome: Outcome::Error(_), .. } => PROBE_RESULTS[2],
                    _ => PROBE_RESULTS[0],
                };
                self.probes.get_or_create(&probe.with_result(result)).inc();
                self.probe_durations.get_or_create(&probe.labels).observe(seconds);
            }
        }
    }
}

/// A probe of one container.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Probe {
    labels: Labels,
    uid: String,
}

impl Probe {
    fn with_result(&self, result: &str) -> Labels {
        [self.labels.clone(), labels([("pod_uid", &self.uid), ("result", result)])].concat()
    }
}

enum Work {
    Volumes,
    Runtime(&'static str),
    Probe(Probe),
}

/// Times one command.
pub struct Timer(Option<(Arc<Operations>, Work, Option<&'static str>)>);

impl Timer {
    /// Records the duration and the result of `future`, which executes the command.
    pub fn wrap(self, future: BoxFuture<'static, Event>) -> BoxFuture<'static, Event> {
        let Some((operations, work, step)) = self.0 else { return future };
        let began = Instant::now();
        let record = move |event: &Event| {
            let seconds = began.elapsed().as_secs_f64();
            operations.record(work, event, seconds);
            if let Some(step) = step {
                operations.pod_steps.get_or_create(&labels([("operation_type", step)])).observe(seconds);
            }
        };
        future.inspect(record).boxed()
    }
}

/// Records the metrics of one pod. Dropping it removes the pod's series.
pub struct PodObserver {
    operations: Arc<Operations>,
    seen: Instant,
    /// This agent is starting the pod for the first time.
    is_starting: bool,
    probes: BTreeSet<Probe>,
}

impl PodObserver {
    pub fn new(operations: Arc<Operations>) -> Self {
        Self { operations, seen: Instant::now(), is_starting: false, probes: BTreeSet::new() }
    }

    /// Notes the pod's state after a step.
    pub fn observe(&mut self, state: &PodState) {
        if self.is_starting && state.containers.iter().all(|one| one.role != Role::App || one.id().is_some()) {
            self.is_starting = false;
            self.operations.pod_starts.observe(self.seen.elapsed().as_secs_f64());
        }
    }

    /// Counts the containers that exited in a step. Those that had exited before their adoption are left out.
    pub fn count_exits(&self, before: &PodState, after: &PodState) {
        fn last_exit(container: &ContainerState) -> Option<&Ended> {
            if let Run::Ended(ended) = &container.run { Some(ended) } else { container.last.as_ref() }
        }
        for (old, new) in before.containers.iter().zip(&after.containers).filter(|_| before.adopted) {
            let Some(ended) = last_exit(new).filter(|ended| last_exit(old).is_none_or(|known| known.id != ended.id))
            else {
                continue;
            };
            let kind = match new.role {
                Role::App => "container",
                Role::Init | Role::Sidecar => "init_container",
                Role::Ephemeral => "ephemeral_container",
            };
            let code = ended.exit.code.to_string();
            let labels = labels([("container_type", kind), ("exit_code", &code), ("reason", &ended.reason)]);
            self.operations.terminations.get_or_create(&labels).inc();
        }
    }

    /// A timer for a command that is about to be executed.
    pub fn time(&mut self, command: &Command, state: &PodState) -> Timer {
        self.is_starting |= matches!(command, Command::StartSandbox { attempt: 0 });
        let step = Some(if self.is_starting { "create" } else { "sync" });
        let (work, step) = match command {
            Command::PrepareVolumes => (Work::Volumes, None),
            Command::StartSandbox { .. } => (Work::Runtime("run_podsandbox"), step),
            Command::FetchImage { .. } => (Work::Runtime("ensure_image"), step),
            Command::StartContainer { .. } => (Work::Runtime("start_container"), step),
            Command::RemoveSandbox { .. } => (Work::Runtime("remove_podsandbox"), None),
            Command::Probe { index, kind, .. } => {
                let labels = labels([
                    ("container", &state.containers[*index].name),
                    ("namespace", state.namespace()),
                    ("pod", state.name()),
                    ("probe_type", kind.title()),
                ]);
                let probe = Probe { labels, uid: state.uid().to_owned() };
                self.probes.insert(probe.clone());
                (Work::Probe(probe), None)
            }
            _ => return Timer(None),
        };
        Timer(Some((self.operations.clone(), work, step)))
    }
}

impl Drop for PodObserver {
    fn drop(&mut self) {
        for probe in &self.probes {
            self.operations.probe_durations.remove(&probe.labels);
            for result in PROBE_RESULTS {
                self.operations.probes.remove(&probe.with_result(result));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::probe::Kind;
    use kubus_client::metrics::text;
    use serde_json::json;

    #[tokio::test]
    async fn probe_series_end_with_their_pod() {
        let pod =
            json!({"metadata": {"namespace": "n", "name": "p", "uid": "u"}, "spec": {"containers": [{"name": "c"}]}});
        let state = PodState::new(Arc::new(serde_json::from_value(pod).expect("a pod")), jiff::Timestamp::UNIX_EPOCH);
        let operations = Arc::new(Operations::default());
        let (mut observer, kind) = (PodObserver::new(operations.clone()), Kind::Liveness);
        let command = Command::Probe { index: 0, id: String::new(), kind, network: Default::default() };
        let event = Event::Probed { id: String::new(), kind, outcome: Outcome::Failure(String::new()) };
        observer.time(&command, &state).wrap(std::future::ready(event).boxed()).await;
        let series = r#"prober_probe_total{container="c",namespace="n",pod="p",probe_type="Liveness",pod_uid="u",result="failed"} 1"#;
        assert!(text(&operations.probe_registry()).contains(series));
        drop(observer);
        assert!(!text(&operations.probe_registry()).contains("pod="));
    }
}
