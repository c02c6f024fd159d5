//! Maintains and serves the requests that this host's Ingress controller stores.

use super::{MAINTENANCE_INTERVAL, blocking};
use kubus_telemetry::archive::RouteStore;
use kubus_telemetry::{NodeError, QUERY_TIME_LIMIT, RouteQuery, RouteSeries};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// They have their own turns, so that slow log searches do not hold up `kubus why` or a guarded release.
const QUERIES_IN_FLIGHT: usize = 2;

pub(super) struct Routes {
    store: RouteStore,
    turns: Semaphore,
}

impl Routes {
    /// The store is inside that of usage, and is removed with it.
    pub fn new(archive: &Path, retention: Duration) -> Arc<Self> {
        let store = RouteStore::new(archive.join("usage/routes"), retention);
        Arc::new(Self { store, turns: Semaphore::new(QUERIES_IN_FLIGHT) })
    }

    pub async fn maintain(self: Arc<Self>) {
        loop {
            let routes = self.clone();
            if let Err(error) = blocking(move || routes.store.maintain(jiff::Timestamp::now().as_millisecond())).await {
                tracing::warn!(%error, "cannot maintain the stored requests");
            }
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    pub async fn query(self: Arc<Self>, query: RouteQuery) -> Result<Vec<RouteSeries>, NodeError> {
        let deadline = Instant::now() + QUERY_TIME_LIMIT;
        let turn = tokio::time::timeout_at(deadline.into(), self.turns.acquire()).await;
        let _turn = turn.map_err(|_| NodeError::failed("it is busy with other queries; try again"))?;
        let routes = self.clone();
        tokio::task::spawn_blocking(move || routes.store.query(&query, deadline)).await.map_err(NodeError::failed)?
    }
}
