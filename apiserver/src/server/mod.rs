//! Receives requests from NATS. Every API server serves reads; only the leader serves writes.

mod dispatcher;
mod in_flight;
pub(crate) mod routes;
mod shortcut;
pub(crate) mod simulation;
mod transfers;

pub use dispatcher::Dispatcher;

use crate::pipeline::{Api, OpenStreams};
use async_nats::connection::State;
use dispatcher::{Delivery, Outcome, Subscription};
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::metrics::Registry;
use kubus_client::{Bus, next_local_server, pieces};
use kubus_proto::stream::OpenStream;
use kubus_proto::subject::{self, APISERVER_QUEUE, Route};
use kubus_proto::{ApiError, Reason, chunk, codec, parts};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Timeout for draining a subscription, and for the requests in flight at shutdown.
const DRAIN_MS: u64 = 2_000;
/// Delay before a failed subscription is retried.
const SUBSCRIBE_RETRY_MS: u64 = 200;
/// Interval between checks of which NATS server a connection without a `Bus` uses.
const LOCAL_SERVER_POLL: Duration = Duration::from_secs(2);
/// A response of this size or more takes the connection for large responses, and is not sent twice at once.
const LARGE_BYTES: usize = 256 << 10;

/// Delivers stream requests to nodes over NATS.
pub struct BusStreams(pub async_nats::Client);

impl OpenStreams for BusStreams {
    fn open(&self, stream: OpenStream) -> BoxFuture<'_, Result<(), ApiError>> {
        async move {
            let unavailable = |e: &dyn std::fmt::Display| ApiError::new(Reason::ServiceUnavailable, e.to_string());
            let message = codec::encode(&stream).map_err(|e| unavailable(&e))?;
            let subject = subject::open_stream(&stream.ticket.node);
            self.0.publish(subject, message.into()).await.map_err(|e| unavailable(&e))
        }
        .boxed()
    }
}

/// The NATS front end of an API server.
#[derive(Clone)]
pub struct Server {
    nats: async_nats::Client,
    /// The owner of `nats`, which reports its reconnects.
    bus: Option<Bus>,
    /// A second connection, so that Raft messages and small responses do not wait behind large ones.
    large: Option<async_nats::Client>,
    dispatcher: Dispatcher,
}

impl Server {
    /// Serves the requests from `nats` with `api` and adds metrics to `registry`.
    pub fn new(nats: async_nats::Client, api: Api, registry: &mut Registry) -> Self {
        Self { nats, bus: None, large: None, dispatcher: Dispatcher::new(api, registry) }
    }

    /// Follows the reconnects of `bus`, whose connection this server uses.
    pub(crate) fn following(self, bus: Bus) -> Self {
        Self { bus: Some(bus), ..self }
    }

    /// Sends large responses over `nats`.
    pub(crate) fn with_connection_for_large_responses(self, nats: async_nats::Client) -> Self {
        Self { large: Some(nats), ..self }
    }

    /// Serves reads, and writes while `leadership` is true, until `stop`. Then waits for the requests in flight.
    pub async fn serve(&self, leadership: watch::Receiver<bool>, stop: CancellationToken) {
        let (_always, reading) = watch::channel(true);
        let pulls = parts::subject_all(self.dispatcher.parts_server());
        let [read, write] = [Route::Read, Route::Write].map(Subscription::Requests);
        tokio::join!(
            self.route(Subscription::Pulls, &pulls, reading.clone(), &stop),
            self.route_local(reading.clone(), &stop),
            self.route(read, subject::api_all(Route::Read), reading, &stop),
            self.route(write, subject::api_all(Route::Write), leadership, &stop)
        );
        if tokio::time::timeout(Duration::from_millis(DRAIN_MS), self.dispatcher.wait_idle()).await.is_err() {
            tracing::warn!("stopping with requests still in flight");
        }
    }

    /// Serves the reads for this host's NATS server, which include the gateway's readiness probe. An API server that
    /// starts before that NATS server learns its name only later. A failover to another host keeps the subject.
    async fn route_local(&self, enabled: watch::Receiver<bool>, stop: &CancellationToken) {
        let mut name = self.nats.server_info().server_name;
        loop {
            let subject = subject::api_local_all(&name);
            name = tokio::select! {
                () = self.route(Subscription::Requests(Route::Read), &subject, enabled.clone(), stop) => return,
                next = self.next_local_server(&name) => next,
            };
        }
    }

    /// Waits for a connection to a NATS server on this host that is not called `known`, and returns its name.
    async fn next_local_server(&self, known: &str) -> String {
        if let Some(bus) = &self.bus {
            return next_local_server(bus, known).await;
        }
        // The released constructor takes a bare connection, which reports no reconnects.
        loop {
            tokio::time::sleep(LOCAL_SERVER_POLL).await;
            let server = self.nats.server_info();
            if server.host == server.client_ip && server.server_name != known {
                return server.server_name;
            }
        }
    }

    /// Subscribes to the requests on `subject` while `enabled` is true.
    async fn route(
        &self,
        route: Subscription,
        subject: &str,
        mut enabled: watch::Receiver<bool>,
        stop: &CancellationToken,
    ) {
        loop {
            tokio::select! {
                // Once stopped, do not subscribe again.
                biased;
                () = stop.cancelled() => return,
                changed = enabled.wait_for(|enabled| *enabled) => if changed.is_err() { return },
            }
            let subscribed = match route {
                Subscription::Requests(Route::Read) => {
                    self.nats.queue_subscribe(subject.to_owned(), APISERVER_QUEUE.to_owned()).await
                }
                // No queue group: if two servers both believe they lead, the real leader must still receive every
                // write.
                Subscription::Requests(Route::Write) | Subscription::Pulls => {
                    self.nats.subscribe(subject.to_owned()).await
                }
            };
            let mut messages = match subscribed {
                Ok(messages) => messages,
                Err(error) => {
                    tracing::error!(%error, subject, "cannot subscribe");
                    tokio::time::sleep(Duration::from_millis(SUBSCRIBE_RETRY_MS)).await;
                    continue;
                }
            };
            tracing::info!(subject, "accepting requests");
            loop {
                tokio::select! {
                    () = stop.cancelled() => break,
                    _ = enabled.wait_for(|enabled| !*enabled) => break,
                    message = messages.next() => match message {
                        Some(message) => self.accept(message, route),
                        None => break,
                    },
                }
            }
            tracing::info!(subject, "no longer accepting requests");
            // Requests that have arrived get a response, if only an error. One that races with the unsubscribe is lost,
            // and its client retries.
            if let Err(error) = messages.drain().await {
                tracing::warn!(%error, subject, "cannot unsubscribe");
            }
            let drain = async {
                while let Some(message) = messages.next().await {
                    self.accept(message, route);
                }
            };
            if tokio::time::timeout(Duration::from_millis(DRAIN_MS), drain).await.is_err() {
                tracing::warn!(subject, "timed out draining a subscription");
            }
        }
    }

    /// Handles a message in its own task.
    fn accept(&self, message: async_nats::Message, route: Subscription) {
        // NATS lets a sender choose any reply subject, including one on which only API servers may publish.
        let reply = message.reply.filter(|reply| reply.starts_with(subject::INBOXES));
        // The release of a large response needs no reply.
        if reply.is_none() && !matches!(route, Subscription::Pulls) {
            return;
        }
        let Some(identity) = subject::api_identity(&message.subject) else { return };
        let split =
            if subject::node_of(&identity).is_some() { chunk::split_response_finely } else { chunk::split_response };
        let delivery = match &reply {
            Some(reply) if reply.contains(pieces::INBOX_TOKEN) => Delivery::Pieces,
            _ => Delivery::Whole,
        };
        let outcome = self.dispatcher.submit_for(identity, message.payload, route, delivery);
        let (nats, large) = (self.nats.clone(), self.large.clone());
        tokio::spawn(async move {
            let Outcome { response, is_repeated } = outcome.await;
            let is_large = response.body.len() >= LARGE_BYTES;
            // A client accepts the response to any of its attempts.
            let Some(reply) = reply.filter(|_| !(is_large && is_repeated)) else { return };
            let large = large.filter(|large| is_large && large.connection_state() == State::Connected);
            send(&large.unwrap_or(nats), reply, split(&response)).await;
        });
    }
}

async fn send(
    nats: &async_nats::Client,
    reply: async_nats::Subject,
    messages: Result<Vec<bytes::Bytes>, codec::CodecError>,
) {
    let messages = match messages {
        Ok(messages) => messages,
        Err(error) => return tracing::error!(%error, "failed to encode a response"),
    };
    for message in messages {
        // A client that gets no response retries.
        if let Err(error) = nats.publish(reply.clone(), message).await {
            return tracing::warn!(%error, "failed to send a response");
        }
    }
}
