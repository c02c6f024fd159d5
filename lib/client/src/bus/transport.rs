//! The message transport: NATS in production, an in-memory bus in simulations.

use async_nats::{Message, Subject};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::BoxStream;

/// The messages of one subject. Dropping it unsubscribes.
pub type Subscription = BoxStream<'static, Message>;

/// Delivers messages, which may be lost, duplicated or delayed.
pub trait Transport: Send + Sync + 'static {
    /// Publishes a message, with an optional subject for replies.
    fn publish(&self, subject: Subject, reply: Option<Subject>, payload: Bytes) -> BoxFuture<'_, Result<(), String>>;

    /// Subscribes to `subject`, which may contain wildcards.
    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, String>>;

    /// Waits until all published messages have been sent.
    fn flush(&self) -> BoxFuture<'_, Result<(), String>>;

    /// Whether a message published now would have to wait for a reconnect.
    fn is_down(&self) -> bool;

    /// The maximum message size in bytes.
    fn max_payload(&self) -> usize;
}

impl Transport for async_nats::Client {
    fn publish(&self, subject: Subject, reply: Option<Subject>, payload: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let published = match reply {
                Some(reply) => self.publish_with_reply(subject, reply, payload).await,
                None => async_nats::Client::publish(self, subject, payload).await,
            };
            published.map_err(|error| error.to_string())
        }
        .boxed()
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, String>> {
        async move {
            let messages = async_nats::Client::subscribe(self, subject).await;
            messages.map(StreamExt::boxed).map_err(|error| error.to_string())
        }
        .boxed()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        async move { async_nats::Client::flush(self).await.map_err(|error| error.to_string()) }.boxed()
    }

    fn is_down(&self) -> bool {
        self.connection_state() == async_nats::connection::State::Disconnected
    }

    fn max_payload(&self) -> usize {
        async_nats::Client::max_payload(self)
    }
}
