//! Joins the HTTP/2 frames of a large response into few writes.
//!
//! h2 flushes after each frame of 16 KiB, which costs two TLS records, a system call and a wakeup of the client. So the
//! flush after a full frame is put off until the next one. h2 flushes whenever it is polled, and HTTP/1 and upgraded
//! connections need not, so this is only for HTTP/2.

use bytes::{Buf, BytesMut};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The largest frame that a client accepts by default.
const FRAME_BYTES: usize = 16 << 10;
/// The most that is held back, which is what rustls accepts at once.
const BATCH_BYTES: usize = 64 << 10;

/// A connection whose writes of full frames are batched. Other writes pass through.
pub(crate) struct FrameBatches<S> {
    inner: S,
    is_http2: bool,
    /// Accepted, and not yet written to `inner`.
    batch: BytesMut,
    /// Whether a full frame was written since the last flush.
    expects_more: bool,
}

impl<S: AsyncWrite + Unpin> FrameBatches<S> {
    pub fn new(inner: S, is_http2: bool) -> Self {
        Self { inner, is_http2, batch: BytesMut::new(), expects_more: false }
    }

    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.batch.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(context, &self.batch))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.batch.advance(written),
            }
        }
        // An idle connection holds no buffer.
        self.batch = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FrameBatches<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.batch.len() == BATCH_BYTES {
            ready!(self.poll_drain(context))?;
        }
        let size: usize = slices.iter().map(|slice| slice.len()).sum();
        self.expects_more |= self.is_http2 && (FRAME_BYTES..BATCH_BYTES).contains(&size);
        let held = self.batch.len();
        if held == 0 && !self.expects_more {
            return Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        }
        self.batch.reserve(BATCH_BYTES - held);
        for slice in slices {
            let fitting = slice.len().min(BATCH_BYTES - self.batch.len());
            self.batch.extend_from_slice(&slice[..fitting]);
        }
        Poll::Ready(Ok(self.batch.len() - held))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.expects_more) {
            // If this frame was the last, the next poll of the connection flushes it.
            context.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FrameBatches<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::{StreamExt, stream};
    use http_body::Frame;
    use http_body_util::{BodyExt, Empty, StreamBody};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use std::time::Duration;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn only_http2_puts_a_flush_off() {
        for (is_http2, size, expected) in [(true, FRAME_BYTES, 0), (true, 9, 9), (false, FRAME_BYTES, FRAME_BYTES)] {
            let mut connection = FrameBatches::new(Vec::new(), is_http2);
            connection.write_all(&vec![1; size]).await.expect("writes");
            connection.flush().await.expect("flushes");
            assert_eq!(connection.inner.len(), expected);
            connection.shutdown().await.expect("closes");
            assert_eq!(connection.inner.len(), size);
        }
    }

    /// Receives `event` from a response that stays open, through a socket buffer of `buffer_bytes`.
    async fn watch(event: Bytes, buffer_bytes: usize) -> Vec<u8> {
        let size = event.len();
        let (client, server) = tokio::io::duplex(buffer_bytes);
        let service = hyper::service::service_fn(move |_| {
            let frames = stream::iter([io::Result::Ok(Frame::data(event.clone()))]).chain(stream::pending());
            std::future::ready(io::Result::Ok(http::Response::new(StreamBody::new(frames))))
        });
        let server = TokioIo::new(FrameBatches::new(server, true));
        tokio::spawn(hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(server, service));
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client));
        let (mut sender, connection) = handshake.await.expect("connects");
        tokio::spawn(connection);
        let request = http::Request::get("http://gateway/").body(Empty::<Bytes>::new()).expect("a request");
        let mut body = sender.send_request(request).await.expect("a response").into_body();
        let mut received = Vec::new();
        while received.len() < size {
            received.extend(body.frame().await.expect("is open").expect("a frame").into_data().expect("data"));
        }
        received
    }

    #[tokio::test]
    async fn watch_event_that_ends_in_a_full_frame_arrives_whole() {
        for size in [1, FRAME_BYTES - 9, FRAME_BYTES, FRAME_BYTES + 1, BATCH_BYTES, 9 * FRAME_BYTES] {
            for buffer_bytes in [1_000, 1 << 20] {
                let event: Bytes = (0..size).map(|position| (position % 251) as u8).collect();
                let received = tokio::time::timeout(Duration::from_secs(20), watch(event.clone(), buffer_bytes)).await;
                assert!(received.is_ok_and(|received| received == event), "{size} through {buffer_bytes}");
            }
        }
    }
}
