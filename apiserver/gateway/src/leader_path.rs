//! Ends and refuses watches while the gateway cannot reach the leader. They would stay silent, and their clients would
//! take that for an unchanged cluster.

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use kubus_client::connection::{has_path, path_lost};
use kubus_client::watch::{Raw, WatchError};
use kubus_client::{Bus, BusError};
use kubus_proto::{ApiError, Reason};

const MESSAGE: &str = "this control plane cannot reach the leader; try another one, and run: kubus status";

type Events = BoxStream<'static, Result<Raw, WatchError>>;

/// After 429, client-go resumes its watch. After any other error, it lists all objects again.
fn refusal() -> ApiError {
    ApiError { retry_after_seconds: Some(1), ..ApiError::new(Reason::TooManyRequests, MESSAGE) }
}

/// Waits for `opening`, unless the path is lost first.
pub(crate) async fn require<T>(bus: &Bus, opening: impl Future<Output = T>) -> Result<T, ApiError> {
    tokio::select! {
        biased;
        () = path_lost(bus) => Err(refusal()),
        opened = opening => Ok(opened),
    }
}

/// Ends `events` with an error when the path is lost. Initial events may be incomplete then, and only 410 keeps a client
/// from resuming after the last one.
pub(crate) fn guard(bus: &Bus, events: Events, has_initial_events: bool) -> Events {
    let mut events = events.take_until(path_lost(bus));
    let error = move || if has_initial_events { ApiError::new(Reason::Expired, MESSAGE) } else { refusal() };
    let mut has_ended = false;
    let guarded = stream::poll_fn(move |context| {
        let event = if has_ended { None } else { std::task::ready!(events.poll_next_unpin(context)) };
        has_ended = event.is_none();
        event.or_else(|| events.take_result().map(|()| Err(WatchError::Bus(BusError::Api(error()))))).into()
    });
    guarded.boxed()
}

/// Whether the client should get a new connection, which a load balancer can send to another gateway.
pub(crate) fn closes_connection(gateway: &crate::Gateway, status: http::StatusCode) -> bool {
    status.as_u16() >= Reason::TooManyRequests.code() && gateway.bus().is_ok_and(|bus| !has_path(bus))
}
