//! The leader's task that installs the CRDs of Kubus' own kinds, and then converts old state.

use super::{Input, STEPS, Step, is_pending};
use crate::own_kinds::install::{are_installed, commit, install_own_kinds};
use crate::pipeline::Api;
use crate::pipeline::blocking::run_blocking;
use futures::FutureExt;
use kubus_os::retry::Backoff;
use kubus_proto::kinds::namespace;
use kubus_proto::{ApiError, clock};
use std::time::Duration;

const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
/// The least time between two checks for old ConfigMaps. An unchanged store is not checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The least time between two checks for the CRDs of a new cluster.
const START_INTERVAL: Duration = Duration::from_millis(1);

/// Returns when the store shuts down.
pub(crate) async fn run(api: Api, member: u64) {
    let mut leadership = api.store.leadership();
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        tokio::select! {
            biased;
            is_closed = leadership.wait_for(|leads| !*leads).map(|lost| lost.is_err()) => if is_closed { return },
            () = lead(&api, member) => {}
        }
    }
}

/// Holds a new cluster's namespaces back until the CRDs exist, so that a cluster that is ready serves all kinds.
pub(crate) async fn precede_namespaces(api: Api) {
    loop {
        let revision = api.revision();
        if api.current().has_any(&namespace::ROW) || are_installed(&api.current()) {
            return;
        }
        api.changed_since(revision, START_INTERVAL).await;
    }
}

/// Never returns.
async fn lead(api: &Api, member: u64) {
    // A state that lags could hide old ConfigMaps.
    while api.store.barrier().await.is_err() {
        tokio::time::sleep(RETRY.delay(0)).await;
    }
    for delay in RETRY.delays() {
        let Err(error) = install_own_kinds(api).await else { break };
        tracing::warn!(%error, "cannot install Kubus' own kinds; retrying");
        tokio::time::sleep(delay).await;
    }
    loop {
        for delay in RETRY.delays() {
            let Err(error) = convert(api, member).await else { break };
            tracing::warn!(%error, "cannot convert the state of release 0.4.0; retrying");
            tokio::time::sleep(delay).await;
        }
        // A ConfigMap that a user restores later would otherwise block its kind until the next election.
        let mut revision = api.revision();
        while !is_pending(&api.current()) {
            api.changed_since(revision, CHECK_INTERVAL).await;
            revision = api.revision();
        }
    }
}

/// One step's failure does not keep the other kinds from being served.
pub(super) async fn convert(api: &Api, member: u64) -> Result<(), ApiError> {
    let mut result = Ok(());
    for step in STEPS {
        result = result.and(execute(api, member, step).await);
    }
    result
}

async fn execute(api: &Api, member: u64, step: Step) -> Result<(), ApiError> {
    let state = api.current();
    let now = clock::now();
    // Decoding every Node must not delay a new leader's heartbeats.
    let plan = move || step(&Input { state: &state, member, now });
    let commits = run_blocking("the old state cannot be read", plan).await??;
    let mut result = Ok(());
    for ops in commits {
        if !ops.is_empty() {
            result = result.and(commit(api, ops).await);
        }
    }
    result
}
