//! The messages that test a path. They use subjects that the tokens of every release allow.

use super::policy::Reach;
use crate::bus::transport::{Subscription, Transport};
use async_nats::{Message, StatusCode, Subject};
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::chunk::Joiner;
use kubus_proto::credentials::RENEWER;
use kubus_proto::join::{JOIN_CONTROL_PLANE, JOIN_NODE};
use kubus_proto::{ApiResponse, rng, subject};
use std::sync::Arc;
use std::time::Duration;

/// MessagePack's `false`, so a probe is no request. The leader echoes it; earlier releases respond with 400.
const MARKER: u8 = 0xc2;
/// A message of this size fills an Ethernet packet, and so does not cross an MTU black hole. A NATS server with TLS sends
/// the first 512 bytes separately.
pub const FULL_PACKET_BYTES: usize = 2_048;
static LARGE_PROBE: [u8; FULL_PACKET_BYTES] = [MARKER; FULL_PACKET_BYTES];
/// Publishing blocks while the connection's queue is full.
const PUBLISH_TIMEOUT: Duration = Duration::from_millis(50);

/// The leader's response, if `payload` is a probe: its cluster's epoch, and the probe itself, which so crosses the path in
/// both directions.
pub fn echo_probe(payload: &[u8], epoch: u64) -> Option<ApiResponse> {
    let is_probe = payload.first() == Some(&MARKER) && payload.len() <= LARGE_PROBE.len();
    is_probe.then(|| ApiResponse {
        code: 200,
        body: [&epoch.to_be_bytes()[..], payload].concat().into(),
        ..ApiResponse::default()
    })
}

/// Sends probes over one connection, and receives their responses.
pub(super) struct Prober {
    transport: Arc<dyn Transport>,
    leader: Subject,
    /// It has no subscriber, so the NATS server itself responds. `None` if the identity may not publish there.
    server: Option<Subject>,
    inbox: String,
    responses: Subscription,
    /// The epoch of the last leader that stated one.
    pub epoch: Option<u64>,
}

impl Prober {
    pub(super) async fn new(transport: Arc<dyn Transport>, identity: &str) -> Option<Self> {
        let inbox = format!("{}.{:x}", subject::inbox(identity), rng::random());
        let responses = transport.subscribe(format!("{inbox}.*").into()).await.ok()?;
        let only_writes = [RENEWER, JOIN_NODE, JOIN_CONTROL_PLANE].iter().any(|prefix| identity.starts_with(prefix));
        let server = (!only_writes).then(|| format!("kubus.api.{}.ping", subject::token(identity)).into());
        Some(Self {
            transport,
            leader: subject::api(identity, subject::Route::Write).into(),
            server,
            inbox,
            responses,
            epoch: None,
        })
    }

    /// Requests a response from the NATS server. `now` comes back with it.
    pub(super) async fn ping(&mut self, now: Duration) {
        if let Some(subject) = self.server.clone() {
            self.send(subject, &LARGE_PROBE[..1], now).await;
        }
    }

    /// Requests a response from the leader. If the NATS server knows of none, it responds itself.
    pub(super) async fn probe(&mut self, is_large: bool, now: Duration) {
        self.send(self.leader.clone(), if is_large { &LARGE_PROBE[..] } else { &LARGE_PROBE[..1] }, now).await;
    }

    async fn send(&mut self, subject: Subject, payload: &'static [u8], now: Duration) {
        let reply = format!("{}.{}", self.inbox, now.as_nanos());
        let publish = self.transport.publish(subject, Some(reply.into()), Bytes::from_static(payload));
        // A probe that was not sent is one without a response.
        _ = tokio::time::timeout(PUBLISH_TIMEOUT, publish).await;
    }

    /// Who sent the next response, and when its request was sent. `None` once the connection is closed.
    pub(super) async fn response(&mut self) -> Option<(Reach, Duration)> {
        loop {
            let message = self.responses.next().await?;
            match api_response(&message) {
                Some(ApiResponse { code: 200, body, .. }) => {
                    self.epoch = body.first_chunk().copied().map(u64::from_be_bytes)
                }
                // The leader has lost its quorum.
                Some(ApiResponse { code: 500.., .. }) => continue,
                _ => {}
            }
            if let Some(response) = read(&message) {
                return Some(response);
            }
        }
    }
}

fn api_response(message: &Message) -> Option<ApiResponse> {
    ApiResponse::decode(&Joiner::default().push(&message.payload).ok()??).ok()
}

fn read(message: &Message) -> Option<(Reach, Duration)> {
    let sent = Duration::from_nanos(message.subject.rsplit('.').next()?.parse().ok()?);
    Some((if message.status == Some(StatusCode::NO_RESPONDERS) { Reach::Server } else { Reach::Leader }, sent))
}
