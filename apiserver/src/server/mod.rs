//! Takes requests from the bus and answers them: reads always, writes only while this apiserver leads.

mod dispatcher;
mod in_flight;

#[doc(hidden)]
pub use crate::compat::server::*;
pub use dispatcher::Dispatcher;

use crate::pipeline::{Api, OpenStreams};
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::metrics::Registry;
use kubus_proto::stream::OpenStream;
use kubus_proto::subject::{self, APISERVER_QUEUE, Route};
use kubus_proto::{ApiError, Reason, chunk, codec};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How long a subscription, and requests in work, may take to end, in milliseconds.
const DRAIN_MS: u64 = 2_000;
/// How long to wait before a subscription that failed is tried again, in milliseconds.
const SUBSCRIBE_RETRY_MS: u64 = 200;

/// Streams opened over the bus.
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

/// The bus' side of an apiserver.
#[derive(Clone)]
pub struct Server {
    nats: async_nats::Client,
    dispatcher: Dispatcher,
}

impl Server {
    /// A server that answers with `api` what comes over `nats`, and counts it in `registry`.
    pub fn new(nats: async_nats::Client, api: Api, registry: &mut Registry) -> Self {
        Self { nats, dispatcher: Dispatcher::new(api, registry) }
    }

    /// Serves until `stop`: reads from now on, writes whenever `leadership` says so. Returns when the requests in work
    /// have ended.
    pub async fn serve(&self, leadership: watch::Receiver<bool>, stop: CancellationToken) {
        let (_always, reading) = watch::channel(true);
        tokio::join!(self.route(Route::Read, reading, &stop), self.route(Route::Write, leadership, &stop));
        if tokio::time::timeout(Duration::from_millis(DRAIN_MS), self.dispatcher.rest()).await.is_err() {
            tracing::warn!("stopping with requests in work");
        }
    }

    /// Follows `wanted`: subscribed while it is true.
    async fn route(&self, route: Route, mut wanted: watch::Receiver<bool>, stop: &CancellationToken) {
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = wanted.wait_for(|wanted| *wanted) => if changed.is_err() { return },
            }
            let subject = subject::api_all(route);
            let subscribed = match route {
                Route::Read => self.nats.queue_subscribe(subject, APISERVER_QUEUE.to_owned()).await,
                // Not in a group: were two in doubt about who leads, the one that does must hear of every write.
                Route::Write => self.nats.subscribe(subject).await,
            };
            let mut messages = match subscribed {
                Ok(messages) => messages,
                Err(error) => {
                    tracing::error!(%error, subject, "cannot subscribe");
                    tokio::time::sleep(Duration::from_millis(SUBSCRIBE_RETRY_MS)).await;
                    continue;
                }
            };
            tracing::info!(subject, "taking requests");
            loop {
                tokio::select! {
                    () = stop.cancelled() => break,
                    _ = wanted.wait_for(|wanted| !*wanted) => break,
                    message = messages.next() => match message {
                        Some(message) => self.accept(message, route),
                        None => break,
                    },
                }
            }
            tracing::info!(subject, "taking no more requests");
            // What has come already is answered, if only with a refusal. What crosses the bus' own farewell is lost, and its
            // sender asks again.
            if let Err(error) = messages.drain().await {
                tracing::warn!(%error, subject, "cannot unsubscribe");
            }
            let rest = async {
                while let Some(message) = messages.next().await {
                    self.accept(message, route);
                }
            };
            if tokio::time::timeout(Duration::from_millis(DRAIN_MS), rest).await.is_err() {
                tracing::warn!(subject, "a subscription did not end");
            }
        }
    }

    /// Hands a message to a task of its own, so that the next one need not wait.
    fn accept(&self, message: async_nats::Message, route: Route) {
        // The bus lets a sender name any subject for its answer, also one on which only apiservers may speak.
        let Some(reply) = message.reply.filter(|reply| reply.starts_with(subject::INBOXES)) else { return };
        let Some(identity) = subject::api_identity(&message.subject) else { return };
        let split =
            if subject::node_of(&identity).is_some() { chunk::split_response_finely } else { chunk::split_response };
        let answer = self.dispatcher.take(identity, message.payload, route);
        let nats = self.nats.clone();
        tokio::spawn(async move { send(&nats, reply, split(&answer.await)).await });
    }
}

async fn send(
    nats: &async_nats::Client,
    reply: async_nats::Subject,
    messages: Result<Vec<bytes::Bytes>, codec::CodecError>,
) {
    let messages = match messages {
        Ok(messages) => messages,
        Err(error) => return tracing::error!(%error, "an answer cannot be encoded"),
    };
    for message in messages {
        // A client that gets no answer asks again.
        if let Err(error) = nats.publish(reply.clone(), message).await {
            return tracing::warn!(%error, "an answer cannot be sent");
        }
    }
}
