//! Delivers the input of a client that has disconnected. Many clients close right after their last write, so a write to
//! them can fail while their input is still in the socket's buffer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

/// How long the input of a disconnected client waits for a reader that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection that can be read to its end after a write has failed. Further output is discarded.
pub struct Draining<S> {
    io: S,
    disconnected: CancellationToken,
}

impl<S: Unpin> Draining<S> {
    /// Wraps `io`. The token is cancelled by the first failed write.
    pub fn new(io: S) -> (Self, CancellationToken) {
        let disconnected = CancellationToken::new();
        (Self { io, disconnected: disconnected.clone() }, disconnected)
    }

    fn attempt<T>(
        &mut self,
        discarded: T,
        write: impl FnOnce(Pin<&mut S>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if !self.disconnected.is_cancelled() {
            match write(Pin::new(&mut self.io)) {
                Poll::Ready(Err(_)) => self.disconnected.cancel(),
                other => return other,
            }
        }
        Poll::Ready(Ok(discarded))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Draining<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Draining<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.attempt(data.len(), |io| io.poll_write(context, data))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.attempt((), |io| io.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.attempt((), |io| io.poll_shutdown(context))
    }
}

/// Waits for `sending`: without a limit while the client is connected, then for [`STALL_TIMEOUT`].
pub async fn unless_stalled<T>(disconnected: &CancellationToken, sending: impl Future<Output = T>) -> Option<T> {
    let stalled = async {
        disconnected.cancelled().await;
        tokio::time::sleep(STALL_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        sent = sending => Some(sent),
        () = stalled => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn input_is_readable_after_a_failed_write() {
        let (mut client, server) = tokio::io::duplex(64);
        let (mut server, disconnected) = Draining::new(server);
        server.write_all(b"hello").await.expect("written");
        assert!(!disconnected.is_cancelled());
        client.write_all(b"input").await.expect("written");
        drop(client);
        server.write_all(b"output").await.expect("discarded");
        let mut input = String::new();
        server.read_to_string(&mut input).await.expect("read");
        assert_eq!((input.as_str(), disconnected.is_cancelled()), ("input", true));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_input_times_out_only_after_a_disconnect() {
        let disconnected = CancellationToken::new();
        let send = |after| unless_stalled(&disconnected, tokio::time::sleep(after));
        assert_eq!(send(10 * STALL_TIMEOUT).await, Some(()));
        disconnected.cancel();
        assert_eq!(send(STALL_TIMEOUT / 2).await, Some(()));
        assert_eq!(send(2 * STALL_TIMEOUT).await, None);
    }
}
