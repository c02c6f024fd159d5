//! A write timeout that closes connections whose peer has stopped reading.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// How long a write may stay blocked.
pub const WRITE_TIMEOUT_MS: u64 = 30_000;

/// Disables the write timeout of a connection that carries a stream. A user may read a log at any pace, and
/// backpressure then reaches its writer.
#[derive(Clone, Debug, Default)]
pub struct TimeoutSwitch(Arc<AtomicBool>);

impl TimeoutSwitch {
    /// Disables the timeout for the rest of the connection's life.
    pub fn disable(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Wraps a stream and fails a write that stays blocked for too long.
pub struct WriteTimeout<T> {
    inner: T,
    timeout: Duration,
    switch: TimeoutSwitch,
    /// Set while a write is blocked.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<T> WriteTimeout<T> {
    /// Wraps `inner`. Writes time out after `timeout` unless `switch` disables that.
    pub fn new(inner: T, timeout: Duration, switch: TimeoutSwitch) -> Self {
        Self { inner, timeout, switch, timer: None }
    }

    /// Resets the timer when a write completes, and polls it while a write is pending.
    fn check_timeout<R>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if written.is_ready() {
            self.timer = None;
            return written;
        }
        let timeout = self.timeout;
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(Instant::now() + timeout)));
        match timer.as_mut().poll(context) {
            Poll::Ready(()) if self.switch.0.load(Ordering::Relaxed) => {
                self.timer = None;
                Poll::Pending
            }
            Poll::Ready(()) => {
                let text = format!("write timed out: the peer read nothing for {} ms", timeout.as_millis());
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WriteTimeout<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.check_timeout(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, parts);
        self.check_timeout(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test(start_paused = true)]
    async fn a_blocked_write_times_out_and_a_slow_one_does_not() {
        let (near, mut far) = tokio::io::duplex(64);
        let mut near = WriteTimeout::new(near, Duration::from_millis(100), TimeoutSwitch::default());
        let reading = tokio::spawn(async move {
            let mut taken = 0;
            while taken < 500 {
                tokio::time::sleep(Duration::from_millis(60)).await;
                taken += far.read(&mut [0; 64]).await.expect("bytes");
            }
            (taken, far)
        });
        near.write_all(&[7; 500]).await.expect("slow but steady");
        let (_, _far) = reading.await.expect("reader");
        near.switch.disable();
        let waited = tokio::time::timeout(Duration::from_secs(9), near.write_all(&[7; 500])).await;
        assert!(waited.is_err(), "still waiting");
        near.switch = TimeoutSwitch::default();
        let error = near.write_all(&[7; 500]).await.expect_err("the peer does not read");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
