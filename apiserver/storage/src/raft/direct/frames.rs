//! The frames of a direct connection: a length, then the call's id, its name and its payload in MessagePack.

use super::codec::Codec;
use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::codec::Framed;

/// Maximum size of a frame, in bytes. Larger API responses come in parts.
const FRAME_BYTES: usize = 16 << 20;
/// Maximum size of the frames that one connection queues, and of those that it handles, in bytes.
const BUDGET_BYTES: usize = 64 << 20;
/// What a frame counts in addition to its size, which limits their number too.
const OVERHEAD_BYTES: usize = 8 << 10;

/// A request, or the response with the same id and no name.
pub struct Frame {
    pub id: u64,
    pub name: String,
    pub payload: Bytes,
}

/// Limits frames to [`BUDGET_BYTES`].
#[derive(Clone)]
pub struct Budget(Arc<Semaphore>);

impl Budget {
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_BYTES)))
    }

    /// Waits for room for a frame.
    pub async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.0.clone().acquire_many_owned((bytes.min(FRAME_BYTES) + OVERHEAD_BYTES) as u32).await.ok()
    }
}

type Queued = (Bytes, Option<OwnedSemaphorePermit>);

/// The sending end of a connection.
#[derive(Clone)]
pub struct Sender {
    queue: mpsc::UnboundedSender<Queued>,
    budget: Budget,
}

impl Sender {
    /// Queues a frame. Returns `None` if the connection is closed.
    pub async fn send(&self, id: u64, name: &str, payload: &[u8]) -> Option<()> {
        let permit = self.budget.reserve(payload.len()).await;
        let frame = rmp_serde::to_vec(&(id, name, serde_bytes::Bytes::new(payload))).ok()?;
        self.queue.send((frame.into(), permit)).ok()
    }
}

/// Splits a connection into its sender, the future that writes for the sender, and the received frames.
pub fn split<S: AsyncRead + AsyncWrite + Send>(
    stream: S,
) -> (Sender, impl Future<Output = io::Result<()>> + Send, impl Stream<Item = io::Result<Frame>> + Send + Unpin) {
    let (sink, received) = Framed::new(stream, Codec::new(FRAME_BYTES)).split();
    let (queue, queued) = mpsc::unbounded_channel();
    (Sender { queue, budget: Budget::new() }, write(queued, sink), received.map(|bytes| decode(&bytes?.freeze())))
}

async fn write(
    mut queued: mpsc::UnboundedReceiver<Queued>,
    mut sink: impl Sink<Bytes, Error = io::Error> + Unpin,
) -> io::Result<()> {
    while let Some((frame, _permit)) = queued.recv().await {
        sink.feed(frame).await?;
        if queued.is_empty() {
            sink.flush().await?;
        }
    }
    Ok(())
}

fn decode(bytes: &Bytes) -> io::Result<Frame> {
    let (id, name, payload): (u64, String, &[u8]) = rmp_serde::from_slice(bytes).map_err(io::Error::other)?;
    Ok(Frame { id, name, payload: bytes.slice_ref(payload) })
}
