//! Distinguishes a silent connection from one whose probes wait behind other data, by its byte counters. No I/O.

use std::time::Duration;

/// More than bookmarks amount to in a few seconds, and less than a TLS record.
const BULK_BYTES: u64 = 12 << 10;
/// The longest gap between the TLS records of a download.
const DOWNLOAD_GAP: Duration = Duration::from_millis(1_500);
/// The kernel's buffer hides the progress of an upload, so it gets the time that it takes at this rate.
const UPLOAD_BYTES_PER_SECOND: f64 = 64_000.0;
const UPLOAD_LIMIT: Duration = Duration::from_secs(30);

/// The bytes of a connection since it was created.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Read from the socket, including incomplete messages.
    pub received: u64,
    /// Published, but not necessarily sent yet.
    pub sent: u64,
}

#[derive(Default)]
pub(super) struct Flow {
    seen: Traffic,
    received_at: Duration,
    /// When the first ping after the last received byte was sent.
    silent_since: Option<Duration>,
    awaits_pong: bool,
    /// Received bytes that have not yet extended `download_until`.
    uncounted: u64,
    download_until: Duration,
    upload_until: Duration,
}

impl Flow {
    /// Returns whether bytes have arrived since the last call.
    pub(super) fn observe(&mut self, traffic: Traffic, now: Duration) -> bool {
        let received = traffic.received.saturating_sub(self.seen.received);
        let sent = traffic.sent.saturating_sub(self.seen.sent);
        self.seen = traffic;
        let upload = Duration::from_secs_f64(sent as f64 / UPLOAD_BYTES_PER_SECOND);
        self.upload_until = (self.upload_until.max(now) + upload).min(now + UPLOAD_LIMIT);
        self.uncounted += received;
        if self.uncounted >= BULK_BYTES {
            self.uncounted = 0;
            self.download_until = now + DOWNLOAD_GAP;
        }
        if received > 0 {
            self.received_at = now;
            self.silent_since = None;
        }
        received > 0
    }

    /// Forgets earlier downloads: only what arrives after a probe can delay its response.
    pub(super) fn begin_check(&mut self) {
        self.uncounted = 0;
        self.download_until = Duration::ZERO;
    }

    pub(super) fn pinged(&mut self, now: Duration) {
        self.awaits_pong = true;
        self.silent_since.get_or_insert(now);
    }

    /// Records that nothing is queued any more, because of a response or a reconnect.
    pub(super) fn drained(&mut self) {
        self.awaits_pong = false;
        self.silent_since = None;
    }

    /// How long the server has sent nothing although it was pinged.
    pub(super) fn silence(&self, now: Duration) -> Duration {
        self.silent_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    pub(super) fn is_uploading(&self, now: Duration) -> bool {
        self.upload_until > now + Duration::from_secs_f64(BULK_BYTES as f64 / UPLOAD_BYTES_PER_SECOND)
    }

    /// Whether a transfer explains the missing pong. During an upload, something must still arrive within each `gap`.
    pub(super) fn is_backlogged(&self, now: Duration, gap: Duration) -> bool {
        self.awaits_pong && (now < self.download_until || (self.is_uploading(now) && now < self.received_at + gap))
    }
}
