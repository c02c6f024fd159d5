//! Watches of aggregated APIs. Their events are not on the bus: the leader holds the HTTP stream, and the watcher polls it.
//!
//! Both requests are sent as writes, because only those always reach the same API server. A new leader ends the watch, and the
//! client resumes from its last resourceVersion as after any disconnect.

use super::WatchError;
use crate::{Bus, BusError};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason};

/// Content type of a `POST` that stands for a watch of its path and query. The response is the id of the stream.
pub const OPEN: &str = "application/vnd.kubus.open-watch";
/// `POST` to `<POLL_PATH><id>/<n>` returns event number `n` as a line of JSON: empty if there is none yet, 410 after the last.
pub const POLL_PATH: &str = "/kubus/watches/";

/// Whether an error of [`super::open`] means that an aggregated API server may have the resource.
pub fn may_serve(error: &WatchError) -> bool {
    matches!(error, WatchError::Bus(BusError::Api(error)) if error.reason == Reason::MethodNotAllowed)
}

/// Opens the watch that `request` asks for and returns its lines.
pub async fn open(bus: &Bus, request: ApiRequest) -> Result<BoxStream<'static, Bytes>, BusError> {
    let id = bus.request_ok(ApiRequest { method: Method::Post, content_type: OPEN.to_owned(), ..request }).await?;
    let path = format!("{POLL_PATH}{}", String::from_utf8_lossy(&id));
    Ok(Box::pin(stream::unfold((bus.clone(), path, 0_u64), |(bus, path, number)| async move {
        loop {
            let line = bus.request_ok(ApiRequest::new(Method::Post, format!("{path}/{number}"))).await.ok()?;
            if !line.is_empty() {
                return Some((line, (bus, path, number + 1)));
            }
        }
    })))
}
