//! A process' connection to the bus: its requests find an apiserver, and what is published finds whoever listens.

use crate::raft::carrier::Carrier;
use crate::raft::simulation::group::{Group, Member};
use crate::raft::simulation::network::Cable;
use crate::store::Consensus;
use async_nats::{Message, StatusCode, Subject};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::bus::medium::{Medium, Subscription};
use kubus_proto::subject::{self, Route};
use kubus_proto::{ApiRequest, chunk};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

type Subscriptions = Arc<Mutex<Vec<(String, mpsc::UnboundedSender<Message>)>>>;

/// See the module.
#[derive(Clone)]
pub struct Connection {
    group: Arc<Group>,
    host: u64,
    /// Whoever has no power says and hears nothing.
    power: CancellationToken,
    /// Whether what is sent stays in the process for now, as that of one that is frozen.
    holds: watch::Sender<bool>,
    subscriptions: Subscriptions,
}

fn message(subject: Subject, payload: Bytes, status: Option<StatusCode>) -> Message {
    let length = payload.len();
    Message { subject, reply: None, payload, headers: None, status, description: None, length }
}

/// Whether one who subscribed to `pattern` hears `subject`.
fn hears(pattern: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for wanted in pattern.split('.') {
        match (wanted, tokens.next()) {
            (">", Some(_)) => return true,
            ("*", Some(_)) => {}
            (wanted, Some(token)) if wanted == token => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

impl Connection {
    /// Of a process on `host`, for as long as that has `power`.
    pub fn new(group: Arc<Group>, host: u64, power: CancellationToken) -> Self {
        let mut published = group.network.listen(host);
        let connection = Self { group, host, power, holds: watch::Sender::new(false), subscriptions: Arc::default() };
        let (subscriptions, power) = (connection.subscriptions.clone(), connection.power.clone());
        tokio::spawn(async move {
            while let Some(Some((subject, payload))) = power.run_until_cancelled(published.recv()).await {
                deliver(&subscriptions, &message(subject.into(), payload, None));
            }
        });
        connection
    }

    /// Keeps back what is sent from now on, or sends it now.
    pub fn hold(&self, holds: bool) {
        self.holds.send_replace(holds);
    }

    async fn released(&self) {
        // The sender is here.
        _ = self.holds.subscribe().wait_for(|holds| !holds).await;
    }

    /// Carries one request to those who hear it, and their answers back.
    async fn ask(self, subject: Subject, reply: Subject, payload: Bytes) {
        self.released().await;
        let route = if subject.ends_with(".write") { Route::Write } else { Route::Read };
        let members = match route {
            Route::Write => self.group.members().into_iter().filter(|member| member.replica.is_leader()).collect(),
            Route::Read => Vec::from_iter(self.group.any(|_| true)),
        };
        if members.is_empty() && self.group.network.pass(self.host, self.host).await {
            self.hear(&message(reply.clone(), Bytes::new(), Some(StatusCode::NO_RESPONDERS)));
        }
        for member in members {
            let (connection, subject, reply) = (self.clone(), subject.clone(), reply.clone());
            tokio::spawn(connection.ask_one(member, route, subject, reply, payload.clone()));
        }
    }

    async fn ask_one(self, member: Member, route: Route, subject: Subject, reply: Subject, payload: Bytes) {
        let (network, host) = (&self.group.network, self.host);
        let Some((identity, desk)) = subject::api_identity(&subject).zip(member.desk.as_ref()) else { return };
        if !network.pass(host, member.id).await {
            return;
        }
        if !names_its_lease(&identity, &payload) {
            self.group.ledger.broken(format!("{identity} writes without naming its lease"));
        }
        // What was begun goes on, whether or not anybody still waits.
        let answer = member.power.run_until_cancelled(desk.take(identity, payload, route)).await;
        for part in answer.and_then(|answer| chunk::split_response(&answer).ok()).into_iter().flatten() {
            if network.pass(member.id, host).await {
                self.hear(&message(reply.clone(), part, None));
            }
        }
    }

    fn hear(&self, message: &Message) {
        if !self.power.is_cancelled() {
            deliver(&self.subscriptions, message);
        }
    }
}

/// Whether a write says which lease it relies on, where its sender acts only while it leads.
fn names_its_lease(identity: &str, payload: &Bytes) -> bool {
    let Ok(request) = ApiRequest::decode(payload) else { return false };
    let acts_alone = ["scheduler-", "controllers-"].iter().any(|part| identity.starts_with(part));
    let needs_none = ["/leases", "/events"].iter().any(|kind| request.path.contains(kind));
    !acts_alone || !request.method.is_write() || needs_none || request.holding.is_some()
}

fn deliver(subscriptions: &Subscriptions, message: &Message) {
    let mut all = subscriptions.lock().unwrap_or_else(PoisonError::into_inner);
    // Who has hung up is forgotten.
    all.retain(|(pattern, heard)| !hears(pattern, &message.subject) || heard.send(message.clone()).is_ok());
}

impl Medium for Connection {
    fn publish(&self, subject: Subject, reply: Option<Subject>, payload: Bytes) -> BoxFuture<'_, Result<(), String>> {
        if self.power.is_cancelled() {
            return async { Ok(()) }.boxed();
        }
        tracing::trace!(host = self.host, %subject, bytes = payload.len(), "published");
        let connection = self.clone();
        match reply {
            Some(reply) => {
                for _ in 0..1 + usize::from(self.group.network.repeats()) {
                    tokio::spawn(connection.clone().ask(subject.clone(), reply.clone(), payload.clone()));
                }
            }
            None => {
                tokio::spawn(async move {
                    connection.released().await;
                    let Connection { group, host, power, .. } = connection;
                    let cable = Cable { network: group.network.clone(), host, power };
                    cable.publish(subject.to_string(), payload).await
                });
            }
        }
        async { Ok(()) }.boxed()
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, String>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.subscriptions.lock().unwrap_or_else(PoisonError::into_inner).push((subject.to_string(), sender));
        let messages = futures::stream::unfold(receiver, |mut receiver| async {
            let message = receiver.recv().await?;
            Some((message, receiver))
        });
        async { Ok(messages.boxed()) }.boxed()
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), String>> {
        async { Ok(()) }.boxed()
    }

    fn is_down(&self) -> bool {
        false
    }

    fn max_payload(&self) -> usize {
        8 << 20
    }
}
