//! Tracks whether the connection is up and how often it may have lost messages.

use super::replies::Replies;
use crate::metrics;
use async_nats::Event;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::watch;

/// Messages dropped within this many milliseconds count as one loss.
const BURST_MS: u64 = 250;

/// State of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    /// Whether the connection is up.
    pub(crate) connected: bool,
    /// Increases with each reconnect and each burst of messages dropped for a slow consumer.
    pub(crate) losses: u64,
}

/// Handles the events of one NATS connection.
pub(super) struct LinkEvents {
    link: watch::Sender<Link>,
    replies: Arc<Replies>,
    /// Tells reconnects from the first connection, before which nothing was lost.
    connected_before: AtomicBool,
    /// Whether a certificate's validity has been reported since the last connection. Reconnects are frequent.
    reported_validity: AtomicBool,
    begun: Instant,
    lost_at_ms: AtomicU64,
}

impl LinkEvents {
    pub(super) fn new(link: watch::Sender<Link>, replies: Arc<Replies>) -> Self {
        Self {
            link,
            replies,
            connected_before: AtomicBool::new(false),
            reported_validity: AtomicBool::new(false),
            begun: Instant::now(),
            lost_at_ms: AtomicU64::new(0),
        }
    }

    /// Updates the state for one event.
    pub(super) fn handle(&self, event: &Event) {
        match event {
            Event::Connected => {
                self.reported_validity.store(false, Ordering::Relaxed);
                let again = self.connected_before.swap(true, Ordering::Relaxed);
                if again {
                    metrics::BUS.losses.inc();
                }
                self.link.send_modify(|link| {
                    link.connected = true;
                    link.losses += u64::from(again);
                });
                if again {
                    // Replies to requests on the old connection will not arrive.
                    self.replies.interrupt();
                }
            }
            Event::Disconnected | Event::Closed => self.link.send_modify(|link| link.connected = false),
            Event::SlowConsumer(_) => self.record_drop(),
            Event::ServerError(error) => tracing::warn!(%error, "the NATS server reported an error"),
            Event::ClientError(error) if self.connected_before.load(Ordering::Relaxed) => {
                if let Some(advice) = crate::certificate::clock_advice(&error.to_string())
                    && !self.reported_validity.swap(true, Ordering::Relaxed)
                {
                    tracing::warn!(%error, "cannot reconnect to NATS: {advice}");
                }
            }
            _ => {}
        }
    }

    /// Records a dropped message. NATS reports each drop and every recorded loss makes watches send a replay request,
    /// so a burst counts once. The next change or bookmark reveals later drops of the burst.
    fn record_drop(&self) {
        let now_ms = self.begun.elapsed().as_millis() as u64;
        let due = |last: u64| (last == 0 || now_ms >= last + BURST_MS).then_some(now_ms.max(1));
        if self.lost_at_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, due).is_ok() {
            metrics::BUS.losses.inc();
            self.link.send_modify(|link| link.losses += 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_are_counted_by_bursts_and_reconnects() {
        let (link, seen) = watch::channel(Link { connected: true, losses: 0 });
        let events = LinkEvents::new(link, Replies::new("i".to_owned()));
        for (event, connected, losses) in [
            (Event::Connected, true, 0),
            (Event::SlowConsumer(1), true, 1),
            (Event::SlowConsumer(2), true, 1),
            (Event::Disconnected, false, 1),
            (Event::Connected, true, 2),
            (Event::LameDuckMode, true, 2),
        ] {
            events.handle(&event);
            assert_eq!(*seen.borrow(), Link { connected, losses }, "{event:?}");
        }
    }
}
