//! Passes each query of an API server to the part of the agent that responds to it.

use super::journal::Journal;
use super::routes::Routes;
use super::searches::Searches;
use super::{LazyLogStore, containers, usage};
use crate::pod::context::Context;
use crate::sync::Pods;
use bytes::Bytes;
use jiff::Timestamp;
use kubus_telemetry::archive::UsageStore;
use kubus_telemetry::{
    AddressQuery, Envelope, ExitQuery, ImageQuery, LogQuery, NodeError, NodeQuery, ObservationQuery, PodContainers,
    PodTraffic, QUERY_TIME_LIMIT, RouteQuery, STORES_NO_LOGS, SocketQuery, SpaceQuery, ThrottlingQuery, UsageQuery,
    nanoseconds,
};
use std::future::ready;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

type ContainersQuery = ObservationQuery<PodContainers>;

/// What the queries read.
pub(super) struct Queries {
    pub context: Arc<Context>,
    pub pods: Pods,
    pub logs: Option<Arc<LazyLogStore>>,
    pub usage: Option<Arc<UsageStore>>,
    pub routes: Option<Arc<Routes>>,
    pub journal: Arc<Journal>,
    pub searches: Arc<Searches>,
    /// Limits the queries that read the stores.
    pub turns: Arc<Semaphore>,
}

impl Queries {
    pub async fn respond(self: Arc<Self>, query: Envelope) -> Result<Bytes, NodeError> {
        let Self { context, pods, journal, .. } = &*self;
        let node = context.node.name.clone();
        let deadline = Instant::now() + QUERY_TIME_LIMIT;
        let no_usage = || NodeError::failed("it stores no usage");
        match query.name.as_str() {
            LogQuery::NAME => {
                let logs = self.logs.as_ref().ok_or_else(|| NodeError::failed(STORES_NO_LOGS))?;
                let store = logs.get().await.map_err(NodeError::failed)?;
                let now_ns = nanoseconds(Timestamp::now());
                let search = |mut query: LogQuery| {
                    if let Some(start) = &mut query.access_start {
                        start.existing.extend(pods.uids());
                    }
                    self.searches.clone().run(query.scope.namespace.clone(), deadline, move |yield_turn| {
                        store.search_in_turns(&node, &query, now_ns, deadline, yield_turn)
                    })
                };
                query.handle(search).await
            }
            UsageQuery::NAME => {
                let store = self.usage.clone().ok_or_else(no_usage)?;
                let read = |query: UsageQuery| self.in_turn(deadline, move || store.query(&node, &query, deadline));
                query.handle(read).await
            }
            RouteQuery::NAME => {
                let routes = self.routes.clone().ok_or_else(no_usage)?;
                query.handle(|query| routes.query(query)).await
            }
            ContainersQuery::NAME => {
                query.handle(|query: ContainersQuery| containers::observe(query.selection, pods)).await
            }
            ObservationQuery::<PodTraffic>::NAME => {
                query.handle(|query| context.network.traffic(query, &context.mirrors)).await
            }
            SocketQuery::NAME => query.handle(|query| containers::sockets(query, pods)).await,
            ThrottlingQuery::NAME => query.handle(|query| usage::throttling(query, pods, &*context.runtime)).await,
            SpaceQuery::NAME => query.handle(|query: SpaceQuery| ready(Ok(journal.space(&query)))).await,
            ExitQuery::NAME => query.handle(|query: ExitQuery| ready(Ok(journal.exits(&query, pods)))).await,
            AddressQuery::NAME => query.handle(|_: AddressQuery| ready(Ok(context.node.host_ip.clone()))).await,
            ImageQuery::NAME => query.handle(|query| crate::image::loaded::respond(context.clone(), query)).await,
            name => Err(NodeError::Failed(format!("its agent does not know the query {name:?}; upgrade it"))),
        }
    }

    async fn in_turn<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> Result<T, NodeError> + Send + 'static,
    ) -> Result<T, NodeError> {
        let turn = tokio::time::timeout_at(deadline.into(), self.turns.acquire()).await;
        let _turn = turn.map_err(|_| NodeError::failed("it is busy with other queries; try again"))?;
        tokio::task::spawn_blocking(work).await.map_err(NodeError::failed)?
    }
}
