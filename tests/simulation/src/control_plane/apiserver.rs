//! What an apiserver has beside its replica: the pipeline, and what the leader looks after.

use crate::pipeline::{Api, OpenStreams};
use crate::raft::Replica;
use crate::server::Desk;
use crate::store::Consensus;
use crate::{bootstrap, custom, event_ttl, quota_status};
use futures::future::{BoxFuture, FutureExt};
use kubus_client::metrics::Registry;
use kubus_proto::stream::OpenStream;
use kubus_proto::{ApiError, Reason};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long events are kept.
const EVENT_TTL: Duration = Duration::from_secs(3_600);

/// Nobody looks into a pod here.
struct NoStreams;

impl OpenStreams for NoStreams {
    fn open(&self, _: OpenStream) -> BoxFuture<'_, Result<(), ApiError>> {
        async { Err(ApiError::new(Reason::ServiceUnavailable, "there are no streams")) }.boxed()
    }
}

/// Opens an apiserver over `replica`, for as long as that has `power`.
pub fn open(replica: &Arc<Replica>, power: &CancellationToken) -> Desk {
    let api = Api::new(replica.clone(), Arc::new(NoStreams));
    let duties = [
        bootstrap::run(api.clone(), replica.leadership(), None).boxed(),
        custom::keeper::run(api.clone(), replica.leadership()).boxed(),
        quota_status::run(api.clone(), replica.leadership()).boxed(),
        event_ttl::run(api.clone(), replica.leadership(), EVENT_TTL).boxed(),
    ];
    for duty in duties {
        let power = power.clone();
        tokio::spawn(async move { power.run_until_cancelled(duty).await });
    }
    Desk::new(api, &mut Registry::default())
}
