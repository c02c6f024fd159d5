//! Runs a controller in a control plane's supervisor. It watches one kind, and holds the controller's Lease only while
//! this host has jobs, so an idle cluster writes nothing.

mod job;
mod queue;

pub use job::Job;

use futures::StreamExt;
use jiff::Timestamp;
use kube::runtime::watcher::Event;
use kubus_api::ObjectMeta;
use kubus_client::election::{
    Election, ElectionConfig, {self},
};
use kubus_client::{Bus, watch};
use kubus_host::{Admin, ClusterSpec, Home, Progress, connection};
use queue::Queue;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Longer than an election of the API servers, which would otherwise end every transfer.
const LEASE_MS: u64 = 15_000;
const RENEW_MS: u64 = 2_000;
/// How often a host that cannot work yet looks again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that is down at two checks is replaced, since the CA or the addresses may have changed.
const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_secs(15);

pub trait Controller: Send + Sync + 'static {
    type Object: DeserializeOwned + Send + Sync + 'static;
    /// The name of its Lease in `kube-system`.
    const LEASE: &'static str;
    /// The collection that it watches.
    const PATH: &'static str;
    /// The most jobs that run at once.
    const JOB_LIMIT: usize;

    fn metadata(object: &Self::Object) -> &ObjectMeta;

    /// Lists the jobs that this host can do. It is called after every change, and sends no requests.
    fn plan(&self, home: &Home, objects: &[&Self::Object], now: Timestamp) -> Plan;

    /// Does one job, on a thread of its own. The plan may have been stale. A failure is retried while the plan has the job.
    fn execute(&self, job: &Job, key: &str) -> anyhow::Result<()>;
}

#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    pub jobs: Vec<String>,
    /// The jobs to interrupt.
    pub cancelled: Vec<String>,
    /// When to plan again although nothing has changed.
    pub wake: Option<Duration>,
}

/// Runs until it is dropped.
pub async fn run<C: Controller>(home: Home, controller: C) {
    let mut runner = Runner { home, controller: Arc::new(controller), queue: Queue::default(), tasks: JoinSet::new() };
    loop {
        // `kubus status` reports a host that cannot connect.
        _ = runner.serve().await;
        runner.queue.lose_lease();
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

struct Runner<C> {
    home: Home,
    controller: Arc<C>,
    queue: Queue,
    /// The running jobs. Each returns its key, and whether it failed.
    tasks: JoinSet<(String, bool)>,
}

impl<C: Controller> Runner<C> {
    /// Works for as long as one connection does.
    async fn serve(&mut self) -> anyhow::Result<()> {
        let holder = format!("control-plane-{}", ClusterSpec::existing(&self.home)?.replica().unwrap_or_default());
        let config = ElectionConfig { lease: C::LEASE.to_owned(), holder, lease_ms: LEASE_MS, renew_ms: RENEW_MS };
        let bus = connection::shared(&self.home).await?;
        let mut events = watch::objects_without_managed_fields(&bus, C::PATH, watch::Progress::default()).boxed();
        let mut outage = std::pin::pin!(outage(&bus));
        let mut cache = Cache::<C> { objects: None, listed: BTreeMap::new() };
        let mut campaign: Option<Campaign> = None;
        loop {
            let plan = self.plan(&cache);
            let now = Instant::now();
            self.queue.update(&plan, now);
            if self.queue.needs_lease(campaign.is_some(), now) {
                let campaign = campaign.get_or_insert_with(|| Campaign::start(&bus, config.clone()));
                self.start_jobs(campaign, now);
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
                event = events.next() => match event {
                    Some(Ok(event)) => cache.apply(event),
                    // The watch backs off and lists again.
                    Some(Err(_)) => {}
                    None => return Ok(()),
                },
                () = tokio::time::sleep(wake.unwrap_or_default()), if wake.is_some() => {}
                () = &mut outage => return Ok(()),
            }
        }
    }

    fn plan(&self, cache: &Cache<C>) -> Plan {
        let Some(objects) = &cache.objects else { return Plan::default() };
        let objects: Vec<_> = objects.values().collect();
        let plan = self.controller.plan(&self.home, &objects, Timestamp::now());
        if !plan.jobs.is_empty() && is_being_restored(&self.home) {
            return Plan { jobs: Vec::new(), wake: Some(RETRY_INTERVAL), ..plan };
        }
        plan
    }

    fn start_jobs(&mut self, campaign: &Campaign, now: Instant) {
        while campaign.is_elected
            && let Some((key, signals)) = self.queue.start_next(C::JOB_LIMIT, now)
        {
            let home = self.home.clone();
            let controller = self.controller.clone();
            let token = campaign.election.fencing_token();
            let job_key = key.clone();
            let work = move |admin: &Admin| controller.execute(&Job::new(admin, token, signals)?, &job_key);
            self.tasks.spawn(async move {
                let result = Admin::run(&home, work).await;
                if let Err(error) = &result {
                    eprintln!("{}: {key}: {error:#}", C::LEASE);
                }
                (key, result.is_err())
            });
        }
    }
}

fn is_being_restored(home: &Home) -> bool {
    Progress::is_running(home) || ClusterSpec::existing(home).is_ok_and(|spec| spec.restore.is_some())
}

async fn outage(bus: &Bus) {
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

/// The watched objects by UID.
struct Cache<C: Controller> {
    /// `None` before the first list is complete.
    objects: Option<BTreeMap<String, C::Object>>,
    listed: BTreeMap<String, C::Object>,
}

impl<C: Controller> Cache<C> {
    fn apply(&mut self, event: Event<C::Object>) {
        let uid = |object: &C::Object| C::metadata(object).uid.clone().unwrap_or_default();
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(object) => _ = self.listed.insert(uid(&object), object),
            Event::InitDone => self.objects = Some(std::mem::take(&mut self.listed)),
            Event::Apply(object) => _ = self.objects.get_or_insert_default().insert(uid(&object), object),
            Event::Delete(object) => _ = self.objects.get_or_insert_default().remove(&uid(&object)),
        }
    }
}
