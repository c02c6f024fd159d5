//! Keeps this member's own row current, and tells the store's budget how full a quorum's disks are.

use crate::quota::Budget;
use crate::raft::health::Reporter;
use crate::raft::network::Peers;
use kubus_liveness::{INTERVAL, Pressure, SILENCE};
use kubus_os::starvation::{self, stretch};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The interval of an only member that is ready, has space and stores nothing. Each write measures the disk too.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the replica stops.
pub async fn run(reporter: Reporter, peers: Peers, budget: Arc<Budget>) {
    let Reporter { shared, leadership, readiness, .. } = reporter;
    let mut position = shared.position.subscribe();
    loop {
        let pressure = budget.measure();
        let is_ready = readiness.leader_if_ready().is_some();
        let score = starvation::score();
        // A large entry fills the links of whichever member leads.
        let is_busy = if score.is_starved() { score.is_busy } else { peers.transfers.is_slow() };
        peers.liveness.update(|observations| {
            let own = &mut observations.own;
            own.pressure = pressure;
            own.is_ready = is_ready;
            own.is_busy = is_busy;
        });
        let table = peers.liveness.table();
        budget.report(table.quorum_pressure(), !table.members.is_empty(), *leadership.borrow(), &shared.state.load());
        let due = Instant::now() + stretch(INTERVAL).min(SILENCE);
        if table.members.len() == 1 && is_ready && pressure == Pressure::None {
            _ = timeout(IDLE_INTERVAL, position.changed()).await;
        }
        sleep_until(due).await;
    }
}
