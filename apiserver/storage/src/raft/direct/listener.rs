//! Accepts the connections of members that have introduced themselves, and handles their requests.

use super::frames::{self, Budget, Frame};
use super::{Endpoint, HANDSHAKE_TIMEOUT, PeerIdentity, lock};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use kubus_os::starvation::stretch;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How long an introduction admits a key.
const INTRODUCTION_LIFETIME: Duration = Duration::from_secs(4);
/// A member's pings keep its connection busy, so an idle one has lost its other end.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of connections, including unfinished handshakes. Further ones are closed.
const CONNECTION_LIMIT: usize = 64;
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Handles a frame of a Raft RPC.
pub type RpcHandler = Arc<dyn Fn(String, Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// The listening socket of one member.
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    pub identity: PeerIdentity,
    /// When the introduction of each key id expires.
    introduced: Mutex<HashMap<String, Instant>>,
}

impl Listener {
    pub async fn bind(address: SocketAddr, advertised: IpAddr, identity: PeerIdentity) -> io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        let address = SocketAddr::new(advertised, socket.local_addr()?.port());
        Ok(Self { socket, address, identity, introduced: Mutex::default() })
    }

    /// Handles an introduction, which must have come over NATS.
    pub fn introduce(&self, key_id: &[u8]) -> Endpoint {
        let (mut introduced, now) = (lock(&self.introduced), Instant::now());
        introduced.retain(|_, expiry| *expiry > now);
        introduced.insert(String::from_utf8_lossy(key_id).into_owned(), now + stretch(INTRODUCTION_LIFETIME));
        (self.address, self.identity.key_id.clone())
    }

    /// Serves until it is dropped, which closes the connections.
    pub async fn run(self: Arc<Self>, rpcs: RpcHandler) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, peer)) = self.socket.accept().await else {
                sleep(ACCEPT_RETRY).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            if connections.len() < CONNECTION_LIMIT {
                let (listener, rpcs) = (self.clone(), rpcs.clone());
                connections.spawn(async move {
                    let result = listener.serve(stream, rpcs).await;
                    tracing::debug!(%peer, ?result, "a direct connection ended");
                });
            }
        }
    }

    async fn serve(&self, stream: TcpStream, rpcs: RpcHandler) -> io::Result<()> {
        let (stream, key_id) = timeout(stretch(HANDSHAKE_TIMEOUT), self.identity.accept(stream)).await??;
        let ((sender, writing, mut requests), budget) = (frames::split(stream), Budget::new());
        let reading = async {
            while let Some(Frame { id, name, payload }) = timeout(IDLE_TIMEOUT, requests.try_next()).await?? {
                let (permit, sender) = (budget.reserve(payload.len()).await, sender.clone());
                let response = rpcs(name, payload);
                tokio::spawn(async move {
                    let response = response.await;
                    sender.send(id, "", &response).await;
                    drop(permit);
                });
            }
            Ok(())
        };
        tokio::select! {
            // In this order, nothing is read from a key that was never introduced.
            biased;
            () = self.expired(&key_id) => Err(io::Error::other("the peer has not introduced itself over NATS")),
            ended = reading => ended,
            ended = writing => ended,
        }
    }

    /// Returns once `key_id` has no valid introduction.
    async fn expired(&self, key_id: &str) {
        let valid_until = || lock(&self.introduced).get(key_id).copied().filter(|expiry| *expiry > Instant::now());
        while let Some(expiry) = valid_until() {
            sleep_until(expiry).await;
        }
    }
}
