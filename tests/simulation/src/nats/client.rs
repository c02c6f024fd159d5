//! A NATS client, which keeps its subscriptions when it moves to another server.

use super::servers::{Command, Nats};
use super::sublist::Interest;
use super::{lock, message};
use crate::runtime::random;
use async_nats::{Message, Subject};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::{Stream, StreamExt};
use kubus_client::bus::transport::{Subscription, Transport};
use kubus_client::connection::Traffic;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use tokio::sync::mpsc;

pub(super) const MAX_PAYLOAD: usize = 8 << 20;

/// The receiving side of a client.
#[derive(Default)]
pub(super) struct Mailbox {
    pub received: Arc<AtomicU64>,
    session: AtomicU64,
    subscriptions: Mutex<BTreeMap<u64, (Interest, mpsc::UnboundedSender<Message>)>>,
}

impl Mailbox {
    /// Discards what arrives on an earlier connection.
    pub fn deliver(&self, session: u64, subscription: u64, message: Message) {
        if session == self.session.load(Relaxed)
            && let Some((_, subscriber)) = lock(&self.subscriptions).get(&subscription)
        {
            _ = subscriber.send(message);
        }
    }
}

/// One connection. Dropping it closes it.
pub struct Client {
    pub(super) nats: Arc<Nats>,
    pub(super) host: u64,
    /// What a server publishes when it sees the connection end.
    pub(super) disconnect_event: OnceLock<Message>,
    server: AtomicU64,
    sent: AtomicU64,
    mailbox: Arc<Mailbox>,
}

impl Client {
    pub fn new(nats: &Arc<Nats>, host: u64, server: u64) -> Arc<Self> {
        let client = Self {
            nats: nats.clone(),
            host,
            disconnect_event: OnceLock::new(),
            server: server.into(),
            sent: 0.into(),
            mailbox: Arc::default(),
        };
        client.move_to(server);
        Arc::new(client)
    }

    pub fn server(&self) -> u64 {
        self.server.load(Relaxed)
    }

    pub(super) fn traffic(&self) -> Traffic {
        Traffic { received: self.mailbox.received.load(Relaxed), sent: self.sent.load(Relaxed) }
    }

    pub(super) fn move_to(&self, server: u64) {
        self.command(Command::Close(self.disconnect_event.get().cloned()));
        self.server.store(server, Relaxed);
        self.mailbox.session.store(self.nats.open(self.host, server, self.mailbox.clone()), Relaxed);
        for (interest, _) in lock(&self.mailbox.subscriptions).values() {
            self.command(Command::Subscribe(interest.clone()));
        }
    }

    fn command(&self, command: Command) {
        self.nats.send(self.mailbox.session.load(Relaxed), command);
    }

    pub fn send(&self, subject: Subject, reply: Option<Subject>, payload: Bytes) {
        tracing::trace!(host = self.host, server = self.server(), %subject, bytes = payload.len(), "published");
        let message = Message { reply, ..message(subject, payload, None) };
        self.sent.fetch_add(message.length as u64, Relaxed);
        self.command(Command::Publish(message));
    }

    pub fn listen(&self, pattern: &str, is_queue: bool) -> Subscription {
        let interest = Interest { id: random(), pattern: pattern.to_owned(), is_queue };
        let (sender, messages) = mpsc::unbounded_channel();
        lock(&self.mailbox.subscriptions).insert(interest.id, (interest.clone(), sender));
        self.command(Command::Subscribe(interest.clone()));
        Subscriber { nats: self.nats.clone(), mailbox: self.mailbox.clone(), interest, messages }.boxed()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.command(Command::Close(self.disconnect_event.get().cloned()));
        self.mailbox.session.store(0, Relaxed);
    }
}

struct Subscriber {
    nats: Arc<Nats>,
    mailbox: Arc<Mailbox>,
    interest: Interest,
    messages: mpsc::UnboundedReceiver<Message>,
}

impl Stream for Subscriber {
    type Item = Message;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Message>> {
        self.messages.poll_recv(context)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        lock(&self.mailbox.subscriptions).remove(&self.interest.id);
        self.nats.send(self.mailbox.session.load(Relaxed), Command::Unsubscribe(self.interest.clone()));
    }
}

impl Transport for Client {
    fn publish(&self, subject: Subject, reply: Option<Subject>, payload: Bytes) -> BoxFuture<'_, Result<(), String>> {
        self.send(subject, reply, payload);
        async { Ok(()) }.boxed()
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, String>> {
        async move { Ok(self.listen(&subject, false)) }.boxed()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        async { Ok(()) }.boxed()
    }

    fn is_down(&self) -> bool {
        false
    }

    fn max_payload(&self) -> usize {
        MAX_PAYLOAD
    }
}
