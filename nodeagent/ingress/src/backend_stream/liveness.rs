//! Decides from a connection's TCP state whether the backend's host is gone. No I/O.

use std::time::Duration;

/// How long a host may acknowledge nothing. Its kernel does that however busy the backend is.
pub const SILENCE_LIMIT: Duration = Duration::from_secs(4);
/// How long a backend must accept no data to count as stalled.
const STALL_LIMIT: Duration = Duration::from_secs(1);

/// The kernel's view of one connection.
#[derive(Clone, Copy, Debug)]
pub struct TcpState {
    /// Written and not yet acknowledged, whether sent or not.
    pub queued_bytes: u32,
    pub unacknowledged_segments: u32,
    /// Probes of a full receive window since the last acknowledgement.
    pub unanswered_probes: u8,
    pub since_sent: Duration,
    /// The time since data or an acknowledgement arrived.
    pub since_received: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// Nothing is queued, so TCP keepalive watches the host.
    Idle,
    /// Data is queued and the host owes no reply, as when the backend reads slowly.
    Responding,
    /// The backend has stopped reading, so TCP's rare probes say little about its host.
    Stalled,
    /// The host owes a reply.
    Awaited,
    Dead,
}

impl Liveness {
    pub fn next(self, state: &TcpState) -> Self {
        if state.queued_bytes == 0 {
            return Self::Idle;
        }
        // A host that is short of memory replies to a segment without accepting it.
        let owes_acknowledgement = state.unacknowledged_segments > 0 && state.since_sent < state.since_received;
        // Window probes are up to two minutes apart, so one lost probe looks like a long silence.
        if !owes_acknowledgement && state.unanswered_probes < 2 {
            let is_stalled = state.since_sent >= STALL_LIMIT;
            return if is_stalled { Self::Stalled } else { Self::Responding };
        }
        // At the first check, the reply may still be on its way.
        if self == Self::Awaited && state.since_received >= SILENCE_LIMIT { Self::Dead } else { Self::Awaited }
    }
}

#[cfg(test)]
mod tests {
    use super::Liveness::{Awaited, Dead, Idle, Responding, Stalled};
    use super::*;

    #[test]
    fn only_a_host_that_owes_a_reply_for_too_long_is_dead() {
        for (case, before, queued_bytes, unacknowledged_segments, unanswered_probes, sent, received, expected) in [
            ("slow response", Awaited, 0, 0, 0, 600, 1, Idle),
            ("slow reader", Stalled, 9, 0, 0, 0, 0, Responding),
            ("full window", Awaited, 9, 0, 0, 600, 100, Stalled),
            ("one lost window probe", Awaited, 9, 0, 1, 600, 100, Stalled),
            ("segment refused", Awaited, 9, 1, 0, 11, 10, Stalled),
            ("just sent", Responding, 9, 1, 0, 0, 100, Awaited),
            ("short outage", Awaited, 9, 1, 0, 1, 3, Awaited),
            ("data unacknowledged", Awaited, 9, 1, 0, 1, 4, Dead),
            ("window probes unanswered", Awaited, 9, 0, 2, 9, 4, Dead),
        ] {
            let state = TcpState {
                queued_bytes,
                unacknowledged_segments,
                unanswered_probes,
                since_sent: Duration::from_secs(sent),
                since_received: Duration::from_secs(received),
            };
            assert_eq!(before.next(&state), expected, "{case}");
        }
    }
}
