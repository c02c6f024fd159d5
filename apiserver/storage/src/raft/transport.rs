//! The transport that Raft and the publisher use: RPCs to one member, and published messages.

use super::network::CallError;
use async_nats::client::RequestErrorKind;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::subject;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often a pending RPC checks whether the NATS client has reconnected.
const RECONNECT_POLL: Duration = Duration::from_millis(25);

/// Delivers messages, which may be delayed, lost or duplicated.
pub trait Transport: Send + Sync + 'static {
    /// Sends one frame of the request `rpc` to member `target` and waits for the response.
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>>;

    /// Publishes a message to all subscribers. An error means that it could not be sent at all.
    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>>;

    /// Maximum message size, in bytes.
    fn max_payload(&self) -> usize;
}

impl Transport for async_nats::Client {
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let (nats, subject) = (self.clone(), subject::raft(target, rpc));
        async move {
            let request = async_nats::Request::new().payload(frame).timeout(Some(timeout));
            tokio::select! {
                response = nats.send_request(subject, request) => match response {
                    Ok(response) => Ok(response.payload),
                    Err(error) => Err(match error.kind() {
                        RequestErrorKind::NoResponders => CallError::Absent(target),
                        RequestErrorKind::TimedOut => CallError::Timeout(target),
                        _ => CallError::Bus(target, error.to_string()),
                    }),
                },
                () = reconnected(&nats) => Err(CallError::Bus(target, "the NATS client reconnected".to_owned())),
            }
        }
        .boxed()
    }

    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move { async_nats::Client::publish(self, subject, message).await.map_err(|error| error.to_string()) }
            .boxed()
    }

    fn max_payload(&self) -> usize {
        async_nats::Client::max_payload(self)
    }
}

/// Returns when the client has reconnected. Requests in flight are lost then, so waiting for their timeout is
/// pointless.
async fn reconnected(nats: &async_nats::Client) {
    let statistics = nats.statistics();
    let before = statistics.connects.load(Ordering::Relaxed);
    while statistics.connects.load(Ordering::Relaxed) == before {
        tokio::time::sleep(RECONNECT_POLL).await;
    }
}
