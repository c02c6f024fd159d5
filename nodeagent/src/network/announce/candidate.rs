//! One node's state for one load balancer address: it probes, stands by or holds. Pure.
//! <https://www.rfc-editor.org/rfc/rfc5227>

use super::election::{HEARTBEAT_INTERVAL, Rank, Standing, TIMEOUT};
use super::reachability::Reachability;
use kubus_os::arp::Mac;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long the address waits for an agent that restarts. Its rules keep serving meanwhile.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// Candidates wait up to this much longer, each for its own time, so that usually only one claims the address.
const SKEW_LIMIT_MS: u32 = 400;
/// Long enough for a holder's heartbeat, which makes probes needless. With the skew, it is within the RFC's second.
const PROBE_WAIT: Duration = Duration::from_millis(600);
// These have the RFC's names and values.
const PROBE_NUM: u8 = 3;
const PROBE_MIN: Duration = Duration::from_secs(1);
const ANNOUNCE_WAIT: Duration = Duration::from_secs(2);
const ANNOUNCE_NUM: u8 = 2;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
const RATE_LIMIT_INTERVAL: Duration = Duration::from_secs(60);
/// The wait before a first conflict is confirmed. If the response was another node's, its heartbeat arrives meanwhile.
const CONFIRMATION_WAIT: Duration = TIMEOUT;
/// How long a conflict over a held address is reported.
const CONFLICT_MEMORY: Duration = Duration::from_secs(60);
/// A rare announcement brings back clients that missed one, or that a node which is gone now had taken in a partition.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// How long announcements replace heartbeats for a node that has not received those.
const FALLBACK_DURATION: Duration = Duration::from_secs(600);

/// The frame that an address needs next, from the least to the most urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    Refresh,
    Repetition,
    /// With the number already sent, so that an address is finished before others begin.
    Probe(u8),
    /// Clients use another node until it is sent.
    Announcement,
    /// It stands in for a heartbeat, and cannot wait.
    Fallback,
}

/// Another machine uses the address.
#[derive(Clone, Copy, Debug)]
struct Conflict {
    mac: Mac,
    at: Instant,
    is_confirmed: bool,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// No node is known to have held the address.
    Probing {
        sent: u8,
    },
    /// A node has held it, so this one takes over without probes.
    Standby,
    Holding {
        announcements_left: u8,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    phase: Phase,
    /// When it sends the next frame of its phase, or takes the address.
    due: Instant,
    skew: Duration,
    conflict: Option<Conflict>,
    /// A node that needs announcements in place of heartbeats, and until when it gets them.
    fallback: Option<(Mac, Instant)>,
    pub reachability: Reachability,
}

impl Candidate {
    /// An address that this node `was_holding` a moment ago is not probed again.
    pub fn new(address: IpAddr, mac: Mac, was_holding: bool, now: Instant) -> Self {
        let skew = crate::network::routes::metric(&format!("{address}{mac:?}")) % SKEW_LIMIT_MS;
        let skew = Duration::from_millis(skew.into());
        let (phase, wait) =
            if was_holding { (Phase::Standby, TIMEOUT) } else { (Phase::Probing { sent: 0 }, PROBE_WAIT) };
        Self {
            phase,
            due: now + wait + skew,
            skew,
            conflict: None,
            fallback: None,
            reachability: Reachability::new(now),
        }
    }

    pub fn is_holder(&self) -> bool {
        matches!(self.phase, Phase::Holding { .. })
    }

    pub fn has_fallback(&self, now: Instant) -> bool {
        self.fallback.is_some_and(|(_, until)| now < until)
    }

    /// Ends the fallback if it was for `mac`, which exchanges heartbeats now.
    pub fn end_fallback(&mut self, mac: Mac) {
        self.fallback.take_if(|(other, _)| *other == mac);
    }

    /// The other machine that uses the address.
    pub fn conflict(&self, now: Instant) -> Option<Mac> {
        let is_current = |conflict: &Conflict| !self.is_holder() || now < conflict.at + CONFLICT_MEMORY;
        self.conflict.filter(|conflict| conflict.is_confirmed && is_current(conflict)).map(|conflict| conflict.mac)
    }

    /// Handles another node's claim to the address.
    pub fn receive_claim(&mut self, local: Rank, sender: Rank, sends_heartbeats: bool, now: Instant) {
        if self.is_holder() {
            // The network drops heartbeats, so the sender would claim again after each silence.
            if !sends_heartbeats && sender.standing >= Standing::Isolated {
                self.fallback = Some((sender.mac, now + FALLBACK_DURATION));
            }
            if local > sender {
                // Clients have just been sent to the other node.
                self.announce_again(now);
                return;
            }
        }
        self.reachability.set_holder(sender.mac, now);
        self.phase = Phase::Standby;
        self.conflict = None;
        self.due = match sender.standing {
            Standing::Restarting => now + RESTART_TIMEOUT + self.skew,
            standing if standing < local.standing => self.due.min(now + self.skew),
            _ => now + TIMEOUT + self.skew,
        };
    }

    /// Handles a frame in which a machine that is no node uses the address.
    pub fn receive_use(&mut self, mac: Mac, now: Instant) {
        match self.phase {
            // Only a response to new probes confirms a conflict.
            Phase::Probing { sent: 0 } if self.conflict.is_some() => {}
            Phase::Probing { .. } => {
                let is_confirmed = self.conflict.is_some();
                self.conflict = Some(Conflict { mac, at: now, is_confirmed });
                self.phase = Phase::Probing { sent: 0 };
                self.due = now + self.skew + if is_confirmed { RATE_LIMIT_INTERVAL } else { CONFIRMATION_WAIT };
            }
            Phase::Standby => {}
            Phase::Holding { .. } if self.conflict.is_some_and(|last| now < last.at + DEFEND_INTERVAL) => {}
            // Clients depend on the address, so it is defended and never given up.
            Phase::Holding { announcements_left } => {
                self.conflict = Some(Conflict { mac, at: now, is_confirmed: true });
                self.phase = Phase::Holding { announcements_left: announcements_left.max(1) };
                self.due = now;
            }
        }
    }

    /// Handles a standby's complaint. Returns whether this node gives the address up.
    pub fn receive_complaint(&mut self, now: Instant) -> bool {
        let resigns = self.is_holder() && self.reachability.accepts_complaint(now);
        if resigns {
            self.phase = Phase::Standby;
            self.due = now + TIMEOUT + self.skew;
        }
        resigns
    }

    /// Starts a holder's announcements over.
    pub fn announce_again(&mut self, now: Instant) {
        if self.is_holder() {
            self.phase = Phase::Holding { announcements_left: ANNOUNCE_NUM };
            self.due = now;
        }
    }

    /// Takes the address if its probes were not answered or its holder is silent. Returns whether it did.
    pub fn take_if_due(&mut self, now: Instant) -> bool {
        let takes = self.due <= now && matches!(self.phase, Phase::Standby | Phase::Probing { sent: PROBE_NUM });
        if takes {
            self.phase = Phase::Holding { announcements_left: ANNOUNCE_NUM };
            self.conflict = None;
        }
        takes
    }

    /// The frame that is due, and since when.
    pub fn need(&self, now: Instant) -> Option<(Need, Instant)> {
        let need = match self.phase {
            Phase::Standby | Phase::Probing { sent: PROBE_NUM } => return None,
            Phase::Probing { sent } => Need::Probe(sent),
            Phase::Holding { .. } if self.has_fallback(now) => Need::Fallback,
            Phase::Holding { announcements_left: ANNOUNCE_NUM } => Need::Announcement,
            Phase::Holding { announcements_left: 0 } => Need::Refresh,
            Phase::Holding { .. } => Need::Repetition,
        };
        (self.due <= now).then_some((need, self.due))
    }

    /// Notes that the frame of [`Candidate::need`] was sent.
    pub fn mark_sent(&mut self, now: Instant) {
        let has_fallback = self.has_fallback(now);
        let wait = match &mut self.phase {
            Phase::Standby => return,
            Phase::Probing { sent } => {
                *sent += 1;
                if *sent == PROBE_NUM { ANNOUNCE_WAIT } else { PROBE_MIN + self.skew }
            }
            Phase::Holding { announcements_left } => {
                *announcements_left = announcements_left.saturating_sub(1);
                match announcements_left {
                    _ if has_fallback => HEARTBEAT_INTERVAL,
                    0 => REFRESH_INTERVAL,
                    _ => ANNOUNCE_INTERVAL,
                }
            }
        };
        self.due = now + wait;
    }
}
