//! Wraps a stream as `AsyncRead + AsyncWrite`, to run a protocol such as HTTP to a pod's port.

use super::{Received, StreamReceiver, StreamSender};
use bytes::BytesMut;
use kubus_proto::stream::{FRAME_BYTES, channel};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The buffer per direction in bytes, in addition to the stream's window.
const BUFFER_BYTES: usize = 2 * FRAME_BYTES;

/// A byte connection to a pod's port. Shutting it down sends end of file and the peer may keep sending; dropping it
/// ends the stream.
pub struct Connection {
    // Dropped first, so that the copy task sees the cancellation before end of file.
    _held: DropGuard,
    near: DuplexStream,
    failure: Arc<OnceLock<String>>,
}

impl Connection {
    /// Spawns a task that copies between this connection and the stream.
    pub fn new(sender: StreamSender, receiver: StreamReceiver) -> Self {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let (failure, dropped) = (Arc::new(OnceLock::new()), CancellationToken::new());
        let (task_failure, gone) = (failure.clone(), dropped.clone());
        tokio::spawn(async move {
            tokio::select! {
                // A dropped connection must not be closed gracefully.
                biased;
                () = gone.cancelled() => {}
                () = copy(far, sender, receiver, &task_failure) => {}
            }
        });
        Self { _held: dropped.drop_guard(), near, failure }
    }
}

/// Copies in both directions until the node ends the stream or an error occurs.
async fn copy(far: DuplexStream, mut sender: StreamSender, mut receiver: StreamReceiver, failure: &OnceLock<String>) {
    let (mut read, mut write) = tokio::io::split(far);
    let up = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(FRAME_BYTES);
            let sent = match read.read_buf(&mut buffer).await {
                Ok(0) | Err(_) => sender.close(channel::STDIN).await.is_ok_and(|()| false),
                Ok(_) => sender.send(channel::STDIN, buffer.split().freeze()).await.is_ok(),
            };
            if !sent {
                // The receiving direction reports how the stream ended.
                return std::future::pending::<()>().await;
            }
        }
    };
    let down = async {
        loop {
            let written = match receiver.next().await {
                Ok(Received::Data { data, .. }) => write.write_all(&data).await,
                Ok(Received::Close { .. }) => write.shutdown().await,
                Ok(Received::End { .. }) => return,
                Err(error) => {
                    // This is the only place that sets it.
                    let _ = failure.set(error.to_string());
                    return;
                }
            };
            if written.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = down => {}
        () = up => {}
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let read = Pin::new(&mut self.near).poll_read(context, into);
        match (&read, self.failure.get()) {
            // Report a failure as an error instead of end of file.
            (Poll::Ready(Ok(())), Some(failure)) if into.filled().len() == before && into.remaining() > 0 => {
                Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionReset, failure.clone())))
            }
            _ => read,
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.near).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.near).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.near).poll_shutdown(context)
    }
}
