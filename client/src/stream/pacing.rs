//! Adapts the frame size to the link. A window of full frames takes 17 s at 1 Mbit/s, and heartbeats would wait behind it.

use kubus_proto::stream::{FRAME_BYTES, WINDOW_FRAMES};
use std::time::Duration;
use tokio::time::Instant;

/// The first and smallest frame size.
const SMALLEST_BYTES: usize = FRAME_BYTES / 8;
/// Frames are full size while a window takes less than this.
const FAST_WINDOW: Duration = Duration::from_millis(500);

pub(super) struct Pacing {
    frame_bytes: usize,
    sent: u32,
    since: Instant,
}

impl Pacing {
    pub fn new() -> Self {
        Self { frame_bytes: SMALLEST_BYTES, sent: 0, since: Instant::now() }
    }

    /// The size of the next frame, when `pending` bytes are waiting.
    pub fn next(&mut self, pending: usize) -> usize {
        // Short frames say nothing about the link, and the first window is sent without waiting for it.
        self.sent += u32::from(pending >= SMALLEST_BYTES);
        if self.sent == 2 * WINDOW_FRAMES {
            let frame_bytes = if self.since.elapsed() < 2 * FAST_WINDOW { FRAME_BYTES } else { SMALLEST_BYTES };
            *self = Self { frame_bytes, ..Self::new() };
        }
        pending.min(self.frame_bytes)
    }
}
