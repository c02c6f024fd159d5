//! Runs one controller manager replica: its watches, leader election and controllers.

use crate::api::BusApi;
use crate::controller::Controller;
use crate::executor::Executor;
use crate::informer::{Caches, watch};
use crate::recorder::{Recorder, write_events};
use crate::run::{READY_CHECK, Runtime};
use crate::settings::Settings;
use crate::table::CONTROLLERS;
use kubus_client::election::{self, ElectionConfig};
use kubus_client::{Bus, BusError, heartbeat};
use std::sync::Arc;
use tokio::sync::watch::channel;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Name of the Lease that the replicas compete for.
pub const LEASE: &str = "kube-controller-manager";

/// A replica failed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// Subscribing to node heartbeats or disconnects failed.
    #[error("cannot subscribe to node heartbeats: {0}")]
    Nodes(#[from] BusError),
    /// The leader election task exited, or another one that the controllers need.
    #[error("leader election, a watch or a subscription has ended")]
    ElectionEnded,
}

/// Runs a replica on `bus` until `stop`. With `uses_disconnects`, it detects failed nodes by NATS disconnects as well
/// as by missed heartbeats.
pub async fn run(
    bus: &Bus,
    election: ElectionConfig,
    settings: Settings,
    uses_disconnects: bool,
    stop: impl Future<Output = ()>,
) -> Result<(), ReplicaError> {
    run_with(CONTROLLERS, bus, election, settings, uses_disconnects, stop).await
}

/// Like [`run`], with these controllers.
pub(crate) async fn run_with(
    controllers: &[&'static Controller],
    bus: &Bus,
    election: ElectionConfig,
    settings: Settings,
    uses_disconnects: bool,
    stop: impl Future<Output = ()>,
) -> Result<(), ReplicaError> {
    let started = Instant::now();
    // Subscribe before the election, so that a standby knows the nodes when it takes over.
    let heartbeats = heartbeat::subscribe(bus).await?;
    let disconnects = if uses_disconnects { Some(heartbeat::disconnects(bus).await?) } else { None };
    let caches = Arc::new(Caches::default());
    let election = election::start_after(bus, election, synced(caches.clone()));
    let (recorder, events) = Recorder::new();
    let clock = Arc::new(move || started.elapsed());
    let api = BusApi::new(bus.with_fencing_token(election.fencing_token()));
    let (informed, leading) = channel(false);
    let executor = Executor::new(api, leading.clone(), recorder, clock);
    let runtime = Runtime::of(controllers, caches.clone(), executor, leading, settings);
    let mut tasks = JoinSet::new();
    tasks.spawn(write_events(Arc::new(BusApi::new(bus.clone())), events));
    let progress = watch::spawn_all(&mut tasks, bus, &caches, &runtime);
    tasks.spawn(election.inform(progress, informed));
    tasks.spawn(runtime.clone().receive_heartbeats(heartbeats));
    if let Some(disconnects) = disconnects {
        tasks.spawn(runtime.clone().receive_disconnects(disconnects));
    }
    tracing::info!(identity = bus.identity(), "started the controller manager");
    let ended = tokio::select! {
        biased;
        () = runtime.run() => Err(ReplicaError::ElectionEnded),
        () = stop => Ok(()),
        _ = tasks.join_next() => Err(ReplicaError::ElectionEnded),
    };
    // Stop all work, then release the Lease so that a standby need not wait for it to expire.
    tasks.shutdown().await;
    election.resign().await;
    ended
}

async fn synced(caches: Arc<Caches>) {
    while !caches.are_ready() {
        tokio::time::sleep(READY_CHECK).await;
    }
}
