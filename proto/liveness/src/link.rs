//! What the heartbeats of one member to another have shown.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A round trip that exceeds the one before by this much has stalled. TCP waits 200 ms before it retransmits. A link that
/// is long or full delays all heartbeats alike, and so stalls only once.
const STALL: Duration = Duration::from_millis(150);

/// The result of the last heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    /// The peer responded.
    Responds,
    /// NATS has no way to the peer: it has stopped, or a route is gone.
    Absent,
    /// The heartbeat timed out.
    Silent,
}

/// One member's view of its link to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub reach: Reach,
    /// Of the last response.
    pub round_trip_ms: u32,
    /// How many of the last 32 heartbeats have stalled.
    pub stalls: u32,
}

impl Link {
    pub fn is_up(&self) -> bool {
        self.reach == Reach::Responds
    }
}

/// The recent heartbeats of one link.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkHistory {
    round_trip: Option<Duration>,
    /// One bit for each heartbeat, the newest lowest.
    stalled: u32,
}

impl LinkHistory {
    /// Adds a heartbeat that has ended after `elapsed`.
    pub fn record(&mut self, reach: Reach, elapsed: Duration) -> Link {
        let has_stalled = self.round_trip.is_some_and(|before| elapsed > before + STALL);
        // An outage is no loss, so a link that returns starts with a clean record.
        self.stalled = self.stalled << 1 | u32::from(has_stalled && reach == Reach::Responds);
        if reach == Reach::Responds {
            self.round_trip = Some(elapsed);
        }
        let round_trip_ms = self.round_trip.unwrap_or_default().as_millis().try_into().unwrap_or(u32::MAX);
        Link { reach, round_trip_ms, stalls: self.stalled.count_ones() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loss_stalls_a_link_repeatedly() {
        for (case, round_trips_ms, expected) in [
            ("a distant peer", &[300, 310, 290, 300][..], 0),
            ("a link that fills up", &[1, 200, 250, 220, 240], 1),
            ("a pause", &[1, 1_400, 1, 1], 1),
            ("loss", &[1, 210, 1, 1, 620, 1, 205], 3),
            ("loss that has ended", &[&[1, 210, 1, 620][..], &[1; 32]].concat(), 0),
        ] {
            let mut history = LinkHistory::default();
            let links = round_trips_ms.iter().map(|ms| history.record(Reach::Responds, Duration::from_millis(*ms)));
            assert_eq!(links.collect::<Vec<_>>().pop().map(|link| link.stalls), Some(expected), "{case}");
        }
    }
}
