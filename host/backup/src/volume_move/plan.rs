//! Decides the next step of a move. No I/O.

/// Whose hold keeps pods from a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Nobody,
    /// The attempt in the operation's status.
    Attempt,
    /// A command of release 0.4.0, or an operation that was removed by force.
    Other,
}

/// The last step that this controller has completed. A controller that takes over starts at `New`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    New,
    Begun,
    Copied,
    Held,
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    Move,
    /// Release the volumes, unless that leaves them on two nodes.
    Cancel,
    /// Release the volumes wherever they are.
    Abandon,
}

pub struct Facts {
    /// The holder of each volume that is not on the target.
    pub away: Vec<Holder>,
    /// Whether any volume is on the target.
    pub has_arrivals: bool,
    /// Whether the attempt in the status has completed its last pass.
    pub is_copied: bool,
}

/// What to do with the volumes that are not on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Until another's hold ends, or the node lets it expire.
    Wait,
    /// Check the move, and save a new attempt.
    Begin,
    CopyLive,
    Hold,
    StopPods,
    CopyLast,
    /// Point the first one at its copy.
    Switch,
    Release,
    /// A hold has expired, so a pod may have changed the volume. This ends the attempt.
    Expire,
    /// Remove the partial copies. This ends the move.
    Discard,
    /// Set the old copies aside. This ends the move.
    Finish,
}

pub fn next(facts: &Facts, stage: Stage, goal: Goal) -> Action {
    if facts.away.is_empty() {
        return Action::Finish;
    }
    let holds_all = facts.away.iter().all(|holder| *holder == Holder::Attempt);
    let holds_any = facts.away.contains(&Holder::Attempt);
    let may_switch = goal == Goal::Move || (goal == Goal::Cancel && facts.has_arrivals);
    if facts.is_copied && holds_all && may_switch {
        return Action::Switch;
    }
    if goal != Goal::Move {
        return if holds_any { Action::Release } else { Action::Discard };
    }
    match stage {
        // An interrupted pass cannot be continued, and the pods must not wait for a whole new copy.
        Stage::New if holds_any => Action::Release,
        Stage::New if facts.away.contains(&Holder::Other) => Action::Wait,
        Stage::New => Action::Begin,
        Stage::Begun => Action::CopyLive,
        Stage::Copied => Action::Hold,
        Stage::Held | Stage::Stopped if !holds_all => Action::Expire,
        Stage::Held => Action::StopPods,
        Stage::Stopped => Action::CopyLast,
    }
}

impl Stage {
    pub fn after(self, action: Action) -> Self {
        match action {
            Action::Begin => Self::Begun,
            Action::CopyLive => Self::Copied,
            Action::Hold => Self::Held,
            Action::StopPods => Self::Stopped,
            _ => self,
        }
    }
}
