//! The scheduler's event loop: applies watch events and, while this replica leads, sends bindings, preemptions and
//! reports.

mod conditions;

use crate::cluster::{Cluster, Report};
use crate::condition::ConditionWrite;
use crate::object_cache::CacheChange;
use crate::plugins::VolumeStep;
use crate::pod::PodInfo;
use crate::profile::Profile;
use crate::recorder::{EventKind, EventWrite, Recorder, reference};
use crate::scheduler::{Decision, NodeChange, Outcome, PodChange, Scheduler};
use crate::storage_cache::StorageChange;
use conditions::PendingConditions;
use futures::StreamExt;
use kubus_client::BusError;
use kubus_proto::binding::{BATCH_LIMIT, BindingBatch, BindingResults, PodBinding};
use kubus_proto::{ApiError, Reason, clock, rng};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The capacity of the input queue. Watches block when it is full.
pub const INPUT_LIMIT: usize = 1_024;
/// Pods scheduled before inputs are read again; also the size of a batch of bindings.
const DECISIONS_PER_TURN: usize = 256;
/// Inputs applied before scheduling resumes.
const INPUTS_PER_TURN: usize = 1_024;
/// The maximum number of concurrent batches of bindings.
const BATCHES_IN_FLIGHT: usize = 4;
/// The capacity of the event queue. Further events are dropped, because scheduling must not block on them.
const EVENT_LIMIT: usize = 8_192;
/// The longest message of a report. It has an entry for each distinct taint, resource or claim.
const MESSAGE_LIMIT_BYTES: usize = 4 << 10;
/// The maximum number of concurrent preemptions and volume preparations.
const PREPARATIONS_IN_FLIGHT: usize = 64;
/// The maximum number of concurrent writes of events, and of conditions.
const REPORTS_IN_FLIGHT: usize = 16;

const _: () = assert!(DECISIONS_PER_TURN <= BATCH_LIMIT);

/// A change of the cluster.
#[derive(Clone, Debug)]
pub(crate) enum Update {
    Pod(PodChange),
    Node(NodeChange),
    Object(CacheChange),
    Storage(StorageChange),
}

impl From<CacheChange> for Update {
    fn from(change: CacheChange) -> Self {
        Self::Object(change)
    }
}

impl From<StorageChange> for Update {
    fn from(change: StorageChange) -> Self {
        Self::Storage(change)
    }
}

/// The executor failed.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    /// The leader election task exited.
    #[error("leader election has ended")]
    ElectionEnded,
    /// All watch tasks exited.
    #[error("the watches have ended")]
    WatchesEnded,
}

type Binding = (Arc<PodInfo>, Arc<str>);

/// The result of work that must precede a binding.
enum Preparation {
    /// Preemption, with whether each victim was deleted.
    Evicted { pod: Arc<PodInfo>, node: Arc<str>, victims: Vec<(Arc<PodInfo>, bool)> },
    /// Volume preparation, with its error if it failed.
    Volumes { pod: Arc<PodInfo>, failure: Option<BusError> },
}

/// One replica of the scheduler.
pub struct Executor<C> {
    cluster: C,
    scheduler: Scheduler,
    recorder: Recorder,
    inputs: mpsc::Receiver<Update>,
    leader: watch::Receiver<bool>,
    leading: bool,
    events: mpsc::Sender<Report>,
    events_dropped: u64,
    conditions: PendingConditions,
    condition_writes: JoinSet<()>,
    batches: JoinSet<(Vec<Binding>, Vec<Outcome>)>,
    preparations: JoinSet<Preparation>,
    preparation_permits: Arc<Semaphore>,
    begin: Instant,
}

impl<C: Cluster> Executor<C> {
    /// Creates the replica `instance`, which schedules pods of `profiles` while `leader` is `true`. Must be called
    /// inside a Tokio runtime.
    pub(crate) fn new(
        cluster: C,
        instance: &str,
        profiles: Vec<Profile>,
        inputs: mpsc::Receiver<Update>,
        leader: watch::Receiver<bool>,
    ) -> Self {
        let (events, waiting) = mpsc::channel(EVENT_LIMIT);
        tokio::spawn(write_events(cluster.clone(), waiting));
        Self {
            cluster,
            scheduler: Scheduler::new(profiles),
            recorder: Recorder::new(instance),
            inputs,
            leader,
            leading: false,
            events,
            events_dropped: 0,
            conditions: PendingConditions::default(),
            condition_writes: JoinSet::new(),
            batches: JoinSet::new(),
            preparations: JoinSet::new(),
            preparation_permits: Arc::new(Semaphore::new(PREPARATIONS_IN_FLIGHT)),
            begin: Instant::now(),
        }
    }

    /// Runs until election or watches end.
    pub async fn run(mut self) -> Result<(), ExecutorError> {
        loop {
            self.check_leadership();
            self.write_conditions();
            if self.leading && self.batches.len() < BATCHES_IN_FLIGHT && self.decide() {
                self.apply_pending();
                tokio::task::yield_now().await;
                continue;
            }
            let due = self.scheduler.next_due_ms().map(|ms| self.begin + Duration::from_millis(ms));
            tokio::select! {
                biased;
                changed = self.leader.changed() => changed.map_err(|_| ExecutorError::ElectionEnded)?,
                Some(joined) = self.batches.join_next() => self.settle(joined),
                Some(joined) = self.preparations.join_next() => match joined {
                    Ok(preparation) => self.end(preparation),
                    Err(error) => tracing::error!(%error, "a preemption or volume task failed"),
                },
                Some(_) = self.condition_writes.join_next() => {}
                input = self.inputs.recv() => {
                    self.apply(input.ok_or(ExecutorError::WatchesEnded)?);
                    self.apply_pending();
                }
                () = sleep_until(due) => {
                    let now_ms = self.now_ms();
                    self.scheduler.advance(now_ms);
                }
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn check_leadership(&mut self) {
        let leading = *self.leader.borrow_and_update();
        if leading && !self.leading {
            // The queued inputs include the previous leader's bindings.
            self.apply_pending();
            let now_ms = self.now_ms();
            self.scheduler.take_over(now_ms);
            let waiting = self.scheduler.queue().length();
            let nodes = self.scheduler.snapshot().nodes().len();
            tracing::info!(nodes, pods_waiting = waiting.active, "started leading");
        } else if !leading && self.leading {
            tracing::info!("stopped leading");
        }
        self.leading = leading;
    }

    /// Schedules a batch of pods. Returns `false` if there was nothing to do.
    fn decide(&mut self) -> bool {
        let now_ms = self.now_ms();
        let decisions = self.scheduler.decide(now_ms, rng::random(), DECISIONS_PER_TURN);
        let any = !decisions.is_empty();
        let mut bindings = Vec::new();
        for decision in decisions {
            match decision {
                Decision::Bind { pod, node } => bindings.push((pod, node)),
                Decision::Refuse { pod, reason, message, nominated } => {
                    self.refuse(&pod, reason, message, nominated.as_deref());
                }
                Decision::Evict { pod, node, victims } => {
                    self.spawn_preparation(evict(self.cluster.clone(), self.leader.clone(), pod, node, victims));
                }
                Decision::PrepareVolumes { pod, node, steps } => {
                    self.spawn_preparation(prepare_volumes(self.cluster.clone(), pod, node, steps));
                }
            }
        }
        if !bindings.is_empty() {
            self.batches.spawn(bind(self.cluster.clone(), self.leader.clone(), bindings));
        }
        any
    }

    fn spawn_preparation(&mut self, preparation: impl Future<Output = Preparation> + Send + 'static) {
        let permits = self.preparation_permits.clone();
        self.preparations.spawn(async move {
            // The semaphore is never closed.
            let _permit = permits.acquire_owned().await;
            preparation.await
        });
    }

    fn end(&mut self, preparation: Preparation) {
        let now_ms = self.now_ms();
        match preparation {
            Preparation::Evicted { pod, node, victims } => {
                for (victim, _) in victims.iter().filter(|(_, gone)| *gone) {
                    let message = format!("Preempted by pod {} on node {node}", pod.uid);
                    let mut event = self.recorder.record(victim, EventKind::Preempted, message, clock::now());
                    if let Some(write) = &mut event {
                        write.event.related = Some(reference(&pod));
                    }
                    self.report_event(event);
                }
                let left: Vec<_> = victims.into_iter().filter(|(_, gone)| !gone).map(|(victim, _)| victim).collect();
                self.scheduler.settle_eviction(&pod, &left, left.is_empty(), now_ms);
            }
            Preparation::Volumes { pod, failure: Some(error) } => {
                let refused = Outcome::Refused(ApiError::new(Reason::Conflict, error.to_string()));
                let failure = self.scheduler.settle(&pod, refused, now_ms);
                self.report_failure(failure);
            }
            Preparation::Volumes { failure: None, .. } => {}
        }
    }

    fn apply(&mut self, input: Update) {
        let now_ms = self.now_ms();
        match input {
            Update::Pod(change) => self.scheduler.observe_pod(change, now_ms),
            Update::Node(change) => self.scheduler.observe_node(change, now_ms),
            Update::Object(change) => self.scheduler.observe_object(change, now_ms),
            Update::Storage(change) => self.scheduler.observe_storage(change, now_ms),
        }
    }

    fn apply_pending(&mut self) {
        for _ in 0..INPUTS_PER_TURN {
            match self.inputs.try_recv() {
                Ok(input) => self.apply(input),
                Err(_) => return,
            }
        }
    }

    fn settle(&mut self, joined: Result<(Vec<Binding>, Vec<Outcome>), tokio::task::JoinError>) {
        let now_ms = self.now_ms();
        let (bindings, outcomes) = match joined {
            Ok(done) => done,
            // The batch's assumed pods expire on their own.
            Err(error) => return tracing::error!(%error, "a binding task failed"),
        };
        for ((pod, node), outcome) in bindings.into_iter().zip(outcomes) {
            match &outcome {
                Outcome::Bound => {
                    let message = format!("Successfully assigned {} to {node}", pod.full_name());
                    tracing::debug!(pod = pod.full_name(), node = &*node, "bound");
                    let event = self.recorder.record(&pod, EventKind::Scheduled, message, clock::now());
                    self.report_event(event);
                }
                Outcome::Refused(error) => {
                    tracing::warn!(pod = pod.full_name(), node = &*node, %error, "the API server rejected a binding");
                }
                Outcome::NotSent => {}
                Outcome::Unknown => {
                    tracing::warn!(pod = pod.full_name(), node = &*node, "the outcome of a binding is unknown");
                }
            }
            let failure = self.scheduler.settle(&pod, outcome, now_ms);
            self.report_failure(failure);
        }
    }

    fn report_failure(&mut self, failure: Option<Decision>) {
        if let Some(Decision::Refuse { pod, reason, message, nominated }) = failure
            && self.leading
        {
            self.refuse(&pod, reason, message, nominated.as_deref());
        }
    }

    fn refuse(&mut self, pod: &PodInfo, reason: &str, message: String, nominated: Option<&str>) {
        let now = clock::now();
        let message = message[..message.floor_char_boundary(MESSAGE_LIMIT_BYTES)].to_owned();
        self.conditions.set(&pod.uid, ConditionWrite::of(pod, reason, &message, nominated, now));
        let event = self.recorder.record(pod, EventKind::FailedScheduling, message, now);
        self.report_event(event);
    }

    fn write_conditions(&mut self) {
        let is_waiting = |uid: &str| self.scheduler.queue().get(uid).is_some();
        self.conditions.prune(is_waiting);
        while self.condition_writes.try_join_next().is_some() {}
        while self.condition_writes.len() < REPORTS_IN_FLIGHT
            && let Some(write) = self.conditions.take()
        {
            if is_waiting(&write.uid) {
                self.condition_writes.spawn(write_report(self.cluster.clone(), Report::Condition(write)));
            }
        }
    }

    fn report_event(&mut self, event: Option<EventWrite>) {
        if event.is_some_and(|event| self.events.try_send(Report::Event(Box::new(event))).is_err()) {
            self.events_dropped += 1;
            if self.events_dropped.is_power_of_two() {
                tracing::warn!(dropped = self.events_dropped, "the event queue is full; dropping events");
            }
        }
    }
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

/// Sends one batch if this replica still leads. Stops waiting for the response if leadership is lost.
async fn bind<C: Cluster>(
    cluster: C,
    mut leader: watch::Receiver<bool>,
    bindings: Vec<Binding>,
) -> (Vec<Binding>, Vec<Outcome>) {
    let batch = BindingBatch {
        bindings: bindings
            .iter()
            .map(|(pod, node)| PodBinding {
                namespace: pod.traits.namespace.to_string(),
                name: pod.name.to_string(),
                uid: pod.uid.to_string(),
                node: node.to_string(),
            })
            .collect(),
    };
    let count = bindings.len();
    if !*leader.borrow_and_update() {
        return (bindings, vec![Outcome::NotSent; count]);
    }
    let outcomes = tokio::select! {
        biased;
        _ = leader.wait_for(|leading| !leading) => vec![Outcome::Unknown; count],
        response = cluster.bind(batch) => outcomes(response, count),
    };
    (bindings, outcomes)
}

fn outcomes(response: Result<BindingResults, BusError>, count: usize) -> Vec<Outcome> {
    match response {
        Ok(results) => {
            let mut outcomes: Vec<Outcome> =
                results.errors.into_iter().map(|error| error.map_or(Outcome::Bound, failed)).collect();
            outcomes.resize(count, Outcome::Unknown);
            outcomes
        }
        Err(BusError::Api(error)) => vec![failed(error); count],
        Err(error) => {
            tracing::warn!(%error, pods = count, "no response to a batch of bindings");
            vec![Outcome::Unknown; count]
        }
    }
}

/// After a timeout or an internal error, the binding may still have been applied.
fn failed(error: ApiError) -> Outcome {
    match error.reason {
        Reason::Timeout | Reason::InternalError => Outcome::Unknown,
        _ => Outcome::Refused(error),
    }
}

async fn evict<C: Cluster>(
    cluster: C,
    leader: watch::Receiver<bool>,
    pod: Arc<PodInfo>,
    node: Arc<str>,
    victims: Vec<Arc<PodInfo>>,
) -> Preparation {
    let mut results = Vec::new();
    for victim in victims {
        // A new leader may have found another node for the pod.
        if !*leader.borrow() {
            results.push((victim, false));
            continue;
        }
        let result = cluster.evict(&victim, &pod.scheduler).await;
        if let Err(error) = &result {
            tracing::warn!(victim = victim.full_name(), pod = pod.full_name(), %error, "failed to preempt a pod");
        }
        results.push((victim, result.is_ok()));
    }
    Preparation::Evicted { pod, node, victims: results }
}

async fn prepare_volumes<C: Cluster>(
    cluster: C,
    pod: Arc<PodInfo>,
    node: Arc<str>,
    steps: Vec<VolumeStep>,
) -> Preparation {
    for step in steps {
        if let Err(error) = cluster.prepare_volume(&step, &node).await {
            return Preparation::Volumes { pod, failure: Some(error) };
        }
    }
    Preparation::Volumes { pod, failure: None }
}

async fn write_events<C: Cluster>(cluster: C, events: mpsc::Receiver<Report>) {
    tokio_stream::wrappers::ReceiverStream::new(events)
        .for_each_concurrent(REPORTS_IN_FLIGHT, |event| write_report(cluster.clone(), event))
        .await;
}

async fn write_report<C: Cluster>(cluster: C, report: Report) {
    if let Err(error) = report.write(&cluster).await {
        tracing::warn!(%error, "failed to write a pod's event or condition");
    }
}

#[cfg(test)]
mod tests;
