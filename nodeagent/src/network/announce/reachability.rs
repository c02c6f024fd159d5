//! Decides when a standby checks that the holder serves an address, and when the holder gives it up. Heartbeats cannot
//! show that, since they bypass firewalls. Pure.
//!
//! A node broadcasts each successful check, which postpones those of the others. So one node checks while all is well,
//! and the address moves only if none reaches it.

use kubus_os::arp::Mac;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between successful checks of an address.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How much longer the other nodes wait.
const DEFERRAL: Duration = Duration::from_millis(300);
/// Checks without a response, one in each tick, after which a node complains. Each may go to another endpoint.
const MISSES_LIMIT: u32 = 12;
/// How often it complains, in case a frame is lost.
const COMPLAINTS: u32 = 3;
/// The time between further checks doubles up to this.
const BACKOFF_LIMIT: Duration = Duration::from_secs(60);
/// If the next holders cannot be reached either, the endpoints are at fault.
const MOVES_LIMIT: u8 = 2;

#[derive(Clone, Copy, Debug)]
pub struct Reachability {
    holder: Option<Mac>,
    misses: u32,
    due: Instant,
    /// Zero until the address has been reached. A NetworkPolicy may never allow that.
    moves_left: u8,
    /// When the address was last reached, or got its holder.
    confirmed: Instant,
}

/// A check to send.
pub struct Check {
    pub holder: Mac,
    pub with_complaint: bool,
}

impl Reachability {
    pub fn new(now: Instant) -> Self {
        Self { holder: None, misses: 0, due: now, moves_left: 0, confirmed: now }
    }

    pub fn set_holder(&mut self, holder: Mac, now: Instant) {
        if self.holder != Some(holder) {
            // Nodes that claim the address at the same time count as one move.
            let moves_left = self.moves_left.saturating_sub(u8::from(now >= self.confirmed + CHECK_INTERVAL));
            *self = Self { holder: Some(holder), moves_left, ..Self::new(now) };
        }
    }

    /// Records this node's successful check.
    pub fn reached(&mut self, interval: Duration, now: Instant) {
        *self = Self { holder: self.holder, misses: 0, due: now + interval, moves_left: MOVES_LIMIT, confirmed: now };
    }

    /// Records another node's. Of nodes that check at the same time, only the one that does not yield goes on.
    pub fn reached_by_peer(&mut self, interval: Duration, yields: bool, now: Instant) {
        self.reached(if yields { interval + DEFERRAL } else { interval }, now);
    }

    /// Returns the check that is due, and counts it as missed until its response arrives.
    pub fn next_check(&mut self, local: Mac, now: Instant) -> Option<Check> {
        let holder = self.holder.filter(|holder| *holder != local && self.due <= now)?;
        self.misses = self.misses.saturating_add(1);
        // After a pause, the earlier misses say nothing about the holder.
        let backs_off = self.misses > MISSES_LIMIT + COMPLAINTS || self.moves_left == 0;
        if backs_off {
            self.due = now + (now - self.confirmed).clamp(CHECK_INTERVAL, BACKOFF_LIMIT);
        }
        Some(Check { holder, with_complaint: self.misses > MISSES_LIMIT && !backs_off })
    }

    /// Whether no other node contradicts a complaint.
    pub fn accepts_complaint(&self, now: Instant) -> bool {
        now >= self.confirmed + CHECK_INTERVAL
    }
}
