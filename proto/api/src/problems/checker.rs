//! Whether the stored problems are current. For each request, an API server asks the leading controller manager over
//! NATS. So an idle cluster writes no timestamps, and a failure to write can be reported.

use jiff::Timestamp;
use kubus_proto::subject;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How long the checks may pause, as in a failover, before the problems are unknown.
pub const PAUSE_LIMIT: Duration = Duration::from_secs(30);
/// How long a command waits for a controller manager to lead, as after `kubus up`.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How often it repeats its request meanwhile.
pub const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A control plane's supervisor sends its member ID to the API servers here, after each round of its checks is stored.
pub const ROUNDS_SUBJECT: &str = "kubus.api.admin.checked";

/// Only API servers may publish here.
pub fn request_subject(controller_manager: &str) -> String {
    format!("{}.checker", subject::inbox(controller_manager))
}

/// Only that controller manager may publish here. The payload is a [`Report`].
pub fn response_subject(controller_manager: &str) -> String {
    format!("kubus.api.{}.checker", subject::token(controller_manager))
}

/// The stored problems may be incomplete or outdated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Unknown {
    /// When they were last known to be current.
    pub since: Timestamp,
    /// Why, for any reader.
    pub cause: String,
    /// The error behind the cause. Tenants do not get it.
    pub error: Option<String>,
    /// Whether an election may end this soon.
    pub lacks_leader: bool,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the cluster's problems are unknown since {:.0}: {}", self.since, self.cause)?;
        if let Some(error) = &self.error {
            write!(f, ": {error}")?;
        }
        f.write_str("; to check now, run: kubus why")
    }
}

/// What a controller manager reports about its checker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// It checks, and has stored the results.
    Current,
    /// It leads, but cannot check or store.
    Failing(Unknown),
    /// It has not run the checker since then.
    Standby(Timestamp),
}

/// The times on the controller manager's Lease.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimes {
    /// When its holder took it.
    pub acquired: Timestamp,
    /// The last renewal that was stored.
    pub renewed: Timestamp,
}

/// Judges the report of the Lease's holder. `None` if the problems are current.
pub fn judge(report: Option<Report>, lease: LeaseTimes, now: Timestamp) -> Option<Unknown> {
    let (since, cause) = match report {
        Some(Report::Current) => return None,
        Some(Report::Failing(unknown)) => return Some(unknown),
        Some(Report::Standby(since)) => {
            (since.max(lease.acquired).min(lease.renewed), "no controller manager has started the checks")
        }
        // Release 0.4.0 never responds, so its renewals must do.
        None => (lease.renewed, "no controller manager responds"),
    };
    let pause = now.duration_since(since);
    let unknown = Unknown { since, cause: cause.to_owned(), error: None, lacks_leader: true };
    (pause.unsigned_abs() > PAUSE_LIMIT).then_some(unknown)
}
