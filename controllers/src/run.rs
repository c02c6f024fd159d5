//! The reconcile loop: informers and heartbeats enqueue keys, workers compute plans, and the executor sends them.

use crate::api::ApiServer;
use crate::autoscaler::behavior::Recommendations;
use crate::back_offs::BackOffs;
use crate::controller::{Controller, Observation};
use crate::executor::{Executor, Outcome};
use crate::informer::watch::Listener;
use crate::informer::{Caches, Change};
use crate::node_lifecycle;
use crate::node_lifecycle::heartbeats::Heartbeats;
use crate::object::Key;
use crate::plan::{Failure, Live, Now};
use crate::pod_gc::Absences;
use crate::queue::WorkQueue;
use crate::settings::Settings;
use futures::{Stream, StreamExt};
use kubus_client::Bus;
use kubus_client::heartbeat::{Closed, Report};
use kubus_os::panics;
use kubus_proto::clock;
use kubus_proto::rng::{self, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The maximum planning rounds per reconciliation, which stops a plan that keeps requesting lookups.
const LOOKUP_ROUNDS: usize = 4;
/// The polling interval while the caches sync.
pub(crate) const READY_CHECK: Duration = Duration::from_millis(20);
/// The interval between warnings about unsynced caches.
const READY_WARNING_INTERVAL: Duration = Duration::from_secs(5);

struct Lane {
    controller: &'static Controller,
    queue: Mutex<WorkQueue>,
    wake: Notify,
    failures: Mutex<HashMap<Key, Failure>>,
}

/// All controllers of this replica.
pub struct Runtime<A> {
    caches: Arc<Caches>,
    executor: Executor<A>,
    heartbeats: Heartbeats,
    absences: Absences,
    back_offs: BackOffs,
    looks: Recommendations,
    settings: Settings,
    lanes: Vec<Lane>,
    leading: watch::Receiver<bool>,
    /// Whether this replica has started leading, which requires synced caches.
    has_begun: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<A: ApiServer> Runtime<A> {
    /// Runs `controllers`, which read `caches` and write through `executor` while `leading` is true.
    pub fn new(
        controllers: &[&'static Controller],
        caches: Arc<Caches>,
        executor: Executor<A>,
        leading: watch::Receiver<bool>,
        settings: Settings,
    ) -> Arc<Self> {
        let lane = |controller: &'static Controller| Lane {
            controller,
            queue: Mutex::default(),
            wake: Notify::new(),
            failures: Mutex::default(),
        };
        Arc::new(Self {
            caches,
            executor,
            heartbeats: Heartbeats::new(settings.node_grace),
            absences: Absences::default(),
            back_offs: BackOffs::default(),
            looks: Recommendations::default(),
            settings,
            lanes: controllers.iter().copied().map(lane).collect(),
            leading,
            has_begun: AtomicBool::new(false),
        })
    }

    /// Runs the workers and follows the election until it ends. Dropping this ends the workers.
    pub async fn run(self: Arc<Self>) {
        let mut workers = JoinSet::new();
        for lane in 0..self.lanes.len() {
            for _ in 0..self.lanes[lane].controller.workers {
                let runtime = self.clone();
                workers.spawn(async move { runtime.work(lane).await });
            }
        }
        self.await_caches().await;
        let mut leading = self.leading.clone();
        loop {
            if leading.wait_for(|leads| *leads).await.is_err() {
                return;
            }
            self.begin();
            // React to any change: leadership may have been lost and regained before this runs, with workers dropping
            // keys in between.
            if leading.changed().await.is_err() {
                return;
            }
            self.has_begun.store(false, Ordering::SeqCst);
            tracing::info!("stopped leading");
            for lane in &self.lanes {
                lock(&lane.queue).clear();
            }
        }
    }

    async fn await_caches(&self) {
        let started = Instant::now();
        let mut warnings = 0;
        while !self.caches.are_ready() {
            tokio::time::sleep(READY_CHECK).await;
            if started.elapsed() > READY_WARNING_INTERVAL * (warnings + 1) {
                warnings += 1;
                tracing::warn!(missing = ?self.caches.missing(), "waiting for caches to sync");
            }
        }
        tracing::info!(elapsed_ms = started.elapsed().as_millis(), "caches are synced");
    }

    /// Reconciles everything once, because a new leader does not have its predecessor's queues.
    fn begin(&self) {
        tracing::info!("started leading");
        self.executor.mark_writes_uncertain();
        self.looks.clear();
        self.heartbeats.begin(self.executor.monotonic());
        for lane in &self.lanes {
            lock(&lane.queue).clear();
            lock(&lane.failures).clear();
        }
        // Later changes enqueue their own keys, and earlier ones are in the caches.
        self.has_begun.store(true, Ordering::SeqCst);
        let mut enqueued = vec![HashSet::default(); self.lanes.len()];
        self.caches.for_everything(|change| {
            node_lifecycle::observe(&self.heartbeats, &change);
            for (lane, enqueued) in self.lanes.iter().zip(&mut enqueued) {
                // The workers run meanwhile, and would reconcile a workload again for each of its pods.
                for key in lane.controller.keys(&self.caches, &change) {
                    if enqueued.insert(key.clone()) {
                        lock(&lane.queue).add_to_backlog(key);
                        lane.wake.notify_one();
                    }
                }
            }
        });
        for lane in &self.lanes {
            for key in (lane.controller.first_keys)() {
                lock(&lane.queue).add(key);
            }
            lane.wake.notify_waiters();
        }
    }

    /// Whether this replica leads and its caches are synced. With an unsynced pod cache, a workload would create all
    /// its pods again.
    fn is_acting(&self) -> bool {
        self.has_begun.load(Ordering::SeqCst) && self.executor.is_leading()
    }

    fn enqueue(&self, change: &Change) {
        node_lifecycle::observe(&self.heartbeats, change);
        for lane in &self.lanes {
            let keys = lane.controller.keys(&self.caches, change);
            if keys.is_empty() {
                continue;
            }
            let mut queue = lock(&lane.queue);
            for key in keys {
                queue.add(key);
                lane.wake.notify_one();
            }
        }
    }

    /// Asks the API servers about overdue nodes, until it is dropped.
    pub(crate) async fn inquire(self: Arc<Self>, bus: Bus) {
        node_lifecycle::inquiries::run(&bus, &self.heartbeats, || self.executor.monotonic()).await;
    }

    /// Records heartbeats and their progress until the stream ends.
    pub(crate) async fn receive_reports(self: Arc<Self>, mut reports: impl Stream<Item = Report> + Unpin) {
        while let Some(report) = reports.next().await {
            let node = report.node.clone();
            if self.heartbeats.record_report(report, self.executor.monotonic()) {
                self.enqueue_node(&node);
            }
        }
    }

    /// Records the disconnects of node agents, and of their test connections, until the stream ends.
    pub(crate) async fn receive_closed(self: Arc<Self>, mut closed: impl Stream<Item = Closed> + Unpin) {
        while let Some(Closed { node, connection, was_test }) = closed.next().await {
            if was_test {
                self.heartbeats.record_test(&node, self.executor.monotonic());
            } else if connection.is_none_or(|id| self.heartbeats.carries_heartbeats(&node, id)) {
                self.heartbeats.record_disconnect(&node, self.executor.monotonic());
            }
            self.enqueue_node(&node);
        }
    }

    fn enqueue_node(&self, node: &str) {
        let lane = self.lanes.iter().find(|l| l.controller.name == node_lifecycle::CONTROLLER.name);
        if let Some(lane) = lane.filter(|_| self.is_acting()) {
            lock(&lane.queue).add(Key::new("", node));
            lane.wake.notify_one();
        }
    }

    async fn work(&self, lane: usize) {
        let lane = &self.lanes[lane];
        loop {
            let key = self.next_key(lane).await;
            // One object must not end every replica in turn.
            if self.is_acting() && panics::contain(self.reconcile(lane, &key)).await.is_none() {
                tracing::error!(controller = lane.controller.name, %key, "reconciliation panicked; retrying");
                lock(&lane.queue).retry(key.clone(), self.executor.monotonic());
            }
            lock(&lane.queue).done(&key);
            lane.wake.notify_one();
            // A plan without writes never waits. A new leader has one per object, and must still renew its Lease.
            tokio::task::yield_now().await;
        }
    }

    async fn next_key(&self, lane: &Lane) -> Key {
        loop {
            let woken = lane.wake.notified();
            let (key, deadline) = {
                let mut queue = lock(&lane.queue);
                let now = self.executor.monotonic();
                let key = queue.take(now);
                (key, queue.next_deadline().map(|at| at.saturating_sub(now)))
            };
            match (key, deadline) {
                (Some(key), _) => return key,
                (None, Some(delay)) => {
                    // A timeout and a wakeup both lead to another pass.
                    let _ = tokio::time::timeout(delay, woken).await;
                }
                (None, None) => woken.await,
            }
        }
    }

    async fn reconcile(&self, lane: &Lane, key: &Key) {
        let owner = (lane.controller.name, key.clone());
        let failure = lock(&lane.failures).get(key).cloned();
        let in_flight = self.executor.in_flight(&owner, self.caches.as_ref());
        let seed = rng::random();
        let mut live = Live::default();
        for _ in 0..LOOKUP_ROUNDS {
            let monotonic = self.executor.monotonic();
            let observation = Observation {
                now: Now { wall: clock::now(), monotonic },
                caches: &self.caches,
                in_flight: &in_flight,
                live: &live,
                failure: failure.as_ref(),
                heartbeats: &self.heartbeats,
                absences: &self.absences,
                back_offs: &self.back_offs,
                looks: &self.looks,
                settings: &self.settings,
                seed,
            };
            let plan = (lane.controller.plan)(&observation, key);
            if !plan.lookups.is_empty() {
                if let Err(error) = self.executor.look_up(&plan.lookups, &mut live).await {
                    tracing::debug!(controller = lane.controller.name, %key, %error, "lookup failed");
                    lock(&lane.queue).retry(key.clone(), self.executor.monotonic());
                    return;
                }
                continue;
            }
            if !plan.steps.is_empty() {
                tracing::debug!(controller = lane.controller.name, %key, steps = plan.steps.len(), "executing a plan");
            }
            let requeue_after = plan.requeue_after;
            let outcome = self.executor.carry_out(&owner, plan).await;
            self.settle(lane, key, outcome);
            let now = self.executor.monotonic();
            let expires = self.executor.in_flight(&owner, self.caches.as_ref()).expires;
            let mut queue = lock(&lane.queue);
            if let Some(delay) = requeue_after {
                queue.add_at(key.clone(), now + delay);
            }
            // Reconcile again when an unsatisfied expectation expires.
            if let Some(at) = expires {
                queue.add_at(key.clone(), at);
            }
            return;
        }
        tracing::warn!(controller = lane.controller.name, %key, "reconciliation exceeded its lookup limit; retrying");
        lock(&lane.queue).retry(key.clone(), self.executor.monotonic());
    }

    fn settle(&self, lane: &Lane, key: &Key, outcome: Outcome) {
        let now = self.executor.monotonic();
        match outcome {
            Outcome::Done => {
                lock(&lane.queue).forget(key);
                if lock(&lane.failures).remove(key).is_some() {
                    // Clear the failure from the status.
                    lock(&lane.queue).add(key.clone());
                }
            }
            Outcome::Conflict => lock(&lane.queue).retry(key.clone(), now),
            Outcome::Failed(failure) => {
                lock(&lane.failures).insert(key.clone(), failure);
                lock(&lane.queue).retry(key.clone(), now);
            }
            Outcome::NotLeading => {}
        }
    }
}

impl<A: ApiServer> Listener for Runtime<A> {
    fn monotonic(&self) -> Duration {
        self.executor.monotonic()
    }

    fn changed(&self, change: Change) {
        if self.is_acting() {
            self.enqueue(&change);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::informer::kinds::with_store;
    use crate::informer::watch::take_in;
    use crate::recorder::Recorder;
    use crate::simulation::Fake;
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use kubus_client::watch::Event;
    use kubus_proto::KindRow;
    use kubus_proto::kinds::{pod, replica_set};
    use serde_json::json;

    fn set(name: &str) -> ReplicaSet {
        serde_json::from_value(json!({
            "metadata": {"namespace": "ns", "name": name, "uid": name, "resourceVersion": "1"},
            "spec": {"replicas": 1, "selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": []}}},
            "status": {"replicas": 0, "terminatingReplicas": 0},
        }))
        .expect("set")
    }

    /// Ends a listing that shows nothing.
    fn list(caches: &Caches, row: &KindRow) {
        with_store!(
            caches,
            row,
            |store| {
                store.apply(Event::Init, Duration::ZERO);
                store.apply(Event::InitDone, Duration::ZERO);
                store.learned();
            },
            ()
        );
    }

    fn start(api: &Fake, caches: &Arc<Caches>, leading: watch::Receiver<bool>) -> Arc<Runtime<Fake>> {
        let (recorder, _events) = Recorder::new();
        let clock = Instant::now();
        let executor = Executor::new(api.clone(), leading.clone(), recorder, Arc::new(move || clock.elapsed()));
        let runtime = Runtime::new(crate::table::CONTROLLERS, caches.clone(), executor, leading, Settings::default());
        tokio::spawn(runtime.clone().run());
        runtime
    }

    fn made(api: &Fake, prefix: &str) -> usize {
        let state = api.0.lock().expect("lock");
        state.actions.iter().filter(|a| a.starts_with(&format!("create pod {prefix}-"))).count()
    }

    /// Lets every other task run until nothing is left to do at once.
    async fn rest() {
        for _ in 0..200 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_standby_watches_and_only_the_leader_acts() {
        let (api, caches) = (Fake::default(), Arc::new(Caches::default()));
        caches.rows().into_iter().for_each(|row| list(&caches, row));
        assert!(caches.are_ready());
        let (elected, leading) = watch::channel(false);
        let runtime = start(&api, &caches, leading);
        let made = |prefix: &str| made(&api, prefix);
        let arrives = |name: &str| {
            let event = Event::Apply(set(name));
            take_in(&replica_set::ROW, &caches.replica_sets, &caches, runtime.as_ref(), event);
        };

        arrives("early");
        rest().await;
        assert_eq!(made("early"), 0, "a standby does nothing");
        elected.send_replace(true);
        rest().await;
        assert_eq!(made("early"), 1, "a new leader finds what was waiting");
        arrives("later");
        rest().await;
        assert_eq!((made("early"), made("later")), (1, 1), "its cache shows no pod yet, and none is made twice");
        elected.send_replace(false);
        arrives("late");
        rest().await;
        assert_eq!(made("late"), 0);
        elected.send_replace(true);
        rest().await;
        assert_eq!(made("late"), 1);

        // Both changes are over before anybody runs.
        elected.send_replace(false);
        arrives("missed");
        elected.send_replace(true);
        rest().await;
        assert_eq!(made("missed"), 1, "what came in a moment without leadership is found all the same");
    }

    #[tokio::test]
    async fn a_long_queue_does_not_starve_other_tasks() {
        let (api, caches) = (Fake::default(), Arc::new(Caches::default()));
        caches.rows().into_iter().for_each(|row| list(&caches, row));
        let (_elected, leading) = watch::channel(true);
        let runtime = start(&api, &caches, leading);
        rest().await;
        assert!(runtime.is_acting());
        let lane = &runtime.lanes[0];
        (0..1_000).for_each(|number| lock(&lane.queue).add(Key::new("ns", format!("gone-{number}"))));
        lane.wake.notify_waiters();
        for _ in 0..5 {
            tokio::task::yield_now().await;
        }
        let next = lock(&lane.queue).take(Duration::ZERO).expect("this task runs before the queue is empty");
        assert_ne!(next.name, "gone-0", "the workers have started");
    }

    #[tokio::test]
    async fn a_leader_waits_until_everything_is_listed() {
        let (api, caches) = (Fake::default(), Arc::new(Caches::default()));
        caches.rows().into_iter().filter(|row| !std::ptr::eq(*row, &pod::ROW)).for_each(|row| list(&caches, row));
        let (_elected, leading) = watch::channel(true);
        let runtime = start(&api, &caches, leading);
        take_in(&replica_set::ROW, &caches.replica_sets, &caches, runtime.as_ref(), Event::Apply(set("web")));
        rest().await;
        assert_eq!(made(&api, "web"), 0, "its pods may be there");
        list(&caches, &pod::ROW);
        let begun = async {
            while made(&api, "web") == 0 {
                tokio::time::sleep(READY_CHECK).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), begun).await.expect("it begins");
        assert_eq!(made(&api, "web"), 1);
    }
}
