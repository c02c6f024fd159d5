//! The leader's task that installs the CRDs, and opens and closes the migration gate.

use super::install::install;
use super::{gate, is_gate_open};
use crate::pipeline::Api;
use futures::FutureExt;
use kubus_os::retry::Backoff;
use kubus_proto::kinds::namespace;
use kubus_storage::member_ids;
use kubus_storage::raft::Replica;
use kubus_storage::state::State;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
/// The least time between two checks of the hosts. While the gate is open, an unchanged store is not checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The least time between two checks for the CRDs of a new cluster.
const START_INTERVAL: Duration = Duration::from_millis(1);

/// Returns when the store shuts down or the connection closes.
pub(crate) async fn run(api: Api, replica: Arc<Replica>, nats: async_nats::Client, id: u64) {
    let mut leadership = api.store.leadership();
    let leading = async {
        while leadership.wait_for(|leads| *leads).await.is_ok() {
            tokio::select! {
                biased;
                is_closed = leadership.wait_for(|leads| !*leads).map(|lost| lost.is_err()) => if is_closed { return },
                () = lead(&api, &replica, &nats) => {}
            }
        }
    };
    tokio::select! {
        biased;
        () = gate::respond(&nats, id) => {}
        () = leading => {}
    }
}

/// Holds a new cluster's namespaces back until the gate is open, so that no component can write 0.4.0's ConfigMaps.
pub(crate) async fn precede_namespaces(api: Api) {
    loop {
        let revision = api.revision();
        if !is_new(&api.current()) || is_gate_open(&api.current()) {
            return;
        }
        api.changed_since(revision, START_INTERVAL).await;
    }
}

fn is_new(state: &State) -> bool {
    !state.has_any(&namespace::ROW)
}

/// Never returns.
async fn lead(api: &Api, replica: &Replica, nats: &async_nats::Client) {
    // A state that lags could pass for a new cluster.
    while api.store.barrier().await.is_err() {
        tokio::time::sleep(RETRY.delay(0)).await;
    }
    let mut is_open = is_new(&api.current()) || is_gate_open(&api.current());
    loop {
        for delay in RETRY.delays() {
            let Err(error) = install(api, is_open).await else { break };
            tracing::warn!(%error, "cannot install Kubus' own kinds; retrying");
            tokio::time::sleep(delay).await;
        }
        if is_open {
            let host = old_host_returns(api).await;
            tracing::warn!(host, "a host runs 0.4.0 or older again, and cannot read the converted state");
        } else {
            all_hosts_upgraded(api, replica, nats).await;
            tracing::info!("every host is upgraded; the state of 0.4.0 is converted now");
        }
        is_open = !is_open;
    }
}

async fn old_host_returns(api: &Api) -> String {
    let mut checked = 0;
    loop {
        let revision = api.revision();
        if let Some(node) = gate::old_node(&api.current(), checked) {
            return node;
        }
        checked = revision;
        api.changed_since(checked, CHECK_INTERVAL).await;
    }
}

async fn all_hosts_upgraded(api: &Api, replica: &Replica, nats: &async_nats::Client) {
    let mut last_blocked = Instant::now();
    let mut logged = String::new();
    loop {
        let member = gate::unconfirmed_member(nats, member_ids(replica)).await;
        if let Some(host) = member.or_else(|| gate::old_node(&api.current(), 0)) {
            last_blocked = Instant::now();
            if host != logged {
                tracing::info!(host, "the state of 0.4.0 stays until this host is upgraded or removed");
                logged = host;
            }
        } else if last_blocked.elapsed() >= gate::probation(&api.current()) {
            return;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
