//! The server side of a WebSocket: message queues, pings and graceful close.

use super::draining::Draining;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, Stream, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Bytes, Message};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

/// Maximum size of a client message.
const MESSAGE_LIMIT_BYTES: usize = 4 * 1024 * 1024;
/// Maximum messages queued for writing.
const MESSAGES_LIMIT: usize = 8;
/// Interval between pings.
const PING_INTERVAL_MS: u64 = 5_000;
/// Pings that are skipped in a row while input arrives or is blocked. A ping that reaches a closed socket, or is unread
/// when it closes, resets it, and the client's kernel discards the input that it still holds. kubectl times out after
/// 60 s of silence.
const SKIPPED_PINGS_LIMIT: u32 = 5;
/// A client that sends nothing for this long is disconnected. The timeout is long because Python clients reply to pings
/// only while they read, and may leave a shell idle. TCP detects a vanished host earlier, from unacknowledged pings.
const READ_TIMEOUT_MS: u64 = 15 * 60 * 1_000;
/// How long a graceful close may take.
const CLOSE_TIMEOUT_MS: u64 = 5_000;

/// A WebSocket over an upgraded HTTP connection.
pub type Socket = WebSocketStream<Io>;

type Io = Either<TokioIo<Upgraded>, Draining<TokioIo<Upgraded>>>;

/// Wraps an upgraded connection as a server-side WebSocket.
pub async fn socket(upgraded: Upgraded) -> Socket {
    over(Either::Left(TokioIo::new(upgraded))).await
}

/// The same over a [`Draining`] connection, with its token.
pub async fn draining_socket(upgraded: Upgraded) -> (Socket, CancellationToken) {
    let (io, disconnected) = Draining::new(TokioIo::new(upgraded));
    (over(Either::Right(io)).await, disconnected)
}

async fn over(io: Io) -> Socket {
    let config = WebSocketConfig::default()
        .max_message_size(Some(MESSAGE_LIMIT_BYTES))
        .max_frame_size(Some(MESSAGE_LIMIT_BYTES));
    WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await
}

/// The queue of outgoing messages. Sending waits while the client is not reading.
pub type Messages = mpsc::Sender<Message>;

/// Runs `work` with the socket's incoming messages and outgoing queue, then flushes the queue and closes the socket.
pub async fn serve<F, Work>(socket: Socket, work: F)
where
    F: FnOnce(Incoming, Messages) -> Work,
    Work: Future<Output = Incoming>,
{
    let (sink, stream) = socket.split();
    let (messages, queue) = mpsc::channel(MESSAGES_LIMIT);
    let activity = Arc::new(Activity::default());
    let mut writing = std::pin::pin!(write(sink, queue, activity.clone()));
    let mut incoming = tokio::select! {
        // The client disconnected.
        () = &mut writing => return,
        incoming = work(Incoming { stream, activity }, messages) => incoming,
    };
    let ending = async {
        writing.await;
        // Drain the input. Closing a socket with unread data sends a reset, which can discard our last messages.
        while incoming.next().await.is_some() {}
    };
    let _ = tokio::time::timeout(Duration::from_millis(CLOSE_TIMEOUT_MS), ending).await;
}

/// Sends `outgoing` until it ends or fails, or the client disconnects. Incoming messages are discarded.
pub async fn send_all<E>(
    outgoing: impl Stream<Item = Result<Message, E>> + Send,
    mut incoming: Incoming,
    messages: Messages,
) -> Incoming {
    let sending = async {
        let mut outgoing = std::pin::pin!(outgoing);
        while let Some(Ok(message)) = outgoing.next().await {
            if messages.send(message).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = sending => {}
        () = async { while incoming.next().await.is_some() {} } => {}
    }
    drop(messages);
    incoming
}

/// The messages from the client.
pub struct Incoming {
    stream: SplitStream<Socket>,
    activity: Arc<Activity>,
}

/// What the writer knows about the input.
#[derive(Default)]
struct Activity {
    /// A reader waits for the next message, so input is not blocked.
    is_reading: AtomicBool,
    /// Data has arrived since the last ping was due.
    has_data: AtomicBool,
}

impl Incoming {
    /// Returns the next message, or `None` after a disconnect or read timeout.
    pub async fn next(&mut self) -> Option<Message> {
        self.activity.is_reading.store(true, Ordering::Relaxed);
        let next = tokio::time::timeout(Duration::from_millis(READ_TIMEOUT_MS), self.stream.next()).await;
        self.activity.is_reading.store(false, Ordering::Relaxed);
        match next {
            Ok(Some(Ok(Message::Close(_)))) | Ok(Some(Err(_)) | None) | Err(_) => None,
            Ok(Some(Ok(message))) => {
                self.activity.has_data.fetch_or(message.is_binary() || message.is_text(), Ordering::Relaxed);
                Some(message)
            }
        }
    }

    /// Borrows the messages as a stream.
    pub fn messages(&mut self) -> impl Stream<Item = Message> + Send {
        futures::stream::unfold(
            self,
            |incoming| async move { incoming.next().await.map(|message| (message, incoming)) },
        )
    }
}

/// Writes queued messages and pings until all senders are dropped or the client disconnects.
async fn write(mut sink: SplitSink<Socket, Message>, mut queue: mpsc::Receiver<Message>, activity: Arc<Activity>) {
    let mut pings = tokio::time::interval(Duration::from_millis(PING_INTERVAL_MS));
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pings.tick().await;
    let mut skipped = 0;
    loop {
        let sent = tokio::select! {
            message = queue.recv() => match message {
                Some(message) => sink.send(message).await,
                None => break,
            },
            _ = pings.tick() => {
                let has_data = activity.has_data.swap(false, Ordering::Relaxed);
                if (has_data || !activity.is_reading.load(Ordering::Relaxed)) && skipped < SKIPPED_PINGS_LIMIT {
                    skipped += 1;
                    continue;
                }
                skipped = 0;
                // While a container does not read stdin, the client's pings are not read either. An unsolicited pong
                // keeps the client from timing out.
                let both = [Message::Ping(Bytes::new()), Message::Pong(Bytes::new())];
                sink.send_all(&mut futures::stream::iter(both.map(Ok))).await
            }
        };
        if sent.is_err() {
            return;
        }
    }
    let close = CloseFrame { code: CloseCode::Normal, reason: "".into() };
    // The client may have disconnected.
    let _ = sink.send(Message::Close(Some(close))).await;
}
