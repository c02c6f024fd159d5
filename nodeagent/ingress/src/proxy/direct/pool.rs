//! Idle backend connections.

use crate::proxy::{CONNECT_TIMEOUT, KEEPALIVE_INTERVAL, POOL_IDLE_LIMIT, POOL_IDLE_TIMEOUT};
use bytes::BytesMut;
use socket2::{SockRef, TcpKeepalive};
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The least and the most that one read asks for, in bytes. A read that fills the buffer doubles the next one.
const READ_BYTES: (usize, usize) = (4 << 10, 256 << 10);
/// How often expired connections are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A connection to a backend.
pub(super) struct Link {
    backend: SocketAddr,
    pub stream: TcpStream,
    /// What was read and not yet used.
    pub buffer: BytesMut,
    read_bytes: usize,
}

impl Link {
    pub async fn connect(backend: SocketAddr) -> io::Result<Self> {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(backend)).await??;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL))?;
        Ok(Self { backend, stream, buffer: BytesMut::new(), read_bytes: READ_BYTES.0 })
    }

    /// Reads into the buffer, and returns 0 if the backend has closed the connection.
    pub fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.buffer.capacity() - self.buffer.len() < self.read_bytes / 2 {
            self.buffer.reserve(self.read_bytes);
        }
        let read = std::pin::pin!(self.stream.read_buf(&mut self.buffer)).poll(context);
        if self.buffer.len() == self.buffer.capacity() {
            self.read_bytes = READ_BYTES.1.min(2 * self.read_bytes);
        }
        read
    }

    /// Whether the backend has neither closed it nor sent anything. This makes a system call only if one of them has happened.
    fn is_quiet(&self) -> bool {
        self.stream.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

/// The idle connections of each backend, oldest first.
type Idle = HashMap<SocketAddr, Vec<(Link, Instant)>>;

/// The idle connections of one runtime.
pub struct Pool {
    idle: Mutex<Idle>,
    sweeper: Once,
}

impl Pool {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { idle: Mutex::default(), sweeper: Once::new() })
    }

    /// The most recently used connection that is still usable.
    pub(super) fn take(&self, backend: SocketAddr) -> Option<Link> {
        let mut idle = self.idle();
        let links = idle.get_mut(&backend)?;
        let mut usable = std::iter::from_fn(|| links.pop()).filter(|(_, since)| since.elapsed() < POOL_IDLE_TIMEOUT);
        usable.find(|(link, _)| link.is_quiet()).map(|(link, _)| link)
    }

    /// Keeps a connection whose response has ended, unless more bytes followed it: the next request would take them for
    /// its own response.
    pub(super) fn put(self: &Arc<Self>, mut link: Link) {
        self.sweeper.call_once(|| drop(tokio::spawn(sweep(Arc::downgrade(self)))));
        let mut idle = self.idle();
        let links = idle.entry(link.backend).or_default();
        if link.buffer.is_empty() && links.len() < POOL_IDLE_LIMIT {
            if link.read_bytes > READ_BYTES.0 {
                (link.buffer, link.read_bytes) = (BytesMut::new(), READ_BYTES.0);
            }
            links.push((link, Instant::now()));
        }
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn sweep(pool: Weak<Pool>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.idle().retain(|_, links| {
            links.retain(|(link, since)| since.elapsed() < POOL_IDLE_TIMEOUT && link.is_quiet());
            !links.is_empty()
        });
    }
}
