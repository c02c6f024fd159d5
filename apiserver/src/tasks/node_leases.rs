//! The Leases in `kube-node-lease`. Nodes do not write them: each usage report counts as a renewal.
//!
//! A get or list shows the time of the latest report, from memory. Watchers see only what is stored, so the leader also
//! stores the renewals of many nodes at once, at a rate that does not grow with the cluster.

use crate::objects::{encode_for_response, encode_for_store, name_of, namespace_of};
use crate::pipeline::Api;
use crate::usage::UsageCache;
use jiff::Timestamp;
use kubus_proto::kinds::{lease, node};
use kubus_proto::time::timestamp;
use kubus_proto::usage::NodeUsage;
use kubus_proto::{KindRow, clock, rng};
use kubus_storage::state::{Action, Key, Object, Op, RequestId, Require, State, Transaction};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const NAMESPACE: &str = "kube-node-lease";
/// How often the leader looks for nodes without a Lease.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often it stores renewals. With the age of a report, this stays below a Lease's duration.
const ROUND_INTERVAL: Duration = Duration::from_secs(20);
/// The most Leases that are written at once.
const BATCH_COUNT: usize = 500;

/// Whether a request for this kind and namespace, which is empty for all, can return node Leases.
pub(crate) fn may_include(row: &KindRow, namespace: &str) -> bool {
    std::ptr::eq(row, &lease::ROW) && ["", NAMESPACE].contains(&namespace)
}

/// A Lease as a get or list shows it. Only that of a reporting node differs from the stored one.
pub(crate) fn renewed(stored: Arc<Object>, usage: &UsageCache) -> Arc<Object> {
    let renew = || {
        let mut lease = stored.decode().ok().filter(|lease| namespace_of(lease) == NAMESPACE)?;
        let report = usage.of(name_of(&lease), Instant::now())?;
        lease["spec"]["renewTime"] = renew_time(&report);
        let mut object = Object::clone(&stored);
        object.bytes = encode_for_response(&lease).ok()?;
        Some(Arc::new(object))
    };
    renew().unwrap_or(stored)
}

/// As with a kubelet, the time is the node's own.
fn renew_time(report: &NodeUsage) -> Value {
    format!("{:.6}", Timestamp::from_millisecond(report.at_ms).unwrap_or_default()).into()
}

/// Creates and renews the Leases while this API server leads. Returns when the store shuts down.
pub(crate) async fn run(api: Api, mut leadership: watch::Receiver<bool>, usage: Arc<UsageCache>) {
    let mut next_round = Instant::now();
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        let now = Instant::now();
        let renews = now >= next_round;
        let ops = plan(&api.current(), &usage.all(now), renews, clock::now());
        // One transaction each, so that a concurrent update of one Lease does not fail the others.
        let request = rng::uuid();
        let writes = (0..).zip(ops).map(|(part, op)| Transaction { id: RequestId { request, part }, ops: vec![op] });
        match api.propose(writes.collect()).await {
            Ok(_) if renews => next_round = now + ROUND_INTERVAL,
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "failed to write node Leases; retrying"),
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The writes for the nodes that report: missing Leases and, if it `renews`, those that were written longest ago.
fn plan(state: &State, reports: &[Arc<NodeUsage>], renews: bool, now: Timestamp) -> Vec<Op> {
    let mut due: Vec<_> = reports
        .iter()
        .filter_map(|report| {
            let key = Key::new(lease::ROW.resource_key(), NAMESPACE, report.node.as_str());
            let current = Some(state.get(&key)).filter(|current| renews || current.is_none())?;
            let node = state.get(&Key::new(node::ROW.resource_key(), "", report.node.as_str()))?;
            Some((key, current, &node.uid, report))
        })
        .collect();
    due.sort_by_key(|(_, current, ..)| current.map(|lease| lease.revision));
    // Where one round cannot renew all Leases they last longer, so that a watcher sees none of a live node expire.
    let duration_s = ROUND_INTERVAL.as_secs() * (1 + reports.len().div_ceil(BATCH_COUNT) as u64);
    let write = |(key, current, node_uid, report): (Key, Option<&Arc<Object>>, &String, &Arc<NodeUsage>)| {
        let mut lease = match current {
            Some(current) => current.decode().ok()?,
            None => json!({"apiVersion": lease::ROW.api_version(), "kind": lease::ROW.kind, "metadata": {
                "namespace": NAMESPACE, "name": report.node, "uid": rng::uuid(), "creationTimestamp": timestamp(now),
            }}),
        };
        if lease["spec"]["renewTime"] == renew_time(report) {
            return None;
        }
        // The garbage collector deletes the Lease with its Node.
        lease["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "Node", "name": report.node, "uid": node_uid}]);
        lease["spec"] =
            json!({"holderIdentity": report.node, "leaseDurationSeconds": duration_s, "renewTime": renew_time(report)});
        let require = current.map_or_else(Require::absent, |current| Require::revision(current.revision));
        Some(Op { key, require, action: Action::Put(encode_for_store(&lease::ROW, &lease).ok()?) })
    };
    due.into_iter().filter_map(write).take(BATCH_COUNT).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_storage::store::{Consensus, Local};

    async fn write(store: &Local, ops: Vec<Op>) -> usize {
        let (id, count) = (RequestId { request: rng::uuid(), part: 0 }, ops.len());
        store.propose(vec![Transaction { id, ops }]).await.expect("written");
        count
    }

    /// A store with the nodes `n0` and up.
    async fn store(nodes: usize) -> Local {
        let create = |name: String| {
            let draft =
                encode_for_store(&node::ROW, &json!({"metadata": {"name": name, "uid": "u"}})).expect("encodes");
            Op {
                key: Key::new(node::ROW.resource_key(), "", name),
                require: Require::absent(),
                action: Action::Put(draft),
            }
        };
        let store = Local::default();
        write(&store, (0..nodes).map(|n| create(format!("n{n}"))).collect()).await;
        store
    }

    fn report(node: usize, at_ms: i64) -> NodeUsage {
        NodeUsage { node: format!("n{node}"), at_ms, ..NodeUsage::default() }
    }

    async fn round(store: &Local, nodes: usize, at_ms: i64, renews: bool) -> usize {
        let reports: Vec<_> = (0..nodes).map(|node| Arc::new(report(node, at_ms))).collect();
        write(store, plan(&store.state(), &reports, renews, Timestamp::UNIX_EPOCH)).await
    }

    fn stored(store: &Local, node: usize) -> Arc<Object> {
        store.state().get(&Key::new(lease::ROW.resource_key(), NAMESPACE, format!("n{node}"))).expect("a Lease").clone()
    }

    #[tokio::test]
    async fn reports_renew_a_lease_for_readers_at_once_and_in_the_store_each_round() {
        let (store, usage) = (store(1).await, UsageCache::default());
        assert_eq!(round(&store, 2, 1_000, false).await, 1, "the second report has no Node");
        let read = || renewed(stored(&store, 0), &usage).decode().expect("decodes");
        let spec = |time| json!({"holderIdentity": "n0", "leaseDurationSeconds": 40, "renewTime": time});
        assert_eq!(read()["spec"], spec("1970-01-01T00:00:01.000000Z"));
        assert_eq!(read()["metadata"]["ownerReferences"][0]["uid"], "u");
        usage.put(report(0, 2_000), Instant::now());
        assert_eq!(round(&store, 1, 2_000, false).await, 0);
        assert_eq!(read()["spec"], spec("1970-01-01T00:00:02.000000Z"));
        assert_eq!(round(&store, 1, 2_000, true).await, 1);
        assert_eq!(round(&store, 1, 2_000, true).await, 0, "the node is silent");
    }

    #[tokio::test]
    async fn leases_of_a_large_cluster_take_turns_and_last_longer() {
        let nodes = 2 * BATCH_COUNT;
        let store = store(nodes).await;
        for at_ms in [1_000, 2_000, 3_000, 4_000] {
            assert_eq!(round(&store, nodes, at_ms, true).await, BATCH_COUNT);
        }
        for (node, second) in [(0, 3), (nodes - 1, 4)] {
            let spec = &stored(&store, node).decode().expect("decodes")["spec"];
            assert_eq!(spec["renewTime"], format!("1970-01-01T00:00:0{second}.000000Z"));
            assert_eq!(spec["leaseDurationSeconds"], 60);
        }
    }
}
