//! Runs one scheduler replica: leader election and, while it leads, its watches and executor.

use crate::cluster::BusCluster;
use crate::executor::{Executor, ExecutorError, INPUT_LIMIT};
use crate::profile::Profile;
use crate::watch;
use kubus_client::Bus;
use kubus_client::election::{Election, ElectionConfig, Role, elected, standing_by};
use tokio::sync::mpsc;
use tokio::sync::watch::channel;
use tokio::task::JoinSet;

/// Name of the Lease that the replicas compete for.
pub const LEASE: &str = "kube-scheduler";

/// Runs a replica on `bus` until `stop`.
pub async fn run(
    role: Role,
    bus: &Bus,
    election: ElectionConfig,
    profiles: Vec<Profile>,
    stop: impl Future<Output = ()>,
) -> Result<(), ExecutorError> {
    let election = role.start(bus, election, async {});
    let terms = async {
        while elected(&election).await {
            lead(role, bus, &election, profiles.clone()).await?;
            tracing::info!("standing by without caches");
        }
        Err(ExecutorError::ElectionEnded)
    };
    let ended = tokio::select! {
        biased;
        ended = terms => ended,
        () = stop => Ok(()),
    };
    // The executor has stopped, so nothing is bound after the Lease is released.
    election.resign().await;
    ended
}

/// Watches the cluster and schedules, until this replica is a standby again.
async fn lead(role: Role, bus: &Bus, election: &Election, profiles: Vec<Profile>) -> Result<(), ExecutorError> {
    let ((sender, inputs), (informed, leading)) = (mpsc::channel(INPUT_LIMIT), channel(false));
    let mut tasks = JoinSet::new();
    let progress = watch::spawn_all(&mut tasks, bus, &sender);
    tasks.spawn(election.inform(progress, informed));
    drop(sender);
    let cluster = BusCluster::new(bus, election.fencing_token());
    tokio::select! {
        biased;
        ended = Executor::new(cluster, bus.identity(), profiles, inputs, leading).run() => ended,
        _ = tasks.join_next() => Err(ExecutorError::WatchesEnded),
        () = standing_by(election), if role != Role::Sole => Ok(()),
    }
}
