//! The controller loop. It keeps caches, plans jobs from them, and runs the jobs with retries. It holds the controller's
//! Lease only while this replica has jobs, so an idle cluster writes nothing.
//!
//! ```no_run
//! use jiff::Timestamp;
//! use k8s_openapi::api::core::v1::Node;
//! use kubus_client::cache::{Store, Watches};
//! use kubus_client::controller::{self, Controller, Job, Plan};
//! use kubus_client::{Api, Bus, HasMetadata, Patch};
//! use serde_json::json;
//! use std::sync::Arc;
//!
//! struct Labeller;
//!
//! impl Controller for Labeller {
//!     type Caches = Store<Node>;
//!     const LEASE: &'static str = "labeller";
//!     const JOB_LIMIT: usize = 4;
//!
//!     fn watch(&self, bus: &Bus, watches: &mut Watches) -> Store<Node> {
//!         watches.add(Api::<Node>::all(bus).labels("!seen").watch())
//!     }
//!
//!     fn plan(&self, nodes: &Store<Node>, _: Timestamp) -> Plan {
//!         Plan { jobs: nodes.borrow().iter().map(|node| node.name().to_owned()).collect(), ..Plan::default() }
//!     }
//!
//!     async fn execute(self: Arc<Self>, job: Job, name: String) -> anyhow::Result<()> {
//!         let patch = json!({"metadata": {"labels": {"seen": "true"}}});
//!         Api::<Node>::all(&job.bus).patch(&name, Patch::Merge(&patch)).await?;
//!         Ok(())
//!     }
//! }
//!
//! async fn label_nodes(bus: Bus) {
//!     controller::run(bus, "replica-1".to_owned(), Labeller).await;
//! }
//! ```

mod elected;
mod job;
mod queue;

pub use elected::{next_term, run_elected};
pub use job::Job;

use crate::Bus;
use crate::cache::Watches;
use crate::election::{self, Election, ElectionConfig};
use futures::FutureExt;
use jiff::Timestamp;
use kubus_proto::clock;
use kubus_proto::request::FencingToken;
use queue::Queue;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Longer than an election of the API servers, which would otherwise end every transfer.
const LEASE_MS: u64 = 15_000;
const RENEW_MS: u64 = 2_000;
/// How often a replica that cannot work yet looks again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that is down at two checks is replaced, since the CA or the addresses may have changed.
const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_secs(15);

pub trait Controller: Send + Sync + 'static {
    /// The stores that plans are made from.
    type Caches: Send;
    /// The name of its Lease in `kube-system`.
    const LEASE: &'static str;
    /// The most jobs that run at once.
    const JOB_LIMIT: usize;

    /// Adds its watches. It is called again after an outage.
    fn watch(&self, bus: &Bus, watches: &mut Watches) -> Self::Caches;

    /// Lists the jobs that this replica can do. Once all caches are ready, it is called after changes and after each
    /// job. It sends no requests.
    fn plan(&self, caches: &Self::Caches, now: Timestamp) -> Plan;

    /// Does one job, in a task of its own. The plan may have been stale, so it reads what it changes. It is repeated
    /// while the plan has the job, with a growing delay after failures.
    fn execute(self: Arc<Self>, job: Job, key: String) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Whether no job may start for now. It is polled while there are jobs.
    fn is_paused(&self) -> bool {
        false
    }

    fn report_failure(&self, key: &str, error: &anyhow::Error) {
        tracing::warn!(controller = Self::LEASE, key, "job failed: {error:#}");
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    pub jobs: Vec<String>,
    /// The jobs to interrupt.
    pub cancelled: Vec<String>,
    /// When to plan again although nothing has changed.
    pub wake: Option<Duration>,
}

/// Runs until it is dropped. `holder` names this replica in the Lease.
pub async fn run<C: Controller>(bus: Bus, holder: String, controller: C) {
    run_reconnecting(move || std::future::ready(Some((bus.clone(), holder.clone()))), controller).await;
}

/// Like [`run`], but asks `connect` for the connection and the holder, and again after each [`outage`] or `None`.
pub async fn run_reconnecting<C, F>(connect: impl Fn() -> F, controller: C)
where
    C: Controller,
    F: Future<Output = Option<(Bus, String)>>,
{
    let mut runner = Runner { controller: Arc::new(controller), queue: Queue::default(), tasks: JoinSet::new() };
    loop {
        let connecting = connect();
        if let Some((bus, holder)) = connecting.await {
            runner.serve(bus, holder).await;
        }
        runner.queue.lose_lease();
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

struct Runner<C> {
    controller: Arc<C>,
    queue: Queue,
    /// The running jobs. Each returns its key, and whether it failed.
    tasks: JoinSet<(String, bool)>,
}

impl<C: Controller> Runner<C> {
    /// Works for as long as one connection does.
    async fn serve(&mut self, bus: Bus, holder: String) {
        let config = ElectionConfig { lease: C::LEASE.to_owned(), holder, lease_ms: LEASE_MS, renew_ms: RENEW_MS };
        let mut watches = Watches::default();
        let caches = self.controller.watch(&bus, &mut watches);
        let mut outage = std::pin::pin!(outage(&bus));
        let mut campaign: Option<Campaign> = None;
        loop {
            let plan = if watches.is_ready() { self.plan(&caches) } else { Plan::default() };
            let now = Instant::now();
            self.queue.update(&plan, now);
            if self.queue.needs_lease(campaign.is_some(), now) {
                let campaign = campaign.get_or_insert_with(|| Campaign::start(&bus, config.clone()));
                if campaign.is_elected {
                    self.start_jobs(&bus, &campaign.election.fencing_token(), now);
                }
            } else {
                campaign = None;
            }
            let wake = plan.wake.into_iter().chain(self.queue.next_due(now)).min();
            tokio::select! {
                biased;
                is_elected = Campaign::outcome(campaign.as_mut()) => if !is_elected {
                    // The next campaign has another token, which fences the jobs of this one.
                    self.queue.lose_lease();
                    campaign = None;
                },
                Some(Ok((key, has_failed))) = self.tasks.join_next() => self.queue.finish(&key, has_failed, Instant::now()),
                () = watches.changed() => {}
                () = tokio::time::sleep(wake.unwrap_or_default()), if wake.is_some() => {}
                () = &mut outage => return,
            }
        }
    }

    fn plan(&self, caches: &C::Caches) -> Plan {
        let plan = self.controller.plan(caches, clock::now());
        if !plan.jobs.is_empty() && self.controller.is_paused() {
            return Plan { jobs: Vec::new(), wake: Some(RETRY_INTERVAL), ..plan };
        }
        plan
    }

    fn start_jobs(&mut self, bus: &Bus, token: &FencingToken, now: Instant) {
        while let Some((key, signals)) = self.queue.start_next(C::JOB_LIMIT, now) {
            let controller = self.controller.clone();
            let job = Job::new(bus, token.clone(), signals);
            self.tasks.spawn(async move {
                // A task that panicked would not return its key, and the job would count as running for ever.
                let work = AssertUnwindSafe(C::execute(controller.clone(), job, key.clone())).catch_unwind();
                let result = work.await.unwrap_or_else(|_| Err(anyhow::anyhow!("it panicked")));
                if let Err(error) = &result {
                    controller.report_failure(&key, error);
                }
                (key, result.is_err())
            });
        }
    }
}

/// Returns once the connection has been down for so long that it should be replaced.
pub async fn outage(bus: &Bus) {
    let mut was_connected = true;
    while std::mem::replace(&mut was_connected, bus.is_connected()) || was_connected {
        tokio::time::sleep(CONNECTION_CHECK_INTERVAL).await;
    }
}

/// An election that is won at most once. Dropping it releases the Lease.
struct Campaign {
    election: Election,
    leads: tokio::sync::watch::Receiver<bool>,
    is_elected: bool,
}

impl Campaign {
    fn start(bus: &Bus, config: ElectionConfig) -> Self {
        let election = election::start(bus, config);
        Self { leads: election.leads(), election, is_elected: false }
    }

    /// Waits until the Lease is won (true) or lost.
    async fn outcome(campaign: Option<&mut Self>) -> bool {
        let Some(campaign) = campaign else { return std::future::pending().await };
        if campaign.is_elected {
            // Any change is a loss, even if the Lease has been won again since.
            _ = campaign.leads.changed().await;
            return false;
        }
        campaign.is_elected = campaign.leads.wait_for(|leads| *leads).await.is_ok();
        campaign.is_elected
    }
}
