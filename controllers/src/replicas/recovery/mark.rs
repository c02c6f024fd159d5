//! The condition in which a ReplicaSet records that a failed node has displaced its pods.

use crate::object;
use crate::replicas::status::Condition;
use jiff::Timestamp;

/// The condition's type.
pub const CONDITION: &str = "Displaced";
const WAITING: &str = "NodeFailed";
const MOVING: &str = "Spreading";

/// The content of the condition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    /// A node that settles after this time may receive pods.
    pub since: Timestamp,
    pub phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Waiting,
    /// The set has created one pod more than it wants. That is its newest.
    Moving,
}

impl Mark {
    pub fn waiting(now: Timestamp) -> Self {
        Self { since: object::time(now).0, phase: Phase::Waiting }
    }

    pub fn read(conditions: &[Condition]) -> Option<Self> {
        let condition = conditions.iter().find(|condition| condition.type_ == CONDITION)?;
        let phase = if condition.reason == MOVING { Phase::Moving } else { Phase::Waiting };
        Some(Self { since: condition.last_transition?, phase })
    }

    pub fn condition(self) -> Condition {
        let (reason, message) = match self.phase {
            Phase::Waiting => (WAITING, "Pods were placed while a node was down. They spread out after it returns."),
            Phase::Moving => (MOVING, "An additional pod is starting, to replace one that shares its node."),
        };
        Condition {
            type_: CONDITION.to_owned(),
            status: "True".to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_transition: Some(self.since),
        }
    }
}
