//! A stream's background task: receives frames, sends keep-alives and detects a dead peer.

use super::incoming::{Incoming, Sequencer};
use super::pacing::{Pacing, RECEIPT_BYTES};
use super::{Received, StreamError};
use crate::Bus;
use crate::bus::transport::Subscription;
use futures::StreamExt;
use kubus_os::retry::Backoff;
use kubus_proto::stream::{Frame, OPEN_TIMEOUT_MS, WINDOW_FRAMES};
use kubus_proto::{codec, typed};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// A stream times out after this many keep-alive intervals without a frame.
const TIMEOUT_INTERVALS: u32 = 3;
/// The first delay before resending credit to a peer that has not responded, in milliseconds. It doubles.
const FIRST_RESEND_MS: u64 = 50;
/// The capacity of the reader's queue: one window plus the `End` frame.
pub(super) const READY_LIMIT: usize = WINDOW_FRAMES as usize + 1;

/// State shared by both halves and the task.
pub(super) struct Shared {
    pub(super) bus: Bus,
    /// The subject that this side publishes on.
    pub(super) subject: String,
    /// The next sequence number. It is incremented after the frame is published, so that a keep-alive never announces a
    /// frame ahead of it.
    pub(super) sequence: AtomicU64,
    /// The credit granted to the peer.
    pub(super) allowed: AtomicU64,
    /// This side has sent `End`.
    pub(super) ended: AtomicBool,
    pub(super) pacing: Mutex<Pacing>,
}

impl Shared {
    pub(super) fn pacing(&self) -> MutexGuard<'_, Pacing> {
        self.pacing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn publish(&self, frame: &Frame) -> Result<(), StreamError> {
        let payload = codec::encode(frame).map_err(crate::BusError::from)?;
        Ok(self.bus.publish(self.subject.clone(), payload.into()).await?)
    }

    pub(super) async fn end(&self, exit_code: Option<i32>, error: &str) -> Result<(), StreamError> {
        let sequence = self.sequence.load(Ordering::Acquire);
        self.publish(&Frame::End { sequence, exit_code, error: error.to_owned() }).await
    }

    pub(super) fn receipt(&self, received: u64) -> Frame {
        Frame::Credit { up_to: self.allowed.load(Ordering::Acquire), received: Some(received) }
    }

    fn keep_alive(&self, received: u64) -> Frame {
        Frame::KeepAlive {
            received: Some(received),
            sequence: self.sequence.load(Ordering::Acquire),
            up_to: self.allowed.load(Ordering::Acquire),
        }
    }
}

/// The sender's state: its credit, whether the peer is ready, and why it was stopped.
#[derive(Clone, Debug, Default)]
pub(super) struct SendState {
    pub(super) up_to: u64,
    pub(super) ready: bool,
    pub(super) stopped: Option<String>,
}

/// How a stream ended.
enum Outcome {
    /// The peer ended it normally.
    Ended,
    /// Both local halves were dropped.
    Left,
    /// An error occurred.
    Failed(StreamError),
}

pub(super) struct Pump {
    pub(super) shared: Arc<Shared>,
    pub(super) frames: Subscription,
    pub(super) ready: mpsc::Sender<Result<Received, StreamError>>,
    pub(super) send_state: watch::Sender<SendState>,
    pub(super) order: Sequencer,
    /// A frame has been received from the peer.
    pub(super) peer_seen: bool,
    pub(super) keepalive: Duration,
}

impl Pump {
    /// Runs until the stream ends or fails, or both halves are dropped.
    pub(super) async fn run(mut self) {
        let outcome = self.receive_frames().await.unwrap_or_else(Outcome::Failed);
        let (reason, notify_peer) = match &outcome {
            Outcome::Ended => ("the stream has ended".to_owned(), false),
            Outcome::Left => ("the peer has gone away".to_owned(), true),
            Outcome::Failed(StreamError::Remote(error)) => (error.clone(), false),
            Outcome::Failed(error) => (error.to_string(), true),
        };
        self.send_state.send_modify(|send_state| send_state.stopped = Some(reason.clone()));
        if notify_peer && !self.shared.ended.swap(true, Ordering::AcqRel) {
            // If the connection itself failed, the peer times out.
            let _ = self.shared.end(None, &reason).await;
        }
        if let Outcome::Failed(error) = outcome {
            // This waits for the reader to drain its queue, unless it was dropped.
            let _ = self.ready.send(Err(error)).await;
        }
    }

    async fn receive_frames(&mut self) -> Result<Outcome, StreamError> {
        let begun = Instant::now();
        let mut last_received = begun;
        let backoff = Backoff::new(Duration::from_millis(FIRST_RESEND_MS), self.keepalive);
        let mut pause = backoff.first;
        let mut unreported_bytes = 0;
        let mut keepalive_at = begun + if self.peer_seen { Duration::ZERO } else { pause };
        loop {
            let timeout = if self.peer_seen {
                self.keepalive * TIMEOUT_INTERVALS
            } else {
                Duration::from_millis(OPEN_TIMEOUT_MS)
            };
            tokio::select! {
                biased;
                message = self.frames.next() => {
                    let Some(message) = message else { return Err(StreamError::Silent) };
                    (self.peer_seen, last_received) = (true, Instant::now());
                    let frame = typed::decode::<Frame>(&message.payload).map_err(crate::BusError::from)?;
                    match &frame {
                        Frame::Data { data, .. } => unreported_bytes += data.len(),
                        Frame::Credit { .. } | Frame::KeepAlive { .. } => {
                            self.shared.pacing().record_receipt(&frame);
                        }
                        _ => {}
                    }
                    if self.take(frame)? {
                        return Ok(Outcome::Ended);
                    }
                    if unreported_bytes >= RECEIPT_BYTES {
                        unreported_bytes = 0;
                        self.shared.publish(&self.shared.receipt(self.order.expected())).await?;
                    }
                }
                () = tokio::time::sleep_until(keepalive_at) => {
                    self.shared.publish(&self.shared.keep_alive(self.order.expected())).await?;
                    pause = if self.peer_seen { self.keepalive } else { backoff.after(pause) };
                    keepalive_at = Instant::now() + pause;
                }
                () = tokio::time::sleep_until(last_received + timeout) => return Err(StreamError::Silent),
                () = gone(&self.ready, &self.send_state) => return Ok(Outcome::Left),
            }
        }
    }

    /// Processes one frame and returns whether it was the last.
    fn take(&mut self, frame: Frame) -> Result<bool, StreamError> {
        match self.order.take(frame)? {
            Incoming::Nothing => Ok(false),
            Incoming::Ready => {
                self.send_state.send_modify(|send_state| send_state.ready = true);
                Ok(false)
            }
            Incoming::Credit(up_to) => {
                // This also wakes a sender that waits for a receipt.
                self.send_state.send_modify(|send_state| send_state.up_to = send_state.up_to.max(up_to));
                Ok(false)
            }
            Incoming::Item(item) => {
                let last = matches!(item, Received::End { .. });
                match self.ready.try_send(Ok(item)) {
                    // The sending half may still be in use after the reader is dropped.
                    Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(last),
                    Err(mpsc::error::TrySendError::Full(_)) => {
                        Err(StreamError::Remote("the peer sent more frames than its credit allows".to_owned()))
                    }
                }
            }
        }
    }
}

/// Completes when both halves are dropped.
async fn gone<T, U>(ready: &mpsc::Sender<T>, send_state: &watch::Sender<U>) {
    ready.closed().await;
    send_state.closed().await;
}
