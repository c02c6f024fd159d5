//! Deletes Events some time after their last update, like kube-apiserver's `--event-ttl`. Nothing else deletes them.
//! <https://kubernetes.io/docs/reference/command-line-tools-reference/kube-apiserver/>

use crate::pipeline::Api;
use crate::pipeline::blocking::run_blocking;
use jiff::{SignedDuration, Timestamp};
use kubus_proto::kinds::event;
use kubus_proto::rng::{self, HashMap};
use kubus_storage::Timeline;
use kubus_storage::state::{Action, Key, Name, Object, Op, RequestId, Require, State, Transaction};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Minimum interval between scans for expired Events.
const SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// The interval per Event if there are many, so that scans take a fixed share of the CPU time.
const INTERVAL_PER_EVENT: Duration = Duration::from_micros(500);
/// Maximum number of deletions proposed at once.
const BATCH_COUNT: usize = 256;
/// Pause between batches, so that watchers and the change log keep up with a large backlog.
const BATCH_PAUSE: Duration = Duration::from_millis(250);

/// The revision of each Event and the store's time of its last update. No jump of the wall clock changes that.
type Written = HashMap<Arc<Name>, (u64, Timestamp)>;

/// Deletes Events older than `ttl` while this API server leads; a `ttl` of zero disables that. Returns when the store
/// shuts down.
pub async fn run(api: Api, mut leadership: watch::Receiver<bool>, ttl: Duration) {
    if ttl.is_zero() {
        return;
    }
    let (mut written, mut last_write) = (Written::default(), (i64::MIN, Instant::now()));
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        let (state, mut before) = (api.current(), std::mem::take(&mut written));
        // The store's time advances only with writes.
        if state.now_ms() != last_write.0 {
            last_write = (state.now_ms(), Instant::now());
        }
        let now = timestamp(last_write.0.saturating_add(last_write.1.elapsed().as_millis() as i64));
        // The first scan decodes every Event.
        let scan = move || (expired(&state, &mut before, now, ttl), before);
        let expired: Vec<Op>;
        (expired, written) = run_blocking("the scan for expired events failed", scan).await.unwrap_or_default();
        for batch in expired.chunks(BATCH_COUNT) {
            // One transaction each, so that a concurrent update of one Event does not fail the others.
            let request = rng::uuid();
            let id = |part| RequestId { request, part };
            let deletions = (0..).zip(batch).map(|(part, op)| Transaction { id: id(part), ops: vec![op.clone()] });
            if let Err(error) = api.propose(deletions.collect()).await {
                tracing::debug!(%error, "failed to delete expired events; retrying later");
                break;
            }
            tokio::time::sleep(BATCH_PAUSE).await;
        }
        let kept = u32::try_from(written.len().saturating_sub(expired.len())).unwrap_or(u32::MAX);
        tokio::time::sleep(SCAN_INTERVAL.max(INTERVAL_PER_EVENT * kept)).await;
    }
}

/// The deletions of the Events that were last updated more than `ttl` ago. `written` carries over from the previous
/// scan.
fn expired(state: &State, written: &mut Written, now: Timestamp, ttl: Duration) -> Vec<Op> {
    let ttl = SignedDuration::try_from(ttl).unwrap_or(SignedDuration::MAX);
    let (before, timeline) = (std::mem::take(written), Timeline::of(state));
    let mut expired = Vec::new();
    for (name, stored) in state.scan(&event::ROW.resource_key(), None, None) {
        let at = match before.get(name) {
            Some((revision, at)) if *revision == stored.revision() => *at,
            Some(_) => now,
            None => last_written(&stored.load(), &timeline, now),
        };
        if now.duration_since(at) > ttl {
            let key = Key::new(event::ROW.resource_key(), &*name.namespace, &*name.name);
            expired.push(Op { key, require: Require::revision(stored.revision()), action: Action::Delete });
        }
        written.insert(name.clone(), (stored.revision(), at));
    }
    expired
}

fn timestamp(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap_or_default()
}

/// An Event's latest timestamp in the store's time, capped at `now` because its writer's clock may be wrong.
fn last_written(event: &Object, timeline: &Timeline, now: Timestamp) -> Timestamp {
    let event = event.decode().unwrap_or_default();
    let moments = [
        &event["metadata"]["creationTimestamp"],
        &event["lastTimestamp"],
        &event["eventTime"],
        &event["series"]["lastObservedTime"],
    ];
    let last = moments.iter().filter_map(|moment| moment.as_str()?.parse().ok()).map(Timestamp::as_millisecond).max();
    // A clock that went back has given some dates twice. The later reading keeps the Event.
    let in_store = |date_ms: i64| timeline.time_at(date_ms).max(date_ms.saturating_sub(timeline.offset_ms()));
    last.map_or(now, |date_ms| timestamp(in_store(date_ms).min(now.as_millisecond())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_storage::state::Draft;
    use kubus_storage::store::{Consensus, Local};
    use serde_json::{Value, json};

    async fn put(store: &Local, name: &str, moments: Value) {
        let mut object = json!({"metadata": {"namespace": "ns", "name": name, "uid": name}});
        moments.as_object().into_iter().flatten().for_each(|(key, value)| object[key] = value.clone());
        let action = Action::Put(Draft::encode(&event::ROW, &object).expect("encodes"));
        let key = Key::new(event::ROW.resource_key(), "ns", name);
        let id = RequestId { request: uuid::Uuid::new_v4(), part: 0 };
        let ops = vec![Op { key, require: Require::default(), action }];
        store.propose(vec![Transaction { id, ops }]).await.expect("written");
    }

    #[tokio::test]
    async fn events_expire_after_their_last_update() {
        let (store, mut written) = (Local::default(), Written::default());
        let (hour, at) = (Duration::from_secs(3_600), |time: &str| format!("2026-01-01T{time}Z"));
        let now = |time: &str| at(time).parse::<Timestamp>().expect("a time");
        put(&store, "once", json!({"lastTimestamp": at("10:00:00")})).await;
        put(&store, "again", json!({"eventTime": at("10:00:00"), "series": {"lastObservedTime": at("10:40:00")}}))
            .await;
        put(&store, "wrong-clock", json!({"lastTimestamp": at("23:00:00")})).await;
        put(&store, "no-time", json!({})).await;
        let mut names = |time: &str| {
            let expired = expired(&store.state(), &mut written, now(time), hour);
            expired.into_iter().map(|op| op.key.name).collect::<Vec<_>>()
        };
        assert_eq!(names("10:59:00"), [""; 0]);
        assert_eq!(names("11:00:01"), ["once"]);
        assert_eq!(names("11:40:01"), ["again", "once"]);
        assert_eq!(
            names("12:00:00"),
            ["again", "no-time", "once", "wrong-clock"],
            "an hour after they were first seen"
        );
        put(&store, "once", json!({"lastTimestamp": at("11:30:00")})).await;
        let left = expired(&store.state(), &mut written, now("12:00:00"), hour);
        assert_eq!(left.len(), 3, "one was written again");
    }
}
