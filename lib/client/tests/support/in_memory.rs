//! A transport without sockets, for tests on a paused clock.

use async_nats::{Message, Subject};
use bytes::Bytes;
use futures::channel::mpsc;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt};
use kubus_client::bus::transport::{Subscription, Transport};
use kubus_proto::{ApiResponse, chunk};
use std::sync::{Arc, Mutex};

/// Responds to every request alike.
pub trait Server: Send + Sync + 'static {
    fn respond(&self) -> BoxFuture<'static, ApiResponse>;

    /// Whether a request on this subject arrives.
    fn receives(&self, _: &Subject) -> bool {
        true
    }
}

#[derive(Default)]
pub struct Subscribers(Mutex<Vec<(Subject, mpsc::UnboundedSender<Message>)>>);

impl Subscribers {
    pub fn deliver(&self, subject: Subject, payload: Bytes) {
        let length = payload.len();
        let message = Message { subject, reply: None, payload, headers: None, status: None, description: None, length };
        for (wanted, subscriber) in self.0.lock().expect("not poisoned").iter() {
            if message.subject.starts_with(wanted.trim_end_matches(['*', '>', '.'])) {
                _ = subscriber.unbounded_send(message.clone());
            }
        }
    }
}

pub struct InMemory<S> {
    pub server: S,
    pub subscribers: Arc<Subscribers>,
}

impl<S> InMemory<S> {
    pub fn new(server: S) -> Arc<Self> {
        Arc::new(Self { server, subscribers: Arc::default() })
    }
}

impl<S: Server> Transport for InMemory<S> {
    fn publish(&self, subject: Subject, reply: Option<Subject>, _: Bytes) -> BoxFuture<'_, Result<(), String>> {
        if !self.server.receives(&subject) {
            return ready(Ok(())).boxed();
        }
        let response = self.server.respond();
        let subscribers = self.subscribers.clone();
        tokio::spawn(async move {
            for part in chunk::split_response(&response.await).expect("splits") {
                subscribers.deliver(reply.clone().expect("is a request"), part);
            }
        });
        ready(Ok(())).boxed()
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, String>> {
        let (sender, messages) = mpsc::unbounded();
        self.subscribers.0.lock().expect("not poisoned").push((subject, sender));
        ready(Ok(messages.boxed())).boxed()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        ready(Ok(())).boxed()
    }

    fn is_down(&self) -> bool {
        false
    }

    fn max_payload(&self) -> usize {
        1 << 20
    }
}
