//! What Raft and the publisher ask of the bus: a question to one member, and a message to whoever listens.

use super::network::CallError;
use async_nats::client::RequestErrorKind;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::subject;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often an open question looks whether the connection is still the one it was asked on.
const LOSS_POLL: Duration = Duration::from_millis(25);

/// Carries messages; they may be late, lost or repeated.
pub trait Carrier: Send + Sync + 'static {
    /// Hands one frame of the request `rpc` to member `target` and waits for what it answers.
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>>;

    /// Hands a message to everybody who listens; a failure says why it cannot even be sent.
    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>>;

    /// Size of the largest message, in bytes.
    fn max_payload(&self) -> usize;
}

impl Carrier for async_nats::Client {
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
                answer = nats.send_request(subject, request) => match answer {
                    Ok(answer) => Ok(answer.payload),
                    Err(error) => Err(match error.kind() {
                        RequestErrorKind::NoResponders => CallError::Absent(target),
                        RequestErrorKind::TimedOut => CallError::Timeout(target),
                        _ => CallError::Bus(target, error.to_string()),
                    }),
                },
                () = reconnected(&nats) => Err(CallError::Bus(target, "another bus server took over".to_owned())),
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

/// Returns when the client has connected anew: what was on its way is lost, and nobody need wait for it.
async fn reconnected(nats: &async_nats::Client) {
    let statistics = nats.statistics();
    let before = statistics.connects.load(Ordering::Relaxed);
    while statistics.connects.load(Ordering::Relaxed) == before {
        tokio::time::sleep(LOSS_POLL).await;
    }
}
