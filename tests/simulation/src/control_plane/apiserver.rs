//! The rest of an API server: the request pipeline and the leader's background tasks.

use futures::future::{BoxFuture, FutureExt};
use kubus_apiserver::bootstrap;
use kubus_apiserver::pipeline::{Api, OpenStreams};
use kubus_apiserver::server::Dispatcher;
use kubus_apiserver::tasks::{crd_finalizer, event_ttl, quota_status};
use kubus_client::metrics::Registry;
use kubus_proto::stream::OpenStream;
use kubus_proto::{ApiError, Reason};
use kubus_storage::raft::Replica;
use kubus_storage::store::Consensus;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long events are kept.
const EVENT_TTL: Duration = Duration::from_secs(3_600);

/// The simulation has no exec, attach or log streams.
struct NoStreams;

impl OpenStreams for NoStreams {
    fn open(&self, _: OpenStream) -> BoxFuture<'_, Result<(), ApiError>> {
        async { Err(ApiError::new(Reason::ServiceUnavailable, "there are no streams")) }.boxed()
    }
}

/// Starts an API server on `replica`. It runs until `power` is cancelled.
pub fn open(replica: &Arc<Replica>, power: &CancellationToken) -> Dispatcher {
    let api = Api::new(replica.clone(), Arc::new(NoStreams));
    let tasks = [
        bootstrap::run(api.clone(), replica.leadership(), None).boxed(),
        crd_finalizer::run(api.clone(), replica.leadership()).boxed(),
        quota_status::run(api.clone(), replica.leadership()).boxed(),
        event_ttl::run(api.clone(), replica.leadership(), EVENT_TTL).boxed(),
    ];
    for task in tasks {
        let power = power.clone();
        tokio::spawn(async move { power.run_until_cancelled(task).await });
    }
    Dispatcher::new(api, &mut Registry::default())
}
