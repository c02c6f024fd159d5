//! Direct connections between API servers, for Raft RPCs and for writes on their way to the leader.
//!
//! With each heartbeat, a member introduces itself to another over NATS. The two exchange their TLS keys that way, and a
//! connection is used only while the introductions succeed. This has two effects:
//!
//! - A certificate of the cluster's CA, which users have too, is not enough. Revoking a member's NATS key or starting a
//!   new epoch also ends its direct connections.
//! - A leader that loses NATS, where it must publish events, loses its quorum too.
//!
//! Without a connection that responds, an RPC goes over NATS.

mod codec;
mod frames;
mod link;
mod listener;
#[cfg(test)]
mod tests;
mod tls;

pub use tls::PeerIdentity;

use super::network::response_of;
use super::wire::{self, rpc};
use super::{CallError, Replica, Transport};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use link::Link;
use listener::Listener;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// How long a forwarded request is awaited. Its client retries sooner, and the leader joins the attempts.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);
/// Only a member that is connected to NATS may win an election.
const NATS_ONLY: [&str; 2] = [rpc::VOTE, rpc::PRE_VOTE];
/// Timeout for opening a connection, with its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// A member's address and key id.
pub(super) type Endpoint = (SocketAddr, String);
/// Handles an encoded API request of an identity. `None` declines it.
pub type ForwardHandler = Box<dyn Fn(&str, Bytes) -> Option<BoxFuture<'static, Bytes>> + Send + Sync>;

/// The direct connections of one member.
pub struct Direct {
    pub(super) listener: Arc<Listener>,
    /// The outgoing connections, by member.
    links: Mutex<BTreeMap<u64, Arc<Link>>>,
    pub(super) forwarded: OnceLock<ForwardHandler>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Direct {
    /// Listens on `address`, which the other members must be able to reach.
    pub async fn bind(address: SocketAddr, identity: PeerIdentity) -> std::io::Result<Arc<Self>> {
        Self::bind_advertising(address, address.ip(), identity).await
    }

    /// Listens on `address`, to which the network translates `advertised`.
    pub async fn bind_advertising(
        address: SocketAddr,
        advertised: IpAddr,
        identity: PeerIdentity,
    ) -> std::io::Result<Arc<Self>> {
        let listener = Arc::new(Listener::bind(address, advertised, identity).await?);
        Ok(Arc::new(Self { listener, links: Mutex::default(), forwarded: OnceLock::new() }))
    }

    /// Sets the handler of the requests that other members forward.
    pub fn handle_forwarded(&self, handler: ForwardHandler) {
        _ = self.forwarded.set(handler);
    }

    /// Sends an encoded API request of `identity` to the leader of `replica`, if there is a connection or a relay. The
    /// result is the response of its [`ForwardHandler`].
    pub fn forward(
        &self,
        replica: &Replica,
        identity: &str,
        request: Bytes,
    ) -> Option<impl Future<Output = Option<Bytes>> + Send + use<>> {
        let leader = replica.raft.server_metrics().borrow_watched().current_leader?;
        let router = replica.peers.router.clone();
        if self.link(leader).is_none() && !router.is_relayed(leader) {
            return None;
        }
        let frame = wire::frame(&(identity, request)).ok()?;
        Some(
            async move { response_of(leader, &router.ask(leader, rpc::FORWARD, frame, FORWARD_TIMEOUT).await.ok()?).ok() },
        )
    }

    /// The number of members to which RPCs go directly.
    pub fn connected(&self) -> usize {
        lock(&self.links).values().filter(|link| link.is_usable()).count()
    }

    fn link(&self, target: u64) -> Option<Arc<Link>> {
        lock(&self.links).get(&target).filter(|link| link.is_usable()).cloned()
    }

    /// What this member introduces itself with.
    pub(super) fn key_id(&self) -> String {
        self.listener.identity.key_id.clone()
    }

    /// Keeps a connection to `member`. `introduced` changes with each heartbeat, to the endpoint in its response.
    pub(super) async fn stay_connected(&self, member: u64, introduced: watch::Receiver<Option<Endpoint>>) {
        link::maintain(self, member, introduced).await;
    }
}

/// A transport that prefers direct connections.
pub(super) struct DirectFirst {
    pub direct: Arc<Direct>,
    pub nats: Arc<dyn Transport>,
}

impl Transport for DirectFirst {
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let Some(link) = self.direct.link(target).filter(|_| !NATS_ONLY.contains(&rpc)) else {
            return self.nats.ask(target, rpc, frame, timeout);
        };
        let (nats, rpc) = (self.nats.clone(), rpc.to_owned());
        let call = async move {
            match link.call(&rpc, &frame).await {
                Some(response) => Ok(response),
                None => nats.ask(target, &rpc, frame, timeout).await,
            }
        };
        tokio::time::timeout(timeout, call).map(move |result| result.unwrap_or(Err(CallError::Timeout(target)))).boxed()
    }

    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        self.nats.publish(subject, message)
    }

    fn max_payload(&self) -> usize {
        self.nats.max_payload()
    }
}
