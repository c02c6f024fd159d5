//! The connection manager's access to real NATS servers.

use super::manager::{Dialer, PROBE_NAME, Traffic};
use super::selector::{self, Selector};
use super::settings::{Kind, Settings, local_first};
use super::transport::Transport;
use crate::Credentials;
use async_nats::ServerAddr;
use futures::future::BoxFuture;
use nix::sys::socket::{Shutdown, SockaddrStorage, getpeername, shutdown};
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The NATS client takes no commands while it reconnects or cannot write.
const COMMAND_TIMEOUT: Duration = Duration::from_millis(100);
/// How often, and at which interval, a move checks that the client has left its server. A count gives a starved process
/// more time than a deadline would.
const LEAVE_CHECKS: u32 = 20;
const LEAVE_INTERVAL: Duration = Duration::from_millis(20);
/// A process with more connections to one server simulates nodes, whose connections must not all end for one of them.
const SOCKETS_LIMIT: usize = 16;

pub(super) struct NatsDialer {
    pub nats: async_nats::Client,
    pub selector: Arc<Selector>,
    pub settings: Settings,
}

impl NatsDialer {
    /// The client connects only to servers in its pool.
    async fn update_pool(&self) {
        if self.settings.kind == Kind::Daemon {
            // The next refresh tries again.
            _ = timeout(COMMAND_TIMEOUT, self.nats.set_server_pool(self.servers())).await;
        }
    }

    async fn has_left(&self) -> bool {
        for _ in 0..LEAVE_CHECKS {
            sleep(LEAVE_INTERVAL).await;
            if self.selector.lock().target.is_none() {
                return true;
            }
        }
        false
    }
}

impl Dialer for NatsDialer {
    fn servers(&self) -> Vec<String> {
        self.selector.lock().servers.clone()
    }

    fn current(&self) -> String {
        self.selector.lock().current.clone()
    }

    fn traffic(&self) -> Traffic {
        let statistics = self.nats.statistics();
        Traffic {
            received: statistics.in_bytes.load(Ordering::Relaxed),
            sent: statistics.out_bytes.load(Ordering::Relaxed),
        }
    }

    fn greets<'a>(&'a self, server: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Ok(server) = server.parse::<ServerAddr>() else { return false };
            selector::greets(&server).await
        })
    }

    fn dial<'a>(&'a self, server: &'a str) -> BoxFuture<'a, Option<Arc<dyn Transport>>> {
        Box::pin(async move {
            // A client that keeps reconnecting would not notice that it has been dropped.
            let options = self.settings.options().ok()?.name(PROBE_NAME).ignore_discovered_servers().max_reconnects(1);
            let transport: Arc<dyn Transport> = Arc::new(options.connect(vec![server.to_owned()]).await.ok()?);
            Some(transport)
        })
    }

    fn move_to<'a>(&'a self, server: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // Lets the test connection close first.
            sleep(LEAVE_INTERVAL).await;
            self.update_pool().await;
            self.selector.lock().target = Some(server.to_owned());
            // A command that stayed in the queue would end the next connection too.
            if !self.nats.is_down() && timeout(COMMAND_TIMEOUT * 2, self.nats.server_pool()).await.is_ok() {
                _ = timeout(COMMAND_TIMEOUT, self.nats.force_reconnect()).await;
            }
            if !self.has_left().await {
                if self.current() != server || !self.nats.is_down() {
                    shut_down_sockets(&self.current()).await;
                }
                self.has_left().await;
                self.selector.lock().target = None;
            }
        })
    }

    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(file) = self.settings.file.as_ref().filter(|_| self.settings.kind == Kind::Daemon) else { return };
            // The supervisor and the node agent keep the file current. If it is unreadable, the known servers stay.
            let Ok(credentials) = Credentials::load(file) else { return };
            let mut servers = local_first(&credentials.servers);
            if !credentials.names_all_servers() {
                let scheme = if self.settings.is_encrypted() { "tls" } else { "nats" };
                for address in self.nats.server_info().connect_urls {
                    let server = format!("{scheme}://{address}");
                    if !servers.contains(&server) {
                        servers.push(server);
                    }
                }
            }
            self.selector.lock().servers = servers;
            self.update_pool().await;
        })
    }
}

/// Ends this process's connections to `server`. async-nats cannot be made to leave a server during a handshake or while
/// its send buffer is full, and does not expose its socket.
async fn shut_down_sockets(server: &str) -> Option<()> {
    let server: ServerAddr = server.parse().ok()?;
    let addresses: Vec<SocketAddr> = server.socket_addrs().await.ok()?.collect();
    let is_to_server = |descriptor: &RawFd| peer(*descriptor).is_some_and(|peer| addresses.contains(&peer));
    let entries = std::fs::read_dir("/proc/self/fd").ok()?;
    let descriptors = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<RawFd>().ok());
    let sockets: Vec<RawFd> = descriptors.filter(is_to_server).collect();
    if sockets.len() <= SOCKETS_LIMIT {
        // A descriptor may have been reused during the scan.
        for socket in sockets.into_iter().filter(is_to_server) {
            _ = shutdown(socket, Shutdown::Both);
        }
    }
    Some(())
}

fn peer(descriptor: RawFd) -> Option<SocketAddr> {
    let address: SockaddrStorage = getpeername(descriptor).ok()?;
    let ipv4 = address.as_sockaddr_in().map(|address| SocketAddr::from((address.ip(), address.port())));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from((address.ip(), address.port()))))
}
