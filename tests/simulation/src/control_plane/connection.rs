//! A process's simulated NATS connection. It routes requests to an API server and published messages to subscribers.

use crate::cluster::{Cluster, Member};
use crate::nats::{matches, message};
use crate::network::Link;
use async_nats::{Message, StatusCode, Subject};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::bus::transport::{Subscription, Transport};
use kubus_proto::subject::{self, Route};
use kubus_proto::{ApiRequest, chunk};
use kubus_storage::raft::Transport as _;
use kubus_storage::store::Consensus;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

type Subscriptions = Arc<Mutex<Vec<(String, mpsc::UnboundedSender<Message>)>>>;

/// One process's connection.
#[derive(Clone)]
pub struct Connection {
    cluster: Arc<Cluster>,
    host: u64,
    /// Cancelled when the process dies, after which it sends and receives nothing.
    power: CancellationToken,
    /// Whether outgoing messages are held back, as if the process were frozen.
    holds: watch::Sender<bool>,
    subscriptions: Subscriptions,
}

impl Connection {
    /// Connects a process on `host` until `power` is cancelled.
    pub fn new(cluster: Arc<Cluster>, host: u64, power: CancellationToken) -> Self {
        let mut published = cluster.network.listen(host);
        let connection = Self { cluster, host, power, holds: watch::Sender::new(false), subscriptions: Arc::default() };
        let (subscriptions, power) = (connection.subscriptions.clone(), connection.power.clone());
        tokio::spawn(async move {
            while let Some(Some((subject, payload))) = power.run_until_cancelled(published.recv()).await {
                deliver(&subscriptions, &message(subject.into(), payload, None));
            }
        });
        connection
    }

    /// Holds back outgoing messages, or releases them.
    pub fn hold(&self, holds: bool) {
        self.holds.send_replace(holds);
    }

    async fn released(&self) {
        // This cannot fail: `self` owns the sender.
        _ = self.holds.subscribe().wait_for(|holds| !holds).await;
    }

    /// Delivers a request to the API servers that subscribe to it, and their responses to this connection.
    async fn request(self, subject: Subject, reply: Subject, payload: Bytes) {
        self.released().await;
        let route = if subject.ends_with(".write") { Route::Write } else { Route::Read };
        let members = match route {
            Route::Write => self.cluster.members().into_iter().filter(|member| member.replica.is_leader()).collect(),
            Route::Read => Vec::from_iter(self.cluster.any(|_| true)),
        };
        if members.is_empty() && self.cluster.network.transmit(self.host, self.host).await {
            self.receive(&message(reply.clone(), Bytes::new(), Some(StatusCode::NO_RESPONDERS)));
        }
        for member in members {
            let (connection, subject, reply) = (self.clone(), subject.clone(), reply.clone());
            tokio::spawn(connection.request_member(member, route, subject, reply, payload.clone()));
        }
    }

    async fn request_member(self, member: Member, route: Route, subject: Subject, reply: Subject, payload: Bytes) {
        let (network, host) = (&self.cluster.network, self.host);
        let Some((identity, dispatcher)) = subject::api_identity(&subject).zip(member.dispatcher.as_ref()) else {
            return;
        };
        if !network.transmit(host, member.id).await {
            return;
        }
        if !has_fencing_token(&identity, &payload) {
            self.cluster.history.violation(format!("{identity} writes without a fencing token"));
        }
        // The request continues even if the client times out.
        let response = member.power.run_until_cancelled(dispatcher.submit(identity, payload, route)).await;
        for part in response.and_then(|response| chunk::split_response(&response).ok()).into_iter().flatten() {
            if network.transmit(member.id, host).await {
                self.receive(&message(reply.clone(), part, None));
            }
        }
    }

    fn receive(&self, message: &Message) {
        if !self.power.is_cancelled() {
            deliver(&self.subscriptions, message);
        }
    }
}

/// Checks that writes from leader-elected components carry a fencing token.
fn has_fencing_token(identity: &str, payload: &Bytes) -> bool {
    let Ok(request) = ApiRequest::decode(payload) else { return false };
    let acts_alone = ["scheduler-", "controllers-"].iter().any(|part| identity.starts_with(part));
    let needs_none = ["/leases", "/events"].iter().any(|kind| request.path.contains(kind));
    !acts_alone || !request.method.is_write() || needs_none || request.holding.is_some()
}

fn deliver(subscriptions: &Subscriptions, message: &Message) {
    let mut all = subscriptions.lock().unwrap_or_else(PoisonError::into_inner);
    // Closed subscriptions are removed.
    all.retain(|(pattern, subscriber)| !matches(pattern, &message.subject) || subscriber.send(message.clone()).is_ok());
}

impl Transport for Connection {
    fn publish(&self, subject: Subject, reply: Option<Subject>, payload: Bytes) -> BoxFuture<'_, Result<(), String>> {
        if self.power.is_cancelled() {
            return async { Ok(()) }.boxed();
        }
        tracing::trace!(host = self.host, %subject, bytes = payload.len(), "published");
        let connection = self.clone();
        match reply {
            Some(reply) => {
                for _ in 0..1 + usize::from(self.cluster.network.repeats()) {
                    tokio::spawn(connection.clone().request(subject.clone(), reply.clone(), payload.clone()));
                }
            }
            None => {
                tokio::spawn(async move {
                    connection.released().await;
                    let Connection { cluster, host, power, .. } = connection;
                    let link = Link { network: cluster.network.clone(), host, power };
                    link.publish(subject.to_string(), payload).await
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
