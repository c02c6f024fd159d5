//! The history of what clients, watchers and replicas observed, and its checks. Revisions order all writes, so checking
//! linearizability only takes comparing them with the start and end times of the calls.

use kubus_storage::state::{Entry, RequestId, State};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A completed call.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// When the first attempt started.
    pub began: Duration,
    /// When the response arrived.
    pub ended: Duration,
    /// The revision that it wrote or read.
    pub revision: u64,
    /// The request id, for a write.
    pub write: Option<RequestId>,
}

/// Everything observed in one run.
#[derive(Default)]
pub struct History(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    changes: BTreeMap<u64, Arc<Entry>>,
    calls: Vec<Call>,
    rejected: Vec<RequestId>,
    violations: Vec<String>,
}

impl History {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a violated invariant.
    pub fn violation(&self, what: impl Into<String>) {
        self.seen().violations.push(what.into());
    }

    /// Records a completed call.
    pub fn completed(&self, call: Call) {
        self.seen().calls.push(call);
    }

    /// Records a write that failed its precondition.
    pub fn rejected(&self, request: RequestId) {
        self.seen().rejected.push(request);
    }

    /// Records what a replica applied after revision `after`, and checks it against the other replicas.
    pub fn applied(&self, replica: u64, state: &State, after: u64) {
        let mut seen = self.seen();
        for revision in after + 1..=state.revision() {
            let Some(entry) = state.entry(revision) else { continue };
            let known = seen.changes.entry(revision).or_insert_with(|| entry.clone());
            if **known != **entry {
                let text = format!("replica {replica} has {entry:?} at revision {revision}, another had {known:?}");
                seen.violations.push(text);
                return;
            }
        }
    }

    /// Checks that a watcher received exactly the committed changes.
    pub fn watched(&self, watcher: u64, resource: &str, received: &[u64]) {
        let mut seen = self.seen();
        let all: Vec<u64> = seen.changes.values().filter(|e| &*e.resource == resource).map(|e| e.revision).collect();
        if received != all {
            let at = received.iter().zip(&all).take_while(|(received, is)| received == is).count();
            let text = format!("watcher {watcher} received {:?} instead of {:?}", received.get(at), all.get(at));
            seen.violations.push(text);
        }
    }

    /// All changes, oldest first.
    pub fn changes(&self) -> Vec<Arc<Entry>> {
        self.seen().changes.values().cloned().collect()
    }

    /// Number of acknowledged writes.
    pub fn writes(&self) -> usize {
        self.seen().calls.iter().filter(|call| call.write.is_some()).count()
    }

    /// Checks the history and returns all violations.
    pub fn violations(&self) -> Vec<String> {
        let seen = self.seen();
        let mut violations = seen.violations.clone();
        let (mut made, mut objects) = (BTreeMap::new(), BTreeMap::new());
        for (revision, entry) in &seen.changes {
            made.insert(entry.request, *revision);
            // One transaction may change several objects, but each of them once.
            if let Some(first) = objects.insert((entry.request, &entry.resource, &entry.name), *revision)
                && !is_forced_deletion(&seen.changes[&first], entry)
            {
                violations.push(format!("{:?} was applied twice, at {first} and {revision}", entry.request));
            }
        }
        for call in &seen.calls {
            if let Some(request) = call.write
                && made.get(&request) != Some(&call.revision)
            {
                violations.push(format!("a write was lost: {call:?}, and the log has {:?}", made.get(&request)));
            }
        }
        let late = seen.rejected.iter().filter(|request| made.contains_key(request));
        violations.extend(late.map(|request| format!("{request:?} was rejected but applied")));
        violations.extend(out_of_order(&seen.calls));
        violations
    }
}

/// Checks linearizability: a call that starts after another has ended must read at least its revision, or write a later
/// one.
fn out_of_order(calls: &[Call]) -> Option<String> {
    let (mut by_begin, mut by_end) = (calls.to_vec(), calls.to_vec());
    by_begin.sort_by_key(|call| call.began);
    by_end.sort_by_key(|call| call.ended);
    let mut ended = by_end.into_iter().peekable();
    let mut newest: Option<Call> = None;
    for call in by_begin {
        while let Some(before) = ended.next_if(|before| before.ended < call.began) {
            newest = newest.filter(|newest| newest.revision >= before.revision).or(Some(before));
        }
        let at_least = newest.map_or(0, |newest| newest.revision + u64::from(call.write.is_some()));
        if call.revision < at_least {
            return Some(format!("not linearizable: {call:?} came after {newest:?}"));
        }
    }
    None
}

/// As in kube-apiserver, a deletion without a grace period marks a pod and then removes it. Both are one transaction.
fn is_forced_deletion(first: &Entry, second: &Entry) -> bool {
    let is_one_commit = second.revision == first.revision + 1 && second.at_ms == first.at_ms;
    is_one_commit && &*second.resource == "/pods" && first.before.is_some() && second.after.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_held_to_one_order() {
        let call = |began, ended, revision, is_write: bool| Call {
            began: Duration::from_millis(began),
            ended: Duration::from_millis(ended),
            revision,
            write: is_write.then(|| RequestId { request: uuid::Uuid::from_u128(revision.into()), part: 0 }),
        };
        for (fits, calls) in [
            (true, vec![call(0, 1, 1, true), call(2, 3, 1, false), call(4, 5, 2, true)]),
            (false, vec![call(0, 1, 2, true), call(2, 3, 1, false)]),
            (true, vec![call(0, 5, 2, true), call(2, 3, 1, false)]),
            (false, vec![call(0, 9, 2, true), call(2, 3, 2, false), call(4, 5, 1, false)]),
            (false, vec![call(0, 1, 2, false), call(2, 3, 2, true)]),
        ] {
            assert_eq!(out_of_order(&calls).is_none(), fits, "{calls:?}");
        }
    }
}
