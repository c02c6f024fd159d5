//! What must hold of everything that clients, watchers and replicas saw. Revisions give all writes one order, so that it
//! is enough to compare them with the times at which calls began and were answered.

use crate::state::{Entry, RequestId, State};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A call that was answered.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// When it was asked first.
    pub began: Duration,
    /// When the answer was there.
    pub ended: Duration,
    /// The revision it made, or that of the state it read.
    pub revision: u64,
    /// The request, of a write.
    pub write: Option<RequestId>,
}

/// Everything that was seen.
#[derive(Default)]
pub struct Ledger(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    changes: BTreeMap<u64, Arc<Entry>>,
    calls: Vec<Call>,
    refused: Vec<RequestId>,
    broken: Vec<String>,
}

impl Ledger {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a promise was broken.
    pub fn broken(&self, what: impl Into<String>) {
        self.seen().broken.push(what.into());
    }

    /// Notes an answer.
    pub fn answered(&self, call: Call) {
        self.seen().calls.push(call);
    }

    /// Notes that a write was refused for good.
    pub fn refused(&self, request: RequestId) {
        self.seen().refused.push(request);
    }

    /// Compares what a replica applied after revision `after` with what others did.
    pub fn applied(&self, replica: u64, state: &State, after: u64) {
        let mut seen = self.seen();
        for revision in after + 1..=state.revision() {
            let Some(entry) = state.entry(revision) else { continue };
            let known = seen.changes.entry(revision).or_insert_with(|| entry.clone());
            if **known != **entry {
                let text = format!("replica {replica} has {entry:?} at revision {revision}, another had {known:?}");
                seen.broken.push(text);
                return;
            }
        }
    }

    /// Compares what a watcher was told with what happened.
    pub fn watched(&self, watcher: u64, resource: &str, told: &[u64]) {
        let mut seen = self.seen();
        let all: Vec<u64> = seen.changes.values().filter(|e| &*e.resource == resource).map(|e| e.revision).collect();
        if told != all {
            let at = told.iter().zip(&all).take_while(|(told, is)| told == is).count();
            let text = format!("watcher {watcher} was told {:?} where {:?} came", told.get(at), all.get(at));
            seen.broken.push(text);
        }
    }

    /// Every change there was, the oldest first.
    pub fn changes(&self) -> Vec<Arc<Entry>> {
        self.seen().changes.values().cloned().collect()
    }

    /// How many writes were answered.
    pub fn writes(&self) -> usize {
        self.seen().calls.iter().filter(|call| call.write.is_some()).count()
    }

    /// Everything that does not hold.
    pub fn verdict(&self) -> Vec<String> {
        let seen = self.seen();
        let mut broken = seen.broken.clone();
        let (mut made, mut objects) = (BTreeMap::new(), BTreeMap::new());
        for (revision, entry) in &seen.changes {
            made.insert(entry.request, *revision);
            // One transaction may change several objects, but each of them once.
            if let Some(first) = objects.insert((entry.request, &entry.resource, &entry.name), *revision) {
                broken.push(format!("{:?} was carried out twice, at {first} and {revision}", entry.request));
            }
        }
        for call in &seen.calls {
            if let Some(request) = call.write
                && made.get(&request) != Some(&call.revision)
            {
                broken.push(format!("a write was lost: {call:?}, and the log has {:?}", made.get(&request)));
            }
        }
        let late = seen.refused.iter().filter(|request| made.contains_key(request));
        broken.extend(late.map(|request| format!("{request:?} was refused and carried out all the same")));
        broken.extend(out_of_order(&seen.calls));
        broken
    }
}

/// Linearizability: whoever asks after an answer was given sees at least what that answer told, and writes behind it.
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
