//! A TCP connection to a backend, which fails once the backend's host has been silent for [`SILENCE_LIMIT`].
//!
//! TCP keepalive does that while nothing is queued for sending, and this module does it otherwise. `TCP_USER_TIMEOUT`
//! would also end uploads to a live backend that pauses reading. Probing with new connections would mistake a full
//! accept queue for a dead host. While a backend reads nothing, a [`sentinel`] watches its host.

mod connector;
mod liveness;
mod sentinel;
mod sock_diag;

use hyper_util::client::legacy::connect::{Connected, Connection};
use liveness::{Liveness, SILENCE_LIMIT};
use sentinel::Sentinel;
use socket2::SockRef;
use std::error::Error;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Once;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

pub use connector::PodConnector;

/// How often a silent connection with queued data is checked. Longer than a round trip.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Whether `error` was caused by a host that does not respond, unlike one that refuses or closes a connection.
pub fn is_unreachable(error: &(dyn Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|cause| {
        matches!(cause.kind(), ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)
    })
}

/// One task must do both the reading and the writing, since they share a timer.
pub struct BackendStream {
    socket: TcpStream,
    liveness: Liveness,
    last_read: Instant,
    /// Has no meaning while `liveness` is `Idle`.
    next_check: Pin<Box<Sleep>>,
    /// Set only while `liveness` is `Stalled`.
    sentinel: Option<Sentinel>,
}

impl BackendStream {
    fn new(socket: TcpStream) -> Self {
        let next_check = Box::pin(sleep(Duration::ZERO));
        Self { socket, liveness: Liveness::Idle, last_read: Instant::now(), next_check, sentinel: None }
    }

    /// Completes once the host is dead.
    fn poll_failure(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            if self.sentinel.as_mut().is_some_and(|sentinel| Pin::new(sentinel).poll(context).is_ready()) {
                self.enter(Liveness::Dead);
            }
            match self.liveness {
                Liveness::Idle => return Poll::Pending,
                Liveness::Dead => return Poll::Ready(ErrorKind::TimedOut.into()),
                Liveness::Responding | Liveness::Stalled | Liveness::Awaited => {
                    ready!(self.next_check.as_mut().poll(context));
                }
            }
            // A connection that delivers data costs no system calls.
            if self.last_read.elapsed() >= CHECK_INTERVAL {
                self.check();
            }
            self.schedule_check();
        }
    }

    fn schedule_check(&mut self) {
        self.next_check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
    }

    fn check(&mut self) {
        // A connection that the kernel has closed has no peer, and reports its own error.
        let (Ok(local), Ok(peer)) = (self.socket.local_addr(), self.socket.peer_addr()) else {
            return self.enter(Liveness::Idle);
        };
        let liveness = match sock_diag::query(local, peer) {
            Ok(state) => self.liveness.next(&state),
            Err(error) => {
                static WARNING: Once = Once::new();
                WARNING.call_once(|| {
                    tracing::warn!(%error, "cannot read TCP state; without the kernel's tcp_diag, dead backends are found late");
                });
                Liveness::Responding
            }
        };
        self.enter(liveness);
    }

    fn enter(&mut self, liveness: Liveness) {
        self.liveness = liveness;
        if liveness != Liveness::Stalled {
            self.sentinel = None;
        } else if self.sentinel.is_none() {
            self.sentinel = self.socket.peer_addr().ok().map(sentinel::of);
        }
        if liveness == Liveness::Dead {
            // Discard the queued data on closing, or a host that comes back would get a request that has failed.
            _ = SockRef::from(&self.socket).set_linger(Some(Duration::ZERO));
        }
    }

    fn poll_write_with(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if self.liveness == Liveness::Idle {
            self.liveness = Liveness::Responding;
            self.schedule_check();
        }
        if let Poll::Ready(error) = self.poll_failure(context) {
            return Poll::Ready(Err(error));
        }
        write(Pin::new(&mut self.socket), context)
    }
}

impl AsyncRead for BackendStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.socket).poll_read(context, buffer);
        if result.is_pending() {
            return self.poll_failure(context).map(Err);
        }
        self.last_read = Instant::now();
        // A backend that sends is alive. Checks pause meanwhile, so none would release the sentinel.
        self.sentinel = None;
        result
    }
}

impl AsyncWrite for BackendStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_with(context, |socket, context| socket.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(context, |socket, context| socket.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

impl Connection for BackendStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
