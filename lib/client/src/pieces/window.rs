//! How many bytes one transfer may have in flight: what its path delivers in little more than a round trip. Transfers
//! that share a link see each other's delay, so they need no common state.

use kubus_os::starvation::stretch;
use std::time::Duration;
use tokio::time::Instant;

/// The default for the first and smallest window, in bytes: an eighth of a second at 1 Mbit/s.
const SMALLEST_BYTES: usize = 16 << 10;
/// The largest window, in bytes.
const LARGEST_BYTES: usize = 2 << 20;
/// The largest piece, in bytes.
const PIECE_BYTES: usize = 256 << 10;
/// How long a piece should wait in queues, besides half a round trip.
const QUEUE_TARGET: Duration = Duration::from_millis(100);
/// What a round trip takes beyond this counts as time in the queues of other transfers.
const ROUND_TRIP_LIMIT: Duration = Duration::from_millis(600);
/// Limits growth per round trip, since a shaped link lets a first burst pass at any speed.
const GROWTH: f64 = 4.0;
/// The window starts again after this long without an acknowledgement, since the path may have changed.
const IDLE: Duration = Duration::from_secs(2);
/// It also starts again this often, which empties the queues and shows the round trip.
const LIFETIME: Duration = Duration::from_secs(20);

/// The window of one transfer, or of consecutive transfers on one path.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    smallest: usize,
    bytes: usize,
    round_trip: Duration,
    started: Instant,
    acknowledged: Instant,
}

impl Default for Window {
    fn default() -> Self {
        Self::at_least(SMALLEST_BYTES)
    }
}

impl Window {
    /// A window that starts with `smallest` bytes, and has half of that only while its queue drains.
    pub fn at_least(smallest: usize) -> Self {
        let now = Instant::now();
        Self { smallest, bytes: smallest, round_trip: stretch(ROUND_TRIP_LIMIT), started: now, acknowledged: now }
    }

    /// Another piece may be sent while fewer bytes than this are in flight.
    pub fn limit(&self) -> usize {
        if self.is_stale() { self.smallest } else { self.bytes }
    }

    /// The size of the next piece, in bytes.
    pub fn piece(&self) -> usize {
        (self.limit() / 4).max(self.smallest / 2).min(PIECE_BYTES)
    }

    /// Records that the acknowledgement of a piece `took` so long. `in_flight` counts it and the bytes ahead of it.
    pub fn record(&mut self, in_flight: usize, took: Duration) {
        if self.is_stale() {
            // Behind another piece, the round trip would look longer after each restart, and the queue would grow.
            let is_busy = self.acknowledged.elapsed() <= stretch(IDLE) && in_flight > self.smallest / 2;
            *self = Self::at_least(self.smallest);
            if is_busy {
                self.bytes = self.smallest / 2;
            }
        }
        self.acknowledged = Instant::now();
        let is_draining = self.bytes < self.smallest && took > self.started.elapsed();
        if is_draining {
            return;
        }
        self.round_trip = self.round_trip.min(took);
        let target = QUEUE_TARGET + self.round_trip * 3 / 2;
        let fitting = (in_flight as f64 * target.div_duration_f64(took).min(GROWTH)) as usize;
        let bytes = if took <= target {
            // Pieces from before a restart must not reopen the window.
            if in_flight > 2 * self.bytes { self.bytes } else { fitting.max(self.bytes) }
        } else {
            fitting.clamp(self.bytes / 2, self.bytes)
        };
        self.bytes = bytes.clamp(self.smallest, LARGEST_BYTES);
    }

    fn is_stale(&self) -> bool {
        self.acknowledged.elapsed() > stretch(IDLE) || self.started.elapsed() > LIFETIME
    }
}
