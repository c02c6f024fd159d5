//! The streams of a SPDY connection. They share a bounded receive buffer, and the connection is not read while it is
//! full.

use super::frame::{Frame, PIECE_BYTES, status};
use super::headers::Headers;
use bytes::Bytes;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;

/// The stream was reset or its connection closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream is closed")]
pub struct StreamClosed;

/// Received data, with its share of the connection's buffer budget.
pub(super) struct Chunk {
    pub(super) data: Bytes,
    pub(super) _permit: OwnedSemaphorePermit,
}

/// The state of one stream.
pub(super) struct Entry {
    /// Delivers received data. `None` after the client's FIN.
    pub(super) pieces: Option<mpsc::UnboundedSender<Chunk>>,
    /// Cancelled when the stream is reset or the connection ends.
    closed: CancellationToken,
    /// This side has sent FIN.
    finished: bool,
}

/// The open streams of a connection.
pub(super) struct Table {
    entries: Mutex<HashMap<u32, Entry>>,
    /// Frames to send. The queue is bounded, so writers wait for a slow client.
    frames: mpsc::Sender<Frame>,
    /// Streams to reset. The stream limit bounds this queue, because a stream stays in the table until its reset is
    /// sent.
    resets: mpsc::UnboundedSender<(u32, u32)>,
}

impl Table {
    pub(super) fn new(frames: mpsc::Sender<Frame>, resets: mpsc::UnboundedSender<(u32, u32)>) -> Self {
        Self { entries: Mutex::default(), frames, resets }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u32, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }

    /// Registers a stream that the client opened.
    pub(super) fn open(self: &Arc<Self>, id: u32, fin: bool, headers: Headers) -> Stream {
        let (sender, pieces) = mpsc::unbounded_channel();
        let closed = CancellationToken::new();
        let entry = Entry { pieces: (!fin).then_some(sender), closed: closed.clone(), finished: false };
        self.lock().insert(id, entry);
        let held = Arc::new(Held { id, table: self.clone() });
        let reader = StreamReader { pieces, closed: closed.clone(), _held: held.clone() };
        Stream { headers, reader, writer: StreamWriter { held, closed } }
    }

    /// Returns the sender for a stream's received data.
    pub(super) fn sink(&self, id: u32) -> Option<mpsc::UnboundedSender<Chunk>> {
        self.lock().get(&id).and_then(|entry| entry.pieces.clone())
    }

    /// Records the client's FIN.
    pub(super) fn client_finished(&self, id: u32) {
        self.update(id, |entry| entry.pieces = None);
    }

    fn update(&self, id: u32, change: impl FnOnce(&mut Entry)) {
        let mut entries = self.lock();
        if let Some(entry) = entries.get_mut(&id) {
            change(entry);
            if entry.finished && entry.pieces.is_none() {
                entries.remove(&id);
            }
        }
    }

    /// Closes a stream.
    pub(super) fn remove(&self, id: u32) {
        if let Some(entry) = self.lock().remove(&id) {
            entry.closed.cancel();
        }
    }

    /// Closes all streams.
    pub(super) fn clear(&self) {
        for (_, entry) in self.lock().drain() {
            entry.closed.cancel();
        }
    }

    async fn send(&self, frame: Frame, closed: &CancellationToken) -> Result<(), StreamClosed> {
        tokio::select! {
            // Check for closure first, even if the queue has space.
            biased;
            () = closed.cancelled() => Err(StreamClosed),
            sent = self.frames.send(frame) => sent.map_err(|_| StreamClosed),
        }
    }
}

/// Resets the stream when both halves are dropped, unless both sides have sent FIN.
struct Held {
    id: u32,
    table: Arc<Table>,
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.table.lock().contains_key(&self.id) {
            // This fails only if the connection has closed.
            let _ = self.table.resets.send((self.id, status::CANCEL));
        }
    }
}

/// A stream that the client has opened.
pub struct Stream {
    /// The headers of its SYN_STREAM frame.
    pub headers: Headers,
    /// The receiving half.
    pub reader: StreamReader,
    /// The sending half.
    pub writer: StreamWriter,
}

impl Stream {
    /// The stream ID.
    pub fn id(&self) -> u32 {
        self.writer.held.id
    }

    /// Sends SYN_REPLY. A stream that is dropped without being accepted is reset.
    pub async fn accept(&self) -> Result<(), StreamClosed> {
        let reply = Frame::SynReply { stream: self.id(), fin: false, headers: Headers::default() };
        self.writer.held.table.send(reply, &self.writer.closed).await
    }
}

/// The receiving half of a stream.
pub struct StreamReader {
    pieces: mpsc::UnboundedReceiver<Chunk>,
    closed: CancellationToken,
    _held: Arc<Held>,
}

impl StreamReader {
    /// Returns the next chunk, `None` after the client's FIN, or an error if the stream was reset.
    pub async fn next(&mut self) -> Result<Option<Bytes>, StreamClosed> {
        tokio::select! {
            // Deliver buffered data before reporting a reset.
            biased;
            piece = self.pieces.recv() => match piece {
                Some(piece) => Ok(Some(piece.data)),
                None if self.closed.is_cancelled() => Err(StreamClosed),
                None => Ok(None),
            },
            () = self.closed.cancelled() => Err(StreamClosed),
        }
    }
}

/// The sending half of a stream.
pub struct StreamWriter {
    held: Arc<Held>,
    closed: CancellationToken,
}

impl StreamWriter {
    /// Sends data. Waits while the client is not reading.
    pub async fn send(&mut self, mut data: Bytes) -> Result<(), StreamClosed> {
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(PIECE_BYTES));
            self.put(piece, false).await?;
        }
        Ok(())
    }

    /// Sends FIN.
    pub async fn finish(&mut self) -> Result<(), StreamClosed> {
        self.put(Bytes::new(), true).await?;
        self.held.table.update(self.held.id, |entry| entry.finished = true);
        Ok(())
    }

    /// A token that is cancelled when the stream is reset or the connection closes.
    pub fn closed(&self) -> CancellationToken {
        self.closed.clone()
    }

    async fn put(&mut self, data: Bytes, fin: bool) -> Result<(), StreamClosed> {
        self.held.table.send(Frame::Data { stream: self.held.id, fin, data }, &self.closed).await
    }
}
