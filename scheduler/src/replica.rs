//! Runs one scheduler replica: its watches, leader election and executor.

use crate::cluster::BusCluster;
use crate::executor::{Executor, ExecutorError, INPUT_LIMIT};
use crate::profile::Profile;
use crate::watch;
use kubus_client::Bus;
use kubus_client::election::{self, ElectionConfig};
use tokio::sync::mpsc;
use tokio::sync::watch::channel;
use tokio::task::JoinSet;

/// Name of the Lease that the replicas compete for.
pub const LEASE: &str = "kube-scheduler";

/// Runs a replica on `bus` until `stop`.
pub async fn run(
    bus: &Bus,
    election: ElectionConfig,
    profiles: Vec<Profile>,
    stop: impl Future<Output = ()>,
) -> Result<(), ExecutorError> {
    let election = election::start(bus, election);
    let ((sender, inputs), (informed, leading)) = (mpsc::channel(INPUT_LIMIT), channel(false));
    let mut tasks = JoinSet::new();
    let progress = watch::spawn_all(&mut tasks, bus, &sender);
    tasks.spawn(election.inform(progress, informed));
    drop(sender);
    let cluster = BusCluster::new(bus, election.fencing_token());
    let ended = tokio::select! {
        biased;
        ended = Executor::new(cluster, bus.identity(), profiles, inputs, leading).run() => ended,
        () = stop => Ok(()),
        _ = tasks.join_next() => Err(ExecutorError::WatchesEnded),
    };
    // The executor has stopped, so nothing is bound after the Lease is released.
    tasks.shutdown().await;
    election.resign().await;
    ended
}
