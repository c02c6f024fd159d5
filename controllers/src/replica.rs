//! One replica of the controller manager: what it hears, the election it takes part in, and the controllers at work.

use crate::api::BusApi;
use crate::executor::Executor;
use crate::informer::{Caches, watch};
use crate::recorder::{Recorder, write_events};
use crate::run::{READY_CHECK, Runtime};
use crate::settings::Settings;
use kubus_client::election::{self, ElectionConfig};
use kubus_client::{Bus, BusError, heartbeat};
use std::sync::Arc;
use tokio::sync::watch::channel;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Name of the Lease that the replicas compete for.
pub const LEASE: &str = "kube-controller-manager";

/// A replica cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The bus refuses what it must hear.
    #[error("cannot listen to the nodes: {0}")]
    Nodes(#[from] BusError),
    /// Whoever told who leads is gone.
    #[error("the election has ended")]
    ElectionEnded,
}

/// Runs a replica on `bus` until `stop`. `uses_disconnects`: whether it judges nodes by connections that end too, and not only by
/// their silence.
pub async fn run(
    bus: &Bus,
    election: ElectionConfig,
    settings: Settings,
    uses_disconnects: bool,
    stop: impl Future<Output = ()>,
) -> Result<(), ReplicaError> {
    let started = Instant::now();
    // Heard from the beginning, so that a standby already knows the nodes when it takes over.
    let heartbeats = heartbeat::subscribe(bus).await?;
    let disconnects = if uses_disconnects { Some(heartbeat::disconnects(bus).await?) } else { None };
    let caches = Arc::new(Caches::default());
    let election = election::start_after(bus, election, synced(caches.clone()));
    let (recorder, events) = Recorder::new();
    let clock = Arc::new(move || started.elapsed());
    let api = BusApi::new(bus.with_fencing_token(election.fencing_token()));
    let (informed, leading) = channel(false);
    let executor = Executor::new(api, leading.clone(), recorder, clock);
    let runtime = Runtime::new(caches.clone(), executor, leading, settings);
    let mut tasks = JoinSet::new();
    tasks.spawn(write_events(Arc::new(BusApi::new(bus.clone())), events));
    let progress = watch::spawn_all(&mut tasks, bus, &caches, &runtime);
    tasks.spawn(election.inform(progress, informed));
    tasks.spawn(runtime.clone().receive_heartbeats(heartbeats));
    if let Some(disconnects) = disconnects {
        tasks.spawn(runtime.clone().receive_disconnects(disconnects));
    }
    tracing::info!(identity = bus.identity(), "controllers are up");
    let ended = tokio::select! {
        biased;
        () = runtime.run() => Err(ReplicaError::ElectionEnded),
        () = stop => Ok(()),
    };
    // Nothing acts any more; then the lease is given up, so that a standby need not wait for it to run out.
    tasks.shutdown().await;
    election.resign().await;
    ended
}

async fn synced(caches: Arc<Caches>) {
    while !caches.are_ready() {
        tokio::time::sleep(READY_CHECK).await;
    }
}
