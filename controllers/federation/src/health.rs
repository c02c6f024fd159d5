//! Decides when a member has failed.

use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Ready,
    /// It keeps its replicas, which may well be running.
    #[default]
    Unreachable,
    /// Its replicas move to the others.
    Failed,
}

#[derive(Clone, Copy, Debug)]
pub struct Health {
    pub state: State,
    /// The start of its grace period.
    pub since: Instant,
}

impl Health {
    /// While no cluster that could take over is up, the fault is probably the hub's, so the grace period does not run.
    pub fn step(self, is_up: bool, is_any_up: bool, grace: Duration, now: Instant) -> Self {
        match self.state {
            _ if is_up => Self { state: State::Ready, since: now },
            State::Failed => self,
            _ if !is_any_up => Self { state: State::Unreachable, since: now },
            _ if now - self.since >= grace => Self { state: State::Failed, ..self },
            _ => Self { state: State::Unreachable, ..self },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_runs_only_while_another_member_is_up() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let mut health = Health { state: State::Ready, since: start };
        for (second, is_up, is_any_up, expected) in [
            (100, false, false, State::Unreachable),
            (129, false, true, State::Unreachable),
            (130, false, true, State::Failed),
            (131, false, false, State::Failed),
            (132, true, true, State::Ready),
        ] {
            health = health.step(is_up, is_any_up, seconds(30), start + seconds(second));
            assert_eq!(health.state, expected, "after {second} s");
        }
    }
}
