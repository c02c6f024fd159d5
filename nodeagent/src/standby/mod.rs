//! Sends the node's volumes to their standbys, keeps other nodes' replicas, and fences pods whose lease has expired.
//!
//! `kubus-failover` has the decisions. One task executes them, and everything that can take long runs beside it, so that
//! no disk or API server delays the renewal of a lease.

mod direct;
mod duties;
mod entry;
mod gate;
mod lag;
mod leases;
mod nodes;
mod rounds;
mod task;

use crate::api::NodeApi;
use crate::network::Network;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_api::standby::ClaimName;
use kubus_client::Bus;
use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the task's queue.
const EVENTS_LIMIT: usize = 256;
/// How long a stopping agent waits for its last write or its last rounds.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(3);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(6);
/// How often a pod looks whether its volume has been compared with the standby.
const COMPARISON_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// From one agent to another.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Message {
    Introduce(direct::Introduction),
    /// The sender waits on this stream session, with a round of these volumes.
    Offer {
        session: uuid::Uuid,
        volumes: Vec<String>,
    },
    /// Asks for the leases of volumes, and tells of each whether its standby is behind.
    Renew {
        requested_at: Duration,
        volumes: BTreeMap<String, bool>,
        /// Those whose last lease has expired.
        #[serde(default)]
        fenced: BTreeSet<String>,
    },
    Grant {
        requested_at: Duration,
        volumes: Vec<String>,
    },
}

/// A pod must not start yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "its claim has automatic failover, which cannot fence a pod on the host's network; that is being turned off"
    )]
    HostNetwork,
    #[error("its claim has automatic failover, and the node cannot load the rules that fence it: {0}")]
    Gate(String),
    #[error("the agent is stopping")]
    Stopping,
}

/// Why no further pod may get a volume.
#[derive(Clone, Debug)]
pub(crate) enum Hold {
    /// By this node.
    TakenOver(String),
    /// The standby on `standby` has data from `time`, which this node lacks.
    Outdated { claim: ClaimName, standby: String, time: Timestamp },
}

/// What the rest of the agent asks of the task.
enum Command {
    Admit { uid: String, is_host_network: bool, done: oneshot::Sender<Result<(), Refusal>> },
    Suspend(oneshot::Sender<()>),
    Flush(oneshot::Sender<()>),
}

/// What the task publishes of a volume.
struct Published {
    claim: ClaimName,
    hold: Option<Hold>,
    awaits_comparison: bool,
    /// `None` unless this node sends it to a standby.
    unsent: Option<Duration>,
}

/// The node's standbys. Clones share them; the default has none.
#[derive(Clone, Default)]
pub struct Standbys {
    events: Option<mpsc::Sender<task::Event>>,
    /// By the names of the PersistentVolumes.
    published: Arc<Mutex<BTreeMap<String, Published>>>,
}

/// The monotonic clock. Unlike `Instant`, it also counts while the machine is suspended.
fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).unwrap_or_default()
}

impl Standbys {
    /// Starts the task, with what the previous agent has recorded.
    pub(crate) fn start(
        bus: Bus,
        api: Arc<dyn NodeApi>,
        network: Network,
        names: (&str, &str),
        data_dir: &Path,
    ) -> Self {
        let (events, queue) = mpsc::channel(EVENTS_LIMIT);
        let standbys = Self { events: Some(events.clone()), published: Arc::default() };
        let shared = task::Shared::new(bus, api, names.1, data_dir, events);
        let gate = gate::Gate::new(crate::network::table(names.0, names.1));
        tokio::spawn(task::Task::new(shared, gate, network, standbys.clone()).run(queue));
        standbys
    }

    fn published(&self) -> MutexGuard<'_, BTreeMap<String, Published>> {
        self.published.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `enter`, which gives a volume to a pod, unless that is held. It may wait for `COMPARISON_WAIT`.
    pub(crate) async fn unless_held<T>(&self, volume: &str, enter: impl FnOnce() -> T) -> Result<T, Hold> {
        let awaits_comparison = || self.published().get(volume).is_some_and(|volume| volume.awaits_comparison);
        while awaits_comparison() {
            tokio::time::sleep(COMPARISON_POLL_INTERVAL).await;
        }
        // The last round must not begin between the check and `enter`.
        let published = self.published();
        match published.get(volume).and_then(|volume| volume.hold.clone()) {
            Some(hold) => Err(hold),
            None => Ok(enter()),
        }
    }

    /// Puts a new sandbox under the leases of its pod's volumes.
    pub(crate) async fn admit(&self, pod: &Pod) -> Result<(), Refusal> {
        let spec = crate::pod::state::spec(pod);
        if self.events.is_none() || spec.volumes.iter().flatten().all(|volume| volume.persistent_volume_claim.is_none())
        {
            return Ok(());
        }
        let uid = crate::pod::state::uid(pod).to_owned();
        let is_host_network = spec.host_network == Some(true);
        self.ask(|done| Command::Admit { uid, is_host_network, done }).await.unwrap_or(Err(Refusal::Stopping))
    }

    /// Turns automatic failover off, so that the pods keep their network while no agent renews their leases.
    pub(crate) async fn suspend(&self) {
        if tokio::time::timeout(SUSPEND_TIMEOUT, self.ask(Command::Suspend)).await.is_err() {
            tracing::warn!(
                "cannot turn automatic failover off; its pods lose their network unless an agent starts soon"
            );
        }
    }

    /// Sends a last round of each volume, after its pods have ended.
    pub(crate) async fn flush(&self) {
        if tokio::time::timeout(FLUSH_TIMEOUT, self.ask(Command::Flush)).await.is_err() {
            tracing::warn!("a standby has not received the last writes");
        }
    }

    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (done, response) = oneshot::channel();
        self.events.as_ref()?.send(task::Event::Command(command(done))).await.ok()?;
        response.await.ok()
    }

    /// The age of the oldest write that each claim's standby may lack.
    pub(crate) fn unsent(&self) -> Vec<(ClaimName, Duration)> {
        self.published().values().filter_map(|volume| Some((volume.claim.clone(), volume.unsent?))).collect()
    }
}
