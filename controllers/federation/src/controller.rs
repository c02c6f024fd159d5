//! The executor: while this host leads, it keeps a task for each member, plans after every change, and starts the plan's
//! writes and reviews. It never waits for one of them.

use crate::api::{self, HUB, MemberSpec};
use crate::cache::{self, Cache};
use crate::client::Client;
use crate::credentials::{self, Access};
use crate::health::{Health, State};
use crate::kinds::Kind;
use crate::member::Task;
use crate::objects::{Objects, of_kind};
use crate::plan::{self, Cluster, Handovers, Outcome, Shortfalls, View, Write};
use crate::queue::{Queue, Reason};
use crate::reviews::{self, Review, Reviews, Verdict};
use crate::{install, measure, writer};
use jiff::Timestamp;
use kubus_client::Bus;
use kubus_client::controller::next_term;
use kubus_client::election::{self, ElectionConfig};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const LEASE: &str = "kubus-federation";
const TICK: Duration = Duration::from_secs(1);
/// Changes within this time share one plan.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// A large federation's plans are spaced by this multiple of their duration, which limits their share of a core.
const PAUSE_FACTOR: u32 = 16;

/// Only the leader may reach the members, and one plan covers all clusters, so there are no jobs to queue.
pub async fn run(bus: Bus) {
    let election = election::start(&bus, ElectionConfig::new(LEASE, uuid::Uuid::new_v4().to_string()));
    let bus = bus.with_fencing_token(election.fencing_token());
    let mut leads = election.leads();
    while next_term(&mut leads, keep_leading(&bus)).await.is_continue() {
        tracing::info!("no longer leading");
    }
}

async fn keep_leading(bus: &Bus) {
    tracing::info!("leading");
    loop {
        let Err(error) = lead(bus).await;
        tracing::warn!("cannot lead: {error:#}");
        tokio::time::sleep(TICK).await;
    }
}

async fn lead(bus: &Bus) -> anyhow::Result<std::convert::Infallible> {
    let client = Client::for_controller(bus);
    install::upgrade_hub(&client).await?;
    let changed = Arc::new(Notify::new());
    let mut controller = Controller {
        id: client.cluster_id().await?,
        epoch: client.epoch().await?,
        first_revision: client.revision().await?,
        bus: bus.clone(),
        hub: Cache::new(changed.clone()),
        changed: changed.clone(),
        members: BTreeMap::new(),
        queue: Queue::default(),
        reviews: Reviews::default(),
        handovers: Handovers::new(),
        shortfalls: Shortfalls::new(),
        is_timed: false,
        requests: JoinSet::new(),
    };
    let mut background = JoinSet::new();
    background.spawn(install::restore_deleted(client.clone())?);
    let hub = controller.hub.clone();
    let id = controller.id.clone();
    background.spawn(async move {
        use Kind::{ControllerRevision, MemberCluster, Namespace, Node, PlacementPolicy, ReplicaSet};
        let kinds = [Namespace, Node, ReplicaSet, ControllerRevision, MemberCluster, PlacementPolicy];
        hub.reset(&client, Kind::placeable().chain(kinds).collect(), false);
        let follow = hub.follow(&client, |_| String::new());
        tokio::join!(follow, measure::measure(&hub, &client, &id));
    });
    let mut is_due = true;
    let mut last_pass = Instant::now();
    let mut pause = BATCH_DELAY;
    loop {
        tokio::select! {
            biased;
            () = tokio::time::sleep_until((last_pass + if is_due { pause } else { TICK }).into()) => {
                let began = Instant::now();
                is_due = controller.pass(is_due);
                pause = (began.elapsed() * PAUSE_FACTOR).clamp(BATCH_DELAY, TICK);
                last_pass = Instant::now();
            }
            () = changed.notified(), if !is_due => is_due = true,
            Some(finished) = controller.requests.join_next() => is_due |= controller.finish(finished?),
        }
        controller.start_writes();
    }
}

struct Member {
    spec: MemberSpec,
    access: Access,
    cache: Cache,
    health: Health,
    _task: JoinSet<()>,
}

enum Finished {
    Write(Write, Result<(), (Reason, String)>),
    Review(Review, Option<Verdict>),
}

struct Controller {
    id: String,
    epoch: u64,
    /// The hub's revision when this host began to lead.
    first_revision: u64,
    bus: Bus,
    hub: Cache,
    changed: Arc<Notify>,
    members: BTreeMap<String, Member>,
    queue: Queue,
    reviews: Reviews,
    handovers: Handovers,
    shortfalls: Shortfalls,
    is_timed: bool,
    requests: JoinSet<Finished>,
}

fn has_ready_node(objects: &Objects) -> bool {
    of_kind(objects, Kind::Node).any(|(_, node)| node.has_condition("Ready"))
}

/// Why a member cannot run workloads, if it cannot.
fn fault(state: &cache::State) -> Option<&str> {
    match state.is_current() {
        true if has_ready_node(&state.mirror.objects) => None,
        true => Some("none of its nodes is Ready"),
        false if state.error.is_empty() => Some("the hub is connecting"),
        false => Some(&state.error),
    }
}

impl Controller {
    /// Plans if anything has changed or waits for a time. Returns whether a plan is still due.
    fn pass(&mut self, has_changed: bool) -> bool {
        if !self.hub.lock().is_current() {
            return has_changed;
        }
        self.follow_members();
        if self.step_health() || has_changed || self.queue.has_failures() || self.is_timed {
            let mut outcome = tokio::task::block_in_place(|| self.plan());
            let members = self.members.iter().map(|(name, member)| (name.as_str(), &member.cache));
            for (name, cache) in members.chain([(HUB, &self.hub)]) {
                cache.set_needs(outcome.needs.remove(name).unwrap_or_default());
            }
            self.queue.submit(outcome.writes, Timestamp::now());
            self.reviews.submit(outcome.reviews);
            self.handovers = outcome.handovers;
            self.shortfalls = outcome.shortfalls;
            self.is_timed = outcome.is_timed;
        }
        self.start_reviews();
        false
    }

    fn follow_members(&mut self) {
        let hub = self.hub.lock();
        let mut before = std::mem::take(&mut self.members);
        for (key, object) in of_kind(&hub.mirror.objects, Kind::MemberCluster) {
            let api::Member { spec, status } = object.view();
            let access = Access::new(spec.clone(), hub.mirror.get(&credentials::secret_key(&key.name)));
            let start = || {
                let cache = Cache::new(self.changed.clone());
                let mut task = JoinSet::new();
                let name = key.name.clone();
                let hub = Client::for_controller(&self.bus);
                task.spawn(
                    Task { name, access: access.clone(), cache: cache.clone(), hub, hub_id: self.id.clone() }.run(),
                );
                // A new leader takes over its predecessor's verdict.
                let health = Health { state: status.state, since: Instant::now() };
                Member { spec: spec.clone(), access: access.clone(), cache, health, _task: task }
            };
            let member = before.remove(&key.name).filter(|member| member.access == access).unwrap_or_else(start);
            self.members.insert(key.name.clone(), Member { spec, ..member });
        }
    }

    /// Returns whether a member's state changed.
    fn step_health(&mut self) -> bool {
        let are_up: Vec<bool> = self.members.values().map(|member| fault(&member.cache.lock()).is_none()).collect();
        let hub = self.hub.lock();
        let is_hub_a_site = plan::selects_hub(&hub.mirror.objects) && has_ready_node(&hub.mirror.objects);
        let mut has_changed = false;
        for ((name, member), is_up) in self.members.iter_mut().zip(&are_up) {
            let grace = Duration::from_secs(member.spec.grace_period_seconds);
            let next = member.health.step(*is_up, is_hub_a_site || are_up.contains(&true), grace, Instant::now());
            if next.state != std::mem::replace(&mut member.health, next).state {
                tracing::info!(member = name, state = ?next.state);
                has_changed = true;
            }
        }
        has_changed
    }

    fn plan(&self) -> Outcome {
        let hub = self.hub.lock();
        let states: Vec<_> = self.members.values().map(|member| member.cache.lock()).collect();
        let members = self.members.iter().zip(&states).map(|((name, member), state)| Cluster {
            name,
            // The member may have gone since its health was stepped.
            state: match member.health.state {
                State::Ready if fault(state).is_some() => State::Unreachable,
                health => health,
            },
            fault: fault(state).unwrap_or_default(),
            mirror: &state.mirror,
            spec: &member.spec,
        });
        let spec = MemberSpec::default();
        let itself = Cluster { name: HUB, state: State::Ready, fault: "", mirror: &hub.mirror, spec: &spec };
        plan::plan(&View {
            id: &self.id,
            hub: &hub.mirror,
            clusters: members.chain([itself]).collect(),
            queue: &self.queue,
            reviews: &self.reviews,
            handovers: &self.handovers,
            shortfalls: &self.shortfalls,
            epoch: self.epoch,
            revision: self.first_revision.max(hub.mirror.revision),
            now: Timestamp::now(),
        })
    }

    fn start_writes(&mut self) {
        for write in self.queue.start() {
            let member = self.members.get(&write.cluster).map(|member| &member.cache);
            let cache = member.or((write.cluster == HUB).then_some(&self.hub)).cloned();
            self.requests.spawn(async move {
                let result = match cache {
                    Some(cache) => writer::send(&cache, &write).await,
                    None => Err((Reason::Stale, "the member has left".to_owned())),
                };
                Finished::Write(write, result)
            });
        }
    }

    fn start_reviews(&mut self) {
        for (review, object) in self.reviews.start(Timestamp::now()) {
            let bus = self.bus.clone();
            self.requests.spawn(async move {
                let verdict = reviews::run(&bus, &review, object).await;
                Finished::Review(review, verdict)
            });
        }
    }

    /// Returns whether a plan is due. A write that changes nothing causes no event, so one follows every write.
    fn finish(&mut self, finished: Finished) -> bool {
        match finished {
            Finished::Write(write, result) => {
                let earlier = self.queue.failure(&write.cluster, &write.key).map(|failure| &failure.message);
                if let Err((reason, message)) = &result
                    && *reason != Reason::Stale
                    && earlier != Some(message)
                {
                    tracing::warn!(cluster = write.cluster, path = write.key.path(), "{message}");
                }
                self.queue.finish(&write, result, Timestamp::now());
                true
            }
            Finished::Review(review, verdict) => {
                let has_changed = self.reviews.finish(review, verdict, Timestamp::now());
                self.start_reviews();
                has_changed
            }
        }
    }
}
