//! Chooses the server of each connection attempt of the NATS client.
//!
//! A handshake gets a long timeout, since an overloaded server completes none if clients keep starting over. To fail over
//! quickly all the same, a handshake begins only with a server that has just sent its greeting.

use super::manager::policy::jittered;
use async_nats::{ConnectOptions, ReconnectToServer, Server, ServerAddr};
use futures::FutureExt;
use kubus_os::retry::Backoff;
use kubus_proto::rng;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Timeout of a handshake, which NATS servers have too.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// The kernel accepts a connection however busy the server is. A new attempt avoids TCP's own long backoff.
const TCP_TIMEOUT: Duration = Duration::from_secs(2);
/// The head start of each server over the next in the order of preference.
const HEAD_START: Duration = Duration::from_millis(100);
/// Between attempts at a server that is down, which cost it nothing.
const GREETINGS: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
/// Between failed handshakes.
pub(super) const HANDSHAKES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

pub(super) struct Selector(Mutex<Selection>);

pub(super) struct Selection {
    /// By preference.
    pub servers: Vec<String>,
    /// The server of the last attempt.
    pub current: String,
    /// The server of the next attempt, if that is decided.
    pub target: Option<String>,
}

impl Selector {
    pub(super) fn new(servers: Vec<String>, first: &str) -> Self {
        Self(Mutex::new(Selection { servers, current: first.to_owned(), target: Some(first.to_owned()) }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Selection> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn install(self: Arc<Self>, options: ConnectOptions) -> ConnectOptions {
        options.reconnect_to_server_callback(move |pool, _| {
            let selector = self.clone();
            // The future must be `Sync`.
            async move { selector.select(pool).await }.boxed().shared()
        })
    }

    /// Waits until a server of the client's `pool` is worth a handshake.
    async fn select(&self, pool: Vec<Server>) -> Option<ReconnectToServer> {
        let find = |url: &str| {
            pool.iter().find(|server| url.parse::<ServerAddr>().is_ok_and(|url| is_same(&url, &server.addr)))
        };
        let target = self.lock().target.take();
        let servers = self.lock().servers.clone();
        let chosen = match target.as_deref().and_then(find) {
            Some(server) => server,
            None => {
                let mut ordered: Vec<&Server> = Vec::new();
                for server in servers.iter().filter_map(|url| find(url)).chain(&pool) {
                    if !ordered.iter().any(|known| is_same(&known.addr, &server.addr)) {
                        ordered.push(server);
                    }
                }
                first_to_greet(ordered).await?
            }
        };
        let listed =
            servers.into_iter().find(|url| url.parse::<ServerAddr>().is_ok_and(|url| is_same(&url, &chosen.addr)));
        self.lock().current = listed.unwrap_or_else(|| chosen.addr.as_url_str().to_owned());
        Some(ReconnectToServer { addr: chosen.addr.clone(), delay: Some(Duration::ZERO) })
    }
}

/// The pool has a discovered server under another scheme than the credentials.
fn is_same(left: &ServerAddr, right: &ServerAddr) -> bool {
    left.host() == right.host() && left.port() == right.port()
}

async fn first_to_greet(servers: Vec<&Server>) -> Option<&Server> {
    let mut attempts = Vec::new();
    for (position, server) in (0_u32..).zip(servers) {
        let attempt = async move {
            let failures = u32::try_from(server.failed_attempts).unwrap_or(u32::MAX);
            let backoff = if failures == 0 { Duration::ZERO } else { HANDSHAKES.delay(failures) };
            sleep(HEAD_START * position + jittered(backoff, rng::fraction())).await;
            wait_for_greeting(&server.addr).await;
            server
        };
        attempts.push(attempt.boxed());
    }
    if attempts.is_empty() {
        return None;
    }
    Some(futures::future::select_all(attempts).await.0)
}

pub(super) async fn wait_for_greeting(server: &ServerAddr) {
    let mut delay = GREETINGS.first;
    while !greets(server).await {
        sleep(jittered(delay, rng::fraction())).await;
        delay = GREETINGS.after(delay);
    }
}

/// Whether the server sends its greeting. The kernel accepts connections for a frozen one too.
pub(super) async fn greets(server: &ServerAddr) -> bool {
    let Ok(Ok(mut stream)) = timeout(TCP_TIMEOUT, TcpStream::connect((server.host(), server.port()))).await else {
        return false;
    };
    matches!(timeout(HANDSHAKE_TIMEOUT, stream.read_u8()).await, Ok(Ok(_)))
}
