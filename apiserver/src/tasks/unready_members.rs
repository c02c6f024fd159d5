//! Tracks which members cannot serve. The leader names them in an annotation of the list of control planes, from which
//! the controller manager maintains the endpoints of the `kubernetes` Service.

use crate::pipeline::Api;
use kubus_os::starvation::stretch;
use kubus_proto::join::{CONTROL_PLANES, UNREADY_ANNOTATION};
use kubus_proto::kinds::config_map;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_storage::raft::Replica;
use kubus_storage::state::Key;
use kubus_storage::store::Consensus;
use kubus_storage::{member_ids, poll_readiness};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Pause between polls.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same for a member that is alone and ready. Each poll wakes the NATS server, and no endpoint depends on it.
const ALONE_INTERVAL: Duration = Duration::from_secs(10);
/// Consecutive failed polls after which a member is unready.
const FAILURES_LIMIT: u32 = 3;
/// Namespace of the list of control planes.
const NAMESPACE: &str = "kube-system";

/// What the polls have shown.
#[derive(Default)]
struct Polls {
    /// Consecutive failures of each member.
    failures: BTreeMap<u64, u32>,
}

impl Polls {
    fn record(&mut self, responses: &[(u64, bool)]) {
        let before = std::mem::take(self);
        for &(id, is_ready) in responses {
            let failures =
                if is_ready { 0 } else { before.failures.get(&id).map_or(1, |count| count.saturating_add(1)) };
            self.failures.insert(id, failures);
        }
    }

    fn is_alone_and_ready(&self, members: &[u64]) -> bool {
        matches!(members, [only] if self.failures.get(only) == Some(&0))
    }

    fn unready(&self) -> BTreeSet<u64> {
        self.failures.iter().filter(|(_, count)| **count >= FAILURES_LIMIT).map(|(id, _)| *id).collect()
    }

    /// The value that the annotation of `list` should have.
    fn annotation(&self, list: &Value) -> Option<String> {
        let annotated = list["metadata"]["annotations"][UNREADY_ANNOTATION].as_str().unwrap_or_default();
        let is_unready = |id: &&String| match id.parse::<u64>().map(|id| self.failures.get(&id)) {
            // The entry with the next id.
            Err(_) | Ok(Some(0)) => false,
            // A leader that has just started continues from its predecessor's result.
            Ok(Some(count)) => *count >= FAILURES_LIMIT || annotated.split(',').any(|known| known == id.as_str()),
            // It is joining or being repaired.
            Ok(None) => true,
        };
        let ids = list["data"].as_object()?.iter().map(|(id, _)| id);
        let unready: Vec<&str> = ids.filter(is_unready).map(String::as_str).collect();
        (!unready.is_empty()).then(|| unready.join(","))
    }
}

/// Polls the members until it is dropped, and publishes the unready ones in `unready`.
pub(crate) async fn run(api: Api, replica: Arc<Replica>, unready: watch::Sender<BTreeSet<u64>>) {
    let (mut polls, key) = (Polls::default(), Key::new(config_map::ROW.resource_key(), NAMESPACE, CONTROL_PLANES));
    let mut polled = Instant::now();
    loop {
        tokio::time::sleep(stretch(INTERVAL)).await;
        // A cluster on one machine has no list.
        let has_list = api.current().get(&key).is_some();
        if !has_list && polls.is_alone_and_ready(&member_ids(&replica)) && polled.elapsed() < ALONE_INTERVAL {
            continue;
        }
        polls.record(&poll_readiness(&replica).await);
        polled = Instant::now();
        let now = polls.unready();
        if *unready.borrow() != now {
            tracing::warn!(unready = ?now, "the set of members that cannot serve has changed");
            unready.send_replace(now);
        }
        let list = api.current().get(&key).and_then(|list| list.decode().ok());
        let Some(list) = list.filter(|_| replica.is_leader()) else { continue };
        let wanted = polls.annotation(&list);
        if list["metadata"]["annotations"][UNREADY_ANNOTATION].as_str() != wanted.as_deref() {
            let patch = json!({"metadata": {"annotations": {UNREADY_ANNOTATION: wanted}}});
            let mut request =
                ApiRequest::new(Method::Patch, ResourcePath::of(&config_map::ROW, NAMESPACE, CONTROL_PLANES, ""));
            request.content_type = "application/merge-patch+json".to_owned();
            request.body = codec::encode(&patch).unwrap_or_default().into();
            let code = api.handle("admin", request).await.code;
            if code != 200 {
                tracing::warn!(code, "cannot record the members that cannot serve; retrying");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The annotation after each poll of member 2, starting from `annotated`.
    fn annotations(annotated: Option<&str>, responses: &[bool]) -> Vec<String> {
        let data = json!({"1": "192.0.2.1", "2": "192.0.2.2", "next": "3"});
        let mut list = json!({"metadata": {"annotations": {UNREADY_ANNOTATION: annotated}}, "data": data});
        let mut polls = Polls::default();
        let poll = |response: &bool| {
            polls.record(&[(1, true), (2, *response)]);
            let annotation = polls.annotation(&list);
            list["metadata"]["annotations"][UNREADY_ANNOTATION] = json!(annotation);
            annotation.unwrap_or_default()
        };
        responses.iter().map(poll).collect()
    }

    #[test]
    fn a_member_is_unready_from_its_third_failure_in_a_row_until_it_recovers() {
        let (up, down) = (true, false);
        assert_eq!(annotations(None, &[down, down, up, down, down, down, up]), ["", "", "", "", "", "2", ""]);
        assert_eq!(annotations(Some("2"), &[down, up]), ["2", ""], "after a change of leader");
    }

    #[test]
    fn polls_slow_down_only_for_a_single_member_that_is_ready() {
        let mut polls = Polls::default();
        assert!(!polls.is_alone_and_ready(&[1]), "not polled yet");
        polls.record(&[(1, true)]);
        assert!(polls.is_alone_and_ready(&[1]));
        assert!(!polls.is_alone_and_ready(&[1, 2]));
        polls.record(&[(1, false)]);
        assert!(!polls.is_alone_and_ready(&[1]));
    }

    #[test]
    fn a_listed_host_outside_raft_is_unready() {
        let mut polls = Polls::default();
        polls.record(&[(1, true)]);
        assert_eq!(polls.annotation(&json!({"data": {"1": "192.0.2.1", "4": "192.0.2.4"}})).as_deref(), Some("4"));
    }
}
