//! Node heartbeats. They are NATS messages and never go through Raft.

use serde::{Deserialize, Serialize};

/// How often a node agent publishes one, in milliseconds.
pub const HEARTBEAT_INTERVAL_MS: u64 = 1_000;

/// Published on [`crate::subject::heartbeat`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Name of the Node object.
    pub node: String,
    /// Changes with each start of the agent.
    pub boot_id: uuid::Uuid,
    /// Counts up from 0 within a boot.
    pub sequence: u64,
    /// Whether the agent can run pods, which requires a responding Docker daemon.
    pub ready: bool,
    /// Why it is not ready; empty if it is.
    #[serde(default)]
    pub message: String,
    /// The agent is shutting down gracefully, so its node can be marked NotReady at once.
    #[serde(default)]
    pub leaving: bool,
}
