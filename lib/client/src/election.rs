//! Leader election with a Lease: <https://kubernetes.io/docs/concepts/architecture/leases/#leader-election>.

mod decision;
pub(crate) mod role;

use crate::watch::Progress;
use crate::{Api, Bus, BusError};
use decision::{Action, Deference, MAX_LEASE, Observed, Record, next_lease, valid_until};
use futures::future::join_all;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kubus_os::starvation::{is_starved, is_throttled, stretch};
use kubus_proto::request::FencingToken;
use kubus_proto::{clock, rng};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

pub use role::{Role, elected, standing_by};

/// The default lease duration in milliseconds. This default grows while renewals are slow.
pub const LEASE_MS: u64 = 5_000;
/// The cause reason of a write that was rejected because its sender lost the Lease.
pub const LEASE_LOST: &str = "LeaseLost";
/// The default renewal interval in milliseconds. Renewals are most of an idle cluster's disk writes.
pub const RENEW_MS: u64 = 1_500;
/// The shortest lease of a sole replica. It ends within the default node grace period, so that a controller manager does
/// not take its own outage for one of the nodes.
const SOLE_LEASE: Duration = Duration::from_secs(10);
/// How often a sole replica stores a renewal. In between it only reads its Lease, because each write wears the disk.
const QUIET_RENEWAL: Duration = Duration::from_secs(60);
/// The duration that it states meanwhile, for those who monitor the Lease. A candidate waits only for [`SOLE_LEASE`].
const QUIET_LEASE: Duration = Duration::from_secs(90);
/// Namespace of the Leases.
const NAMESPACE: &str = "kube-system";
/// How long a new leader waits for its watches to catch up. One resource that cannot be watched must not block it.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for releasing the Lease at shutdown, in milliseconds.
const RELEASE_TIMEOUT_MS: u64 = 1_000;

/// Each election of this process holds a receiver until it has ended.
static ELECTIONS: LazyLock<watch::Sender<()>> = LazyLock::new(|| watch::Sender::new(()));

/// Waits until every election of this process has ended, and so has tried to release its Lease. It is for a process that
/// has dropped its controllers, and exits next.
pub async fn all_ended() {
    ELECTIONS.closed().await;
}

/// The Lease, the candidate and the timing of an election.
#[derive(Clone, Debug)]
pub struct ElectionConfig {
    /// Name of the Lease in `kube-system` (`kube-scheduler`, `kube-controller-manager`).
    pub lease: String,
    /// Identity of this replica.
    pub holder: String,
    /// The lease duration in milliseconds.
    pub lease_ms: u64,
    /// The renewal interval in milliseconds.
    pub renew_ms: u64,
}

impl ElectionConfig {
    /// Uses the defaults [`LEASE_MS`] and [`RENEW_MS`].
    pub fn new(lease: impl Into<String>, holder: impl Into<String>) -> Self {
        Self { lease: lease.into(), holder: holder.into(), lease_ms: LEASE_MS, renew_ms: RENEW_MS }
    }
}

/// Takes part in an election until it resigns or is dropped.
pub struct Election {
    leads: watch::Receiver<bool>,
    /// The revision at which this replica last acquired the Lease.
    since: Arc<AtomicU64>,
    holding: FencingToken,
    task: tokio::task::JoinHandle<()>,
}

impl Election {
    /// `true` only while this replica leads, see [`run`].
    pub fn leads(&self) -> watch::Receiver<bool> {
        self.leads.clone()
    }

    /// Sets `informed` once this replica leads and the watches in `progress` have reached the revision at which it
    /// acquired the Lease. Earlier leaders are fenced from then on, so the caches hold all their writes. Runs until the
    /// election ends.
    pub fn inform(
        &self,
        progress: Vec<Progress>,
        informed: watch::Sender<bool>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (mut leads, since) = (self.leads.clone(), self.since.clone());
        async move {
            while leads.wait_for(|leads| *leads).await.is_ok() {
                let revision = since.load(Ordering::Relaxed);
                let all = join_all(progress.iter().map(|one| one.reach(revision)));
                tokio::select! {
                    biased;
                    // React to any change: leadership may have been lost and regained before this runs.
                    changed = leads.changed() => if changed.is_ok() { continue } else { return },
                    seen = tokio::time::timeout(SYNC_TIMEOUT, all) => if seen.is_err() {
                        tracing::warn!(revision, "timed out waiting for watches to catch up; leading anyway");
                    }
                }
                informed.send_replace(true);
                let changed = leads.changed().await;
                informed.send_replace(false);
                if changed.is_err() {
                    return;
                }
            }
        }
    }

    /// This replica's token for [`Bus::with_fencing_token`].
    pub fn fencing_token(&self) -> FencingToken {
        self.holding.clone()
    }

    /// Leaves the election and tries to release the Lease, so that another replica takes over at once. The caller must
    /// already have stopped acting as leader.
    pub async fn resign(self) {
        drop(self.leads);
        // The task exits once all receivers are dropped.
        let _ = self.task.await;
    }
}

/// Starts campaigning in a new task. `leads` turns `false`, by this process's monotonic clock, before another replica
/// can acquire the Lease. The holder identity is `config.holder` with a random suffix (`scheduler-1_8f3a…`), so that a
/// restarted replica does not mistake its previous Lease for its own.
pub fn start(bus: &Bus, config: ElectionConfig) -> Election {
    start_after(bus, config, async {})
}

/// Like [`start`], but competes only after `ready`, so that a replica that cannot work does not hold the Lease.
pub fn start_after(bus: &Bus, config: ElectionConfig, ready: impl Future<Output = ()> + Send + 'static) -> Election {
    start_as(Role::OneOfSeveral, bus, config, ready)
}

fn start_as(
    role: Role,
    bus: &Bus,
    config: ElectionConfig,
    ready: impl Future<Output = ()> + Send + 'static,
) -> Election {
    let (sender, leads) = watch::channel(false);
    let candidate = Candidate::new(role, bus, config, sender);
    let since = candidate.since.clone();
    let holding = FencingToken { lease: candidate.config.lease.clone(), holder: candidate.me.clone() };
    let running = ELECTIONS.subscribe();
    let task = tokio::spawn(kubus_os::panics::fatal(async move {
        let _running = running;
        tokio::select! {
            biased;
            () = ready => {}
            () = candidate.leads.closed() => return,
        }
        candidate.compete().await;
    }));
    Election { leads, since, holding, task }
}

/// Campaigns in a new task. The receiver is `true` only while this replica leads: it turns `false` when a renewal is
/// lost, or by this process's monotonic clock before another replica can acquire the Lease. Dropping all receivers
/// releases the Lease.
pub fn run(bus: &Bus, config: ElectionConfig) -> watch::Receiver<bool> {
    start(bus, config).leads
}

struct Candidate {
    leases: Api<Lease>,
    config: ElectionConfig,
    me: String,
    /// Whether it may take the Lease from an earlier process of this replica. It does so only once.
    succeeds: bool,
    /// Whether most renewals are only reads. That ends when another process takes the Lease, or two would take turns.
    is_quiet: bool,
    /// When it sent its last successful write.
    written: Option<Duration>,
    shortest: Duration,
    renew: Duration,
    lease: Duration,
    observed: Observed,
    deference: Deference,
    /// The Lease as it was last read or written.
    object: Option<Lease>,
    clock: Instant,
    valid_until: Option<Duration>,
    leads: watch::Sender<bool>,
    since: Arc<AtomicU64>,
}

impl Candidate {
    fn new(role: Role, bus: &Bus, config: ElectionConfig, leads: watch::Sender<bool>) -> Self {
        let [lease, renew] = match role {
            Role::Sole => [SOLE_LEASE, SOLE_LEASE / 2],
            Role::OneOfSeveral => [config.lease_ms, config.renew_ms].map(Duration::from_millis),
        };
        Self {
            // A request that outlives the lease is useless.
            leases: Api::namespaced(
                &bus.with_deadline(if config.lease_ms == LEASE_MS { MAX_LEASE } else { lease }),
                NAMESPACE,
            ),
            me: format!("{}_{}", config.holder, rng::uuid().simple()),
            succeeds: role == Role::Sole,
            is_quiet: role == Role::Sole,
            written: None,
            shortest: lease,
            renew,
            lease,
            config,
            observed: Observed::default(),
            deference: Deference::default(),
            object: None,
            clock: Instant::now(),
            valid_until: None,
            leads,
            since: Arc::default(),
        }
    }

    fn now(&self) -> Duration {
        self.clock.elapsed()
    }

    async fn compete(mut self) {
        loop {
            let (began, before) = (self.now(), self.valid_until);
            let pause = match self.valid_until {
                // A step that hangs must not hide the lease's expiry.
                Some(until) => {
                    let until = self.clock + until;
                    tokio::time::timeout_at(until, self.step()).await.unwrap_or(Duration::ZERO)
                }
                None => self.step().await,
            };
            if self.config.lease_ms == LEASE_MS {
                self.adapt_lease(before, self.now() - began);
            }
            self.publish_state();
            let wake = match self.valid_until {
                Some(until) => (self.now() + pause).min(until),
                None => self.now() + pause,
            };
            let wake = self.clock + wake;
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(wake) => {}
                () = self.leads.closed() => break,
            }
            self.publish_state();
        }
        self.release().await;
    }

    /// Sets the duration of the next lease after a step that `took` so long. `before` is the earlier `valid_until`.
    fn adapt_lease(&mut self, before: Option<Duration>, took: Duration) {
        let shortest = stretch(self.shortest).min(MAX_LEASE);
        if before.or(self.valid_until).is_none() {
            self.lease = self.lease.max(shortest);
            return;
        }
        let is_renewed = self.valid_until != before;
        self.lease = next_lease(if is_renewed { shortest } else { self.lease }, self.lease, took);
    }

    /// Publishes whether this replica currently leads.
    fn publish_state(&mut self) {
        let leads = self.valid_until.is_some_and(|until| self.now() < until);
        if !leads {
            self.valid_until = None;
        }
        let changed = self.leads.send_if_modified(|published| std::mem::replace(published, leads) != leads);
        if changed {
            tracing::info!(lease = %self.config.lease, holder = %self.me, leads, "leadership changed");
        }
    }

    /// Acquires or renews the Lease if possible, and returns the delay until the next step.
    async fn step(&mut self) -> Duration {
        let retry = self.interval(Duration::from_millis(self.config.renew_ms));
        let began = self.now();
        let is_stored = self.written.is_some_and(|written| began < written + QUIET_RENEWAL);
        let only_reads = self.is_quiet && is_stored && self.valid_until.is_some();
        // The holder renews its own last write without reading it again.
        if only_reads || self.valid_until.is_none() || self.object.is_none() {
            match self.leases.get_opt(&self.config.lease).await {
                Ok(object) => self.remember(object),
                Err(error) => {
                    tracing::debug!(lease = %self.config.lease, %error, "failed to read the Lease");
                    return jittered(retry);
                }
            }
        }
        let action = self.decide();
        if let Action::Wait(left) = action {
            // Another replica may hold it early, for example after the Lease was deleted.
            self.valid_until = None;
            self.is_quiet &= self.written.is_none();
            return jittered(retry).min(left);
        }
        if only_reads && action == Action::Renew {
            return self.hold(began);
        }
        let sent = self.now();
        match self.write(action).await {
            Ok(object) => {
                let revision = object.metadata.resource_version.as_ref().and_then(|version| version.parse().ok());
                if let Some(revision) = revision
                    && (action != Action::Renew || self.valid_until.is_none())
                {
                    self.since.store(revision, Ordering::Relaxed);
                }
                if self.valid_until.is_none() {
                    self.deference.record_acquisition();
                }
                self.remember(Some(object));
                self.succeeds = false;
                self.written = Some(sent);
                self.hold(sent)
            }
            Err(error) => {
                // Either another replica won or the response was lost; the next read tells which.
                tracing::debug!(lease = %self.config.lease, ?action, %error, "failed to write the Lease");
                self.object = None;
                jittered(retry / 4)
            }
        }
    }

    /// The next action. It also limits the duration of a throttled leader's renewal.
    fn decide(&mut self) -> Action {
        // A sole replica has no standby, and a configured lease never grows.
        let may_defer = self.shortest == Duration::from_millis(LEASE_MS);
        self.deference.observe(is_starved(), may_defer && is_throttled());
        match self.observed.decide(&self.me, self.holders_lease(), self.now()) {
            Action::Renew if self.valid_until.is_none() => {
                self.deference.after_lapse(&self.observed, self.stated_lease(), self.now())
            }
            Action::Renew => {
                self.lease = self.deference.lease(self.lease, self.stated_lease().max(self.shortest));
                Action::Renew
            }
            action => action,
        }
    }

    /// Extends the lead after a request that was `sent` has succeeded, and returns the delay until the next step.
    fn hold(&mut self, sent: Duration) -> Duration {
        self.valid_until = Some(valid_until(sent, self.lease));
        (sent + self.interval(self.renew)).saturating_sub(self.now())
    }

    /// A starved replica reads and renews less often, as far as its lease has grown.
    fn interval(&self, normal: Duration) -> Duration {
        stretch(normal).min(self.lease / 4).max(normal)
    }

    /// How long the current holder's lease lasts.
    fn holders_lease(&self) -> Duration {
        let replica = self.observed.record().and_then(|record| record.holder.rsplit_once('_'));
        if self.succeeds && replica.is_some_and(|(replica, _)| replica == self.config.holder) {
            return Duration::ZERO;
        }
        let stated = self.stated_lease();
        // After a restore or a change of roles, that holder is gone. If it is not, its writes are fenced.
        let lease = if stated == QUIET_LEASE { SOLE_LEASE } else { stated.min(MAX_LEASE) };
        let own = Duration::from_millis(self.config.lease_ms);
        // A starved replica would do no better than the holder, and would first have to list the cluster.
        lease.max(own).max(stretch(own).min(MAX_LEASE))
    }

    /// The duration in the Lease. It is zero if this replica has a configured one.
    fn stated_lease(&self) -> Duration {
        let stated = self.object.as_ref().and_then(|lease| lease.spec.as_ref()?.lease_duration_seconds);
        let stated = stated.filter(|_| self.config.lease_ms == LEASE_MS).unwrap_or(0).unsigned_abs();
        Duration::from_secs(stated.into())
    }

    fn remember(&mut self, object: Option<Lease>) {
        let record = object.as_ref().map(|lease| {
            let spec = lease.spec.as_ref();
            Record {
                holder: spec.and_then(|s| s.holder_identity.clone()).unwrap_or_default(),
                transitions: spec.and_then(|s| s.lease_transitions).unwrap_or(0),
                version: lease.metadata.resource_version.clone().unwrap_or_default(),
            }
        });
        let now = self.now();
        self.observed.observe(record, now);
        self.object = object;
    }

    async fn write(&self, action: Action) -> Result<Lease, BusError> {
        let now = MicroTime(clock::now());
        let before = self.object.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let transitions = self.observed.record().map_or(0, |record| record.transitions);
        let stated = if self.is_quiet { QUIET_LEASE } else { self.lease };
        let spec = LeaseSpec {
            holder_identity: Some(self.me.clone()),
            lease_duration_seconds: i32::try_from(stated.as_millis().div_ceil(1_000)).ok(),
            renew_time: Some(now.clone()),
            acquire_time: if action == Action::Renew { before.acquire_time.clone() } else { Some(now) },
            lease_transitions: Some(transitions + i32::from(action == Action::Take)),
            ..before
        };
        self.store(spec).await
    }

    async fn store(&self, spec: LeaseSpec) -> Result<Lease, BusError> {
        let name = &self.config.lease;
        match &self.object {
            Some(lease) => {
                let lease = Lease { spec: Some(spec), ..lease.clone() };
                self.leases.replace(name, &lease).await
            }
            None => {
                let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
                let lease = Lease { metadata, spec: Some(spec) };
                self.leases.create(&lease).await
            }
        }
    }

    /// Releases the Lease if this replica holds it. Best effort.
    async fn release(&mut self) {
        let Some(spec) = self.object.as_ref().and_then(|lease| lease.spec.clone()) else { return };
        if spec.holder_identity.as_deref() != Some(&self.me) {
            return;
        }
        let spec = LeaseSpec { holder_identity: Some(String::new()), ..spec };
        let timeout = Duration::from_millis(RELEASE_TIMEOUT_MS);
        match tokio::time::timeout(timeout, self.store(spec)).await {
            Ok(Ok(_)) => tracing::info!(lease = %self.config.lease, "released the Lease"),
            Ok(Err(error)) => tracing::warn!(lease = %self.config.lease, %error, "failed to release the Lease"),
            Err(_) => tracing::warn!(lease = %self.config.lease, "timed out releasing the Lease"),
        }
    }
}

/// Adds ±20% jitter, so that candidates do not act in step.
fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(0.8 + 0.4 * rng::fraction())
}
