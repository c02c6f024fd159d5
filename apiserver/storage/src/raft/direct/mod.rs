//! Direct connections between API servers, for Raft RPCs and for writes on their way to the leader.
//!
//! A member keeps introducing itself to each other member over NATS. The two exchange their TLS keys that way, and a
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
use super::types::Raft;
use super::wire::{self, rpc};
use super::{CallError, Replica, Transport, early_election, lossy_leader};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_os::panics;
use link::Link;
use listener::Listener;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// The introduction. The request is the caller's key id, and the response an [`Endpoint`].
pub(super) const INTRODUCE: &str = "introduce";
/// How long a forwarded request is awaited. Its client retries sooner, and the leader joins the attempts.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);
/// Only a member that is connected to NATS may win an election.
const NATS_ONLY: [&str; 3] = [rpc::VOTE, rpc::PRE_VOTE, early_election::RPC];
/// Timeout for opening a connection, with its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// A member's address and key id.
type Endpoint = (SocketAddr, String);
/// Handles an encoded API request of an identity. `None` declines it.
pub type ForwardHandler = Box<dyn Fn(&str, Bytes) -> Option<BoxFuture<'static, Bytes>> + Send + Sync>;

/// The direct connections of one member.
pub struct Direct {
    pub(super) listener: Arc<Listener>,
    /// The outgoing connections, by member.
    links: Mutex<BTreeMap<u64, Arc<Link>>>,
    is_leader: AtomicBool,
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
        Ok(Arc::new(Self {
            listener,
            links: Mutex::default(),
            is_leader: AtomicBool::new(false),
            forwarded: OnceLock::new(),
        }))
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

    /// Keeps a connection to every other member until the replica stops.
    pub(super) async fn connect(self: Arc<Self>, own: u64, raft: Raft, nats: Arc<dyn Transport>) {
        let (mut metrics, mut tasks) = (raft.server_metrics(), BTreeMap::new());
        loop {
            let seen = metrics.borrow_watched().clone();
            let members = &seen.membership_config;
            self.is_leader.store(seen.state.is_leader(), Ordering::Relaxed);
            tasks.retain(|id, _| members.membership().get_node(id).is_some());
            for (&id, _) in members.nodes().filter(|(id, _)| **id != own) {
                let maintain = || panics::fatal(link::maintain(self.clone(), id, nats.clone()));
                tasks.entry(id).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(maintain())));
            }
            // A follower's metrics change with every message of the leader.
            let changed = metrics.wait_until(|now| now.state != seen.state || now.membership_config != *members);
            if changed.await.is_err() {
                return;
            }
        }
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
        if rpc == lossy_leader::PING {
            // A stalled connection is tested too.
            let link = lock(&self.direct.links).get(&target).cloned();
            let call = tokio::time::timeout(timeout, async move { link?.call(lossy_leader::PING, &frame).await });
            return call.map(move |response| response.ok().flatten().ok_or(CallError::Timeout(target))).boxed();
        }
        let Some(link) = self.direct.link(target).filter(|_| !NATS_ONLY.contains(&rpc)) else {
            // NATS may still deliver one way, and heartbeats without responses would only delay the next election.
            if [rpc::APPEND, rpc::RELAY].contains(&rpc)
                && lock(&self.direct.links).get(&target).is_some_and(|link| link.is_nats_silent())
            {
                return tokio::time::sleep(timeout).map(move |()| Err(CallError::Timeout(target))).boxed();
            }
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
