//! The inputs and outputs of a step of the state machine.

use super::flow::Traffic;
use super::policy::Reach;
use std::time::Duration;

/// What the executor knows at a step. All times count from its start.
pub(super) struct Facts<'a> {
    pub now: Duration,
    /// By preference.
    pub servers: &'a [String],
    pub current: &'a str,
    pub is_connected: bool,
    pub has_bookmarks: bool,
    /// Whether this process is starved of CPU time. The times are stretched already.
    pub is_starved: bool,
    pub traffic: Traffic,
    /// Between 0 and 1.
    pub random: f64,
}

#[derive(Debug)]
pub(super) enum Event {
    Timer,
    Bookmark,
    /// A request or a heartbeat has no response.
    Suspicion,
    /// The connection went down or came up.
    LinkChanged,
    /// These servers lack a route.
    Avoid(Vec<String>),
    /// The response to a probe or ping that was sent at `sent`.
    Response {
        from: Reach,
        sent: Duration,
    },
    Tested {
        server: String,
        reach: Reach,
        round_trip: Duration,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Requests a response from the NATS server.
    Ping,
    /// Requests a response from the leader.
    Probe {
        is_large: bool,
    },
    /// Probes through a separate connection to this server, which stays open. The current server is only greeted.
    Test(String),
    /// Cancels all tests and closes their connections.
    EndTests,
    Move(String, Reason),
}

/// Why other servers are tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    NoPath,
    MissingRoute,
    Return,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::bus) struct Health {
    /// The leader has been out of reach for longer than an election takes.
    pub is_path_lost: bool,
    /// The NATS server has sent nothing for as long.
    pub is_silent: bool,
}
