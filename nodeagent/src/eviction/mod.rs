//! Evicts pods when the node is low on memory, disk or PIDs, or when they exceed their ephemeral storage limits.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/>

pub(crate) mod rank;
pub mod signal;
pub(crate) mod storage;
pub mod threshold;
pub(crate) mod volume_disk;
pub mod watch;

use crate::image::collection::Policy;
use crate::image::collector;
use crate::node::local_volumes;
use crate::node::object::Health;
use crate::pod::context::Context;
use crate::pod::message::Event;
use crate::pod::perform::{blocking, pod_directory};
use crate::pod::state::Verdict;
use crate::pod::task::Notice;
use crate::pod::volumes;
use crate::sync::Pods;
use crate::usage::Sample;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use rank::Candidate;
use signal::{Amount, Pressure};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::Written;
use threshold::Threshold;
use tokio::sync::watch as channel;
use tokio::time::Instant;
use watch::Watch;

/// Grace period in seconds for a hard eviction.
const HARD_GRACE_S: i64 = 1;
/// How long the next eviction waits for the cleanup of the previous one.
const CLEAN_UP: Duration = Duration::from_secs(30);

/// Eviction settings.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Hard and soft thresholds.
    pub thresholds: Vec<Threshold>,
    /// How long a condition of the node stays after the last reason for it.
    pub transition: SignedDuration,
    /// Seconds that containers get at most where a soft threshold is met.
    pub soft_grace_s: i64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { thresholds: Vec::new(), transition: SignedDuration::from_mins(5), soft_grace_s: 0 }
    }
}

/// The eviction manager of a node.
pub struct Evictor {
    /// The node.
    pub context: Arc<Context>,
    /// Its pods.
    pub pods: Pods,
    /// Eviction settings.
    pub settings: Settings,
    /// Image garbage collection policy.
    pub images: Policy,
}

impl Evictor {
    /// Evaluates each usage sample and records the pressure conditions in `health`.
    pub async fn run(self, mut samples: channel::Receiver<Option<Arc<Sample>>>, health: channel::Sender<Health>) {
        let mut watch = Watch::new(self.settings.thresholds.clone(), self.settings.transition);
        let mut last: Option<(String, Instant)> = None;
        while samples.changed().await.is_ok() {
            let Some(sample) = samples.borrow_and_update().clone() else { continue };
            self.record_level(&sample).await;
            let findings = watch.look(&sample.host, Timestamp::now());
            health.send_if_modified(|known| {
                let changed = known.pressures != findings.pressures;
                known.pressures = findings.pressures;
                changed
            });
            let running = self.running();
            self.limit(&running).await;
            // One eviction at a time: it may free enough once its cleanup is done.
            let waits = |(uid, since): &(String, Instant)| since.elapsed() < CLEAN_UP && !self.is_removed(uid);
            if let Some(due) = findings.due.filter(|_| !last.as_ref().is_some_and(waits)) {
                last = self.relieve(&sample, &running, due).await.map(|uid| (uid, Instant::now()));
            }
        }
    }

    async fn record_level(&self, sample: &Sample) {
        let data_dir = self.context.node.data_dir.clone();
        // Most simulated nodes have no directory.
        if self.context.host.is_none() && !local_volumes::directory(&data_dir).exists() {
            return;
        }
        let thresholds = self.settings.thresholds.clone();
        let host = sample.host;
        let record = move || volume_disk::record_level(&data_dir, &thresholds, &host);
        if let Err(error) = volumes::blocking(record).await {
            tracing::warn!(%error, "cannot record the eviction thresholds for the local volumes; retrying");
        }
    }

    /// Pods with running containers, except static pods.
    fn running(&self) -> BTreeMap<String, Arc<Pod>> {
        let all = self.pods.all().into_iter().filter(|(uid, _)| !self.context.mirrors.is_static(uid));
        let live = all.filter(|(_, handle)| handle.view.borrow().containers.iter().any(|container| container.running));
        live.map(|(uid, handle)| (uid, handle.pod.borrow().clone())).collect()
    }

    fn is_removed(&self, uid: &str) -> bool {
        self.pods.get(uid).is_none_or(|handle| handle.view.borrow().is_removed)
    }

    async fn evict(&self, uid: &str, message: String, grace_s: i64) {
        let verdict = Verdict { reason: "Evicted", message, disrupted: true };
        self.pods.tell(uid, Notice::Event(Event::Condemned { verdict, grace_s })).await;
    }

    /// Evicts pods that exceed their ephemeral storage limits.
    async fn limit(&self, running: &BTreeMap<String, Arc<Pod>>) {
        let limited = running.iter().filter(|(_, pod)| storage::is_limited(pod));
        let limited: BTreeMap<_, _> = limited.map(|(uid, pod)| (uid.clone(), pod.clone())).collect();
        if limited.is_empty() {
            return;
        }
        let written = self.written(&limited).await;
        for (uid, pod) in limited {
            if let Some(message) = written.get(&uid).and_then(|written| storage::excess(&pod, written)) {
                self.evict(&uid, message, HARD_GRACE_S).await;
            }
        }
    }

    /// What pods have on the node's disks.
    async fn written(&self, pods: &BTreeMap<String, Arc<Pod>>) -> BTreeMap<String, Written> {
        let layers = self.context.runtime.written().await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot measure the disk usage of containers");
            Vec::new()
        });
        let mut all: BTreeMap<String, Written> = BTreeMap::new();
        for (layer, _) in layers {
            let containers = &mut all.entry(layer.uid).or_default().containers;
            *containers.entry(layer.container).or_default() += layer.bytes;
        }
        for (uid, pod) in pods {
            let directory = pod_directory(&self.context, pod);
            let names: Vec<String> = storage::scratch(pod).map(|volume| volume.name.clone()).collect();
            let measure = move || {
                let size = |name: &String| volumes::size(&volumes::volume_directory(&directory, name));
                Ok(names.iter().map(|name| (name.clone(), size(name))).collect())
            };
            all.entry(uid.clone()).or_default().volumes = blocking(measure).await.unwrap_or_default();
        }
        all
    }

    /// Reclaims a resource, and returns the uid of the pod that it has evicted. A disk loses its unused images first, then
    /// a pod that fills it, then its kept data, and then any pod.
    async fn relieve(
        &self,
        sample: &Sample,
        running: &BTreeMap<String, Arc<Pod>>,
        (threshold, amount): (Threshold, Amount),
    ) -> Option<String> {
        let (context, resource) = (&self.context, threshold.signal.resource());
        let text = format!("Attempting to reclaim {resource}");
        context.recorder.record_node(&context.node.name, true, "EvictionThresholdMet", text);
        let on_disk = threshold.signal.pressure() == Pressure::Disk;
        if on_disk && collector::free_all(context, self.images).await.is_ok_and(|freed| freed > 0) {
            // The next measurement tells whether that was enough.
            return None;
        }
        if on_disk && local_volumes::finish_purges(context).await {
            return None;
        }
        let used = match threshold.signal.pressure() {
            Pressure::Disk => self.written(running).await,
            Pressure::Memory => memory(sample),
            Pressure::Pids => BTreeMap::new(),
        };
        let candidate = |(uid, pod): (&String, &'_ Arc<Pod>)| Candidate {
            pod: pod.clone(),
            containers: used.get(uid).map(|used| used.containers.clone()).unwrap_or_default(),
            used_bytes: used.get(uid).map(Written::total),
        };
        let candidates: Vec<Candidate> = running.iter().map(candidate).collect();
        let mut filler = None;
        if local_volumes::can_relieve(context, threshold.signal, &sample.host) {
            // A pod can start again, but purged data is lost, and that pod would take its space too.
            filler = rank::first_filler(&candidates, threshold.signal, amount);
            if filler.is_none() && local_volumes::relieve(context, threshold).await {
                return None;
            }
        }
        let Some(chosen) = filler.or_else(|| rank::first(&candidates, threshold.signal)) else {
            tracing::warn!(resource, "eviction threshold met, but no pod can be evicted");
            return None;
        };
        let uid = chosen.pod.metadata.uid.clone().unwrap_or_default();
        let grace_s = if threshold.grace.is_some() { self.settings.soft_grace_s } else { HARD_GRACE_S };
        tracing::warn!(pod = chosen.pod.metadata.name.as_deref().unwrap_or_default(), resource, "evicting a pod");
        self.evict(&uid, rank::message(chosen, &threshold, amount), grace_s).await;
        Some(uid)
    }
}

/// Memory that the node's pods use.
fn memory(sample: &Sample) -> BTreeMap<String, Written> {
    let mut used: BTreeMap<String, Written> = BTreeMap::new();
    for container in sample.containers.iter().filter(|container| container.own) {
        let pod = used.entry(container.owner.uid.clone()).or_default();
        pod.containers.insert(container.name.clone(), container.memory_bytes);
    }
    used
}
