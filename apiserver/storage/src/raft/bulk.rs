//! Sends large entries and snapshot steps in acknowledged pieces, so that heartbeats pass between them and a slow link
//! causes no timeout. The member collects the pieces, and handles the message on a last, small request.

use super::Transport;
use super::hedge::Hedge;
use super::network::{CallError, Peers, response_of};
use super::quorum_first::{self, Progress};
use super::wire::{self, Frame, HEADER_BYTES, Message, rpc};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_client::pieces::{self, Piece, Store, Window};
use kubus_proto::request::CHUNK_BYTES;
use kubus_proto::rng;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// A message up to this size is sent at once and may be repeated, in bytes.
const SMALL_BYTES: usize = 16 << 10;
/// A larger frame goes in pieces however large the window is, in bytes.
const WHOLE_LIMIT_BYTES: usize = HEADER_BYTES + CHUNK_BYTES;
/// The size of the frames into which release 0.5.0 splits a message of over 8 MiB, without their headers.
const SPLIT_BYTES: usize = 512 << 10;
/// The copies of a piece. A window takes at most a second, so a piece without a response by then is probably lost.
const PIECE: Hedge = Hedge { interval: Duration::from_millis(1_500), copies: 3 };
/// A message whose pieces take longer than this shows a slow link.
const SLOW_TRANSFER: Duration = Duration::from_millis(500);
/// How long a link then counts as slow.
const SLOW_PERIOD: Duration = Duration::from_secs(10);
/// How often a transfer that waits for others checks on them.
const WAIT_INTERVAL: Duration = Duration::from_millis(25);
/// How many messages a member keeps, complete or not. A leader sends one at a time, so older ones are abandoned.
const KEPT_MESSAGES: usize = 3;
/// Maximum size of those messages, in bytes. New ones are far smaller, but release 0.5.0 logs and sends an entry of up to
/// this size, and a member that refused one could never pass it.
const KEPT_BYTES: usize = 2 << 30;
/// Members trust each other, so their messages share one limit.
const OWNER: &str = "";

/// What the sender has learned from its transfers.
#[derive(Default)]
pub(super) struct Transfers(Mutex<Measurements>);

#[derive(Default)]
struct Measurements {
    windows: BTreeMap<u64, Window>,
    appends: BTreeMap<u64, Progress>,
    /// When a transfer was last seen to be slow.
    slow: Option<Instant>,
}

impl Transfers {
    /// Returns after `timeout` in which no piece of an append has been acknowledged.
    pub async fn stalled(&self, timeout: Duration) {
        let mut since = Some(Instant::now());
        while let Some(last) = since {
            tokio::time::sleep_until(last + timeout).await;
            since = self.lock().appends.values().map(|append| append.acknowledged).max().filter(|at| *at > last);
        }
    }

    /// Whether a transfer has recently taken long.
    pub fn is_slow(&self) -> bool {
        self.lock().slow.is_some_and(|at| at.elapsed() < SLOW_PERIOD)
    }

    fn record_piece(&self, target: u64, rpc: &str, started: Instant, remaining_bytes: usize) {
        let mut measurements = self.lock();
        if rpc == rpc::APPEND {
            measurements.appends.insert(target, Progress { started, acknowledged: Instant::now(), remaining_bytes });
        }
        if started.elapsed() > SLOW_TRANSFER {
            measurements.slow = Some(Instant::now());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Measurements> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends a message of any size and returns the response. `hedge` applies from when the member has all of it.
pub(super) async fn send(
    peers: &Peers,
    target: u64,
    rpc: &str,
    frame: Bytes,
    hedge: Hedge,
) -> Result<Bytes, CallError> {
    let bytes = frame.len();
    if bytes <= SMALL_BYTES {
        return hedge.run(|timeout| peers.router.ask(target, rpc, frame.clone(), timeout)).await;
    }
    let timeout = hedge.interval * hedge.copies;
    // After a failure the window is not put back, so the next transfer starts with a small one.
    let mut window = peers.transfers.lock().windows.remove(&target).unwrap_or_default();
    let response = if bytes <= window.limit().min(WHOLE_LIMIT_BYTES) {
        // The batches of a busy leader on a fast link take no extra round trip.
        let started = Instant::now();
        let response = peers.router.ask(target, rpc, frame, timeout).await?;
        window.record(bytes, started.elapsed());
        response
    } else {
        // One lost response must not cost another transfer. Appends and snapshot steps are idempotent.
        let hedge = Hedge { copies: hedge.copies.max(2), ..hedge };
        let run = send_pieces(peers, target, rpc, &frame.slice(HEADER_BYTES..), &mut window).await?;
        hedge.run(|timeout| peers.router.ask(target, rpc::ASSEMBLED, run.clone(), timeout)).await?
    };
    peers.transfers.lock().windows.insert(target, window);
    Ok(response)
}

/// Returns the request of [`rpc::ASSEMBLED`].
async fn send_pieces(
    peers: &Peers,
    target: u64,
    rpc: &str,
    message: &Bytes,
    window: &mut Window,
) -> Result<Bytes, CallError> {
    let refused = move |error: wire::WireError| CallError::Refused(target, error.to_string());
    let id: u64 = rng::random();
    let started = Instant::now();
    let voters = peers.other_voters();
    // Once set, it holds back the later pieces too, which would otherwise be sent twice.
    let is_paused = AtomicBool::new(false);
    // The error `None` pauses the transfer.
    let put = |range: std::ops::Range<usize>| {
        let waits = is_paused.load(Ordering::Relaxed)
            || quorum_first::should_wait(&peers.transfers.lock().appends, target, &voters, Instant::now());
        is_paused.store(waits, Ordering::Relaxed);
        async move {
            if waits {
                return Err(None::<CallError>);
            }
            let remaining_bytes = message.len() - range.end;
            let frame = wire::frame(&Piece::new(id, message, range)).map_err(refused)?;
            let response = PIECE.run(|timeout| peers.router.ask(target, rpc::PIECE, frame.clone(), timeout)).await?;
            response_of::<()>(target, &response)?;
            peers.transfers.record_piece(target, rpc, started, remaining_bytes);
            Ok(())
        }
        .boxed()
    };
    let mut remaining = 0..message.len();
    let mut failed_at = 0;
    while let Err(stopped) = pieces::paced(window, &mut remaining, put).await {
        match stopped {
            Some(CallError::Timeout(_) | CallError::Bus(..)) if remaining.start > failed_at => {
                failed_at = remaining.start;
                *window = Window::default();
            }
            Some(error) => return Err(error),
            None => tokio::time::sleep(WAIT_INTERVAL).await,
        }
        is_paused.store(false, Ordering::Relaxed);
    }
    wire::frame(&(rpc, id)).map_err(refused)
}

/// The messages that this member receives in pieces.
pub(super) struct Collector {
    store: Store,
    /// Their ids, oldest first. A complete one stays for a repeated [`rpc::ASSEMBLED`].
    kept: Mutex<VecDeque<u64>>,
}

impl Collector {
    pub fn new() -> Self {
        Self { store: Store::with_limit(KEPT_BYTES), kept: Mutex::default() }
    }

    /// The message of a frame; `None` if more frames follow.
    pub fn receive(&self, frame: Bytes) -> Result<Option<Message>, String> {
        let Frame { transfer: id, index, count, data } = Frame::parse(frame).map_err(|error| error.to_string())?;
        if count == 1 {
            return Ok(Some(Message(data)));
        }
        // The frames do not have the message's length, so the last is padded. The decoder stops before the padding.
        let is_last = index + 1 == count;
        let mut data = Vec::from(data);
        if is_last {
            data.resize(SPLIT_BYTES, 0);
        }
        let total = count.saturating_mul(SPLIT_BYTES);
        self.keep(&Piece { id, total, offset: index.saturating_mul(SPLIT_BYTES), data: data.into() })?;
        if is_last { self.complete(id).map(Some) } else { Ok(None) }
    }

    /// Handles [`rpc::PIECE`].
    pub fn put(&self, request: Message) -> Result<(), String> {
        let piece: Piece = request.decode().map_err(|error| error.to_string())?;
        self.keep(&piece)
    }

    fn keep(&self, piece: &Piece) -> Result<(), String> {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if !kept.contains(&piece.id) {
            kept.push_back(piece.id);
            let excess = kept.len().saturating_sub(KEPT_MESSAGES);
            kept.drain(..excess).for_each(|id| self.store.remove(OWNER, id));
        }
        self.store.put(OWNER, piece).ok_or_else(|| "it has no room for another large message".to_owned())
    }

    /// The RPC and the message that a request of [`rpc::ASSEMBLED`] names.
    pub fn assembled(&self, request: Message) -> Result<(String, Message), String> {
        let (rpc, id): (String, u64) = request.decode().map_err(|error| error.to_string())?;
        Ok((rpc, self.complete(id)?))
    }

    fn complete(&self, id: u64) -> Result<Message, String> {
        self.store.complete(OWNER, id).map(Message).ok_or_else(|| "it lacks pieces of the message".to_owned())
    }
}

/// The publisher's transport. While a link between members is slow it takes no large event, which would block the NATS
/// route. Watchers then fetch the change, in pieces.
pub(super) struct EventCarrier {
    pub transport: Arc<dyn Transport>,
    pub transfers: Arc<Transfers>,
}

impl Transport for EventCarrier {
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        self.transport.ask(target, rpc, frame, timeout)
    }

    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        if message.len() > pieces::WHOLE_BYTES && subject != kubus_proto::subject::BOOKMARKS && self.transfers.is_slow()
        {
            return std::future::ready(Err("it is too large for a slow link".to_owned())).boxed();
        }
        self.transport.publish(subject, message)
    }

    fn max_payload(&self) -> usize {
        self.transport.max_payload()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The frames in which release 0.5.0 sends `message`.
    fn released_frames(transfer: u64, message: &str) -> Vec<Bytes> {
        let encoded = rmp_serde::to_vec(message).expect("encodes");
        let count = encoded.len().div_ceil(SPLIT_BYTES) as u32;
        let frame = |(data, index): (&[u8], u32)| {
            Bytes::from(
                [&transfer.to_be_bytes()[..], &index.to_be_bytes()[..], &count.to_be_bytes()[..], data].concat(),
            )
        };
        encoded.chunks(SPLIT_BYTES).zip(0_u32..).map(frame).collect()
    }

    #[tokio::test]
    async fn frames_of_the_previous_release_join_into_their_message() {
        let collector = Collector::new();
        // With its marker and length, the third fills its frames. The last is more than a client may upload.
        for (transfer, size) in (0_u64..).zip([0, SPLIT_BYTES, 2 * SPLIT_BYTES - 5, 33 << 20]) {
            let message = "x".repeat(size);
            let mut frames = released_frames(transfer, &message);
            let last = frames.pop().expect("a frame");
            for frame in frames {
                assert!(collector.receive(frame).expect("is stored").is_none());
            }
            let whole = collector.receive(last).expect("is stored").expect("a message");
            assert!(whole.decode::<String>().expect("decodes") == message, "{size}");
        }
    }

    #[tokio::test]
    async fn message_that_lacks_a_frame_is_refused() {
        let collector = Collector::new();
        let frames = released_frames(7, &"x".repeat(2 * SPLIT_BYTES));
        assert!(collector.receive(frames[0].clone()).expect("is stored").is_none());
        assert!(collector.receive(frames[2].clone()).is_err());
    }
}
