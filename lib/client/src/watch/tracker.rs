//! Detects gaps in one watch and decides when it needs a replay. No I/O.
//!
//! A watch has all changes up to a known revision. A change whose predecessor is later than that, or a bookmark that
//! names a later change, proves a gap, and the watch requests the missing changes from the API server. A change that
//! arrives out of order is dropped, because the replay includes it.

use std::collections::BTreeMap;

/// What to do with a received change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Deliver it: it is the next one.
    Emit,
    /// Drop it as a duplicate.
    Drop,
    /// Request a replay: an earlier change is missing.
    Ask,
}

/// The revision of the last change of `resource` according to a bookmark. An unlisted resource has not changed in this
/// Raft cluster, but the cluster may have been restored from a backup. So the oldest listed revision is used: a watch
/// that is behind it may predate the restore and must replay.
pub fn last_change(resources: &BTreeMap<String, u64>, resource: &str) -> u64 {
    resources.get(resource).or_else(|| resources.values().min()).copied().unwrap_or(0)
}

/// The position of one watch.
#[derive(Clone, Debug)]
pub struct Tracker {
    known: u64,
    /// The highest revision known to exist.
    proven: u64,
    term: u64,
    needs_replay: bool,
}

impl Tracker {
    /// Starts at revision `known`. A replay is due at once, for the changes made before subscribing.
    pub fn new(known: u64) -> Self {
        Self { known, proven: known, term: 0, needs_replay: true }
    }

    /// All changes up to this revision have been seen.
    pub fn known(&self) -> u64 {
        self.known
    }

    /// The revision to replay from, if a replay is due.
    pub fn asks(&self) -> Option<u64> {
        self.needs_replay.then_some(self.known)
    }

    /// Handles a change. `previous` is the revision of the preceding change of the watched resource or scope.
    pub fn change(&mut self, revision: u64, previous: u64) -> Step {
        if revision <= self.known {
            return Step::Drop;
        }
        if previous > self.known {
            self.prove(revision);
            return Step::Ask;
        }
        self.known = revision;
        self.proven = self.proven.max(revision);
        Step::Emit
    }

    /// Handles a bookmark: at store revision `revision`, the last watched change was `last`. A bookmark of an older
    /// term cannot advance the watch. It can still prove a gap, because a restored cluster restarts its terms.
    pub fn bookmark(&mut self, term: u64, revision: u64, last: u64) {
        let is_current = self.observe_term(term);
        if last > self.known {
            self.prove(last);
        } else if is_current {
            self.advance(revision);
        }
    }

    /// Handles a bookmark for all scopes in a scoped watch. It cannot prove a gap, but advances the watch if no scope
    /// changed.
    pub fn wider_bookmark(&mut self, term: u64, revision: u64, last: u64) {
        if self.observe_term(term) && last <= self.known {
            self.advance(revision);
        }
    }

    /// Schedules a replay because messages may have been lost.
    pub fn interrupted(&mut self) {
        self.needs_replay = true;
    }

    /// Returns whether a replayed change is new. Replays are ordered and complete, so only its revision matters.
    pub fn replayed(&mut self, revision: u64) -> bool {
        let new = revision > self.known;
        self.known = self.known.max(revision);
        new
    }

    /// Ends a replay that was complete up to `revision`; `more` says that changes remain. Returns whether the watch
    /// advanced. If it did not and a replay is still due, the API server that responded is behind.
    pub fn caught_up(&mut self, asked_from: u64, revision: u64, more: bool) -> bool {
        self.known = self.known.max(revision);
        self.needs_replay = more || self.known < self.proven;
        self.known > asked_from
    }

    fn observe_term(&mut self, term: u64) -> bool {
        let is_current = term >= self.term;
        self.term = self.term.max(term);
        is_current
    }

    /// Schedules replays until the watch has reached `revision`.
    pub(super) fn prove(&mut self, revision: u64) {
        self.proven = self.proven.max(revision);
        self.needs_replay = true;
    }

    fn advance(&mut self, revision: u64) {
        // While a replay is due, earlier changes may be missing.
        if !self.needs_replay {
            self.known = self.known.max(revision);
        }
    }
}

#[cfg(test)]
mod tests;
