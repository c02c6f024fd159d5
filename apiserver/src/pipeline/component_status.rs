//! ComponentStatuses: the health of each control plane component.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/component-status-v1/>

use jiff::{SignedDuration, Timestamp};
use kubus_proto::kinds::lease;
use kubus_proto::server_status::ServerStatus;
use kubus_storage::state::{Key, State};
use serde_json::{Value, json};

/// The namespace of the leader election Leases.
const LEASE_NAMESPACE: &str = "kube-system";
/// The components that elect a leader, and their Leases.
const ELECTED: [(&str, &str); 2] = [("controller-manager", "kube-controller-manager"), ("scheduler", "kube-scheduler")];
/// The component name of the Raft store.
const STORE: &str = "store";

/// The status of every component at `now`.
pub(super) fn statuses(state: &State, server: &ServerStatus, now: Timestamp) -> Vec<Value> {
    let store = match (server.leader, server.read_only.as_str()) {
        (None, _) => Err("no leader is known".to_owned()),
        (Some(_), "") => Ok(()),
        (Some(_), why) => Err(why.to_owned()),
    };
    let elected = ELECTED.iter().map(|(component, lease)| (*component, leads(state, lease, now)));
    elected.chain([(STORE, store)]).map(|(component, health)| status(component, health)).collect()
}

/// Checks that the Lease `name` has a holder and has not expired.
fn leads(state: &State, name: &str, now: Timestamp) -> Result<(), String> {
    let key = Key::new(lease::ROW.resource_key(), LEASE_NAMESPACE, name);
    let lease = state.get(&key).and_then(|lease| lease.decode().ok()).unwrap_or_default();
    let spec = &lease["spec"];
    let renewed = spec["renewTime"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    let lasts = SignedDuration::from_secs(spec["leaseDurationSeconds"].as_i64().unwrap_or(0));
    match (spec["holderIdentity"].as_str().unwrap_or_default(), renewed) {
        ("", _) | (_, None) => Err("no leader is elected".to_owned()),
        (_, Some(renewed)) if renewed.saturating_add(lasts).is_ok_and(|end| end >= now) => Ok(()),
        (holder, Some(renewed)) => Err(format!("{holder} has not renewed its lease since {renewed}")),
    }
}

fn status(component: &str, health: Result<(), String>) -> Value {
    let condition = match health {
        Ok(()) => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Err(error) => json!({"type": "Healthy", "status": "False", "error": error}),
    };
    json!({"kind": "ComponentStatus", "apiVersion": "v1", "metadata": {"name": component}, "conditions": [condition]})
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_storage::state::{Action, Command, Draft, Op, RequestId, Require, Transaction};

    fn server(leader: Option<u64>, read_only: &str) -> ServerStatus {
        ServerStatus {
            id: 1,
            leader,
            term: 1,
            members: vec![1],
            last_applied: 1,
            revision: 1,
            read_only: read_only.to_owned(),
            memory_bytes: 0,
            cpu_us: 0,
            version: String::new(),
        }
    }

    #[test]
    fn a_part_is_well_while_its_leader_renews_its_lease() {
        let mut state = State::default();
        let lease = json!({"metadata": {"name": "kube-scheduler", "namespace": LEASE_NAMESPACE}, "spec": {"holderIdentity": "s1",
            "leaseDurationSeconds": 4, "renewTime": "1970-01-01T00:00:10.000000Z"}});
        let op = Op {
            key: Key::new(lease::ROW.resource_key(), LEASE_NAMESPACE, "kube-scheduler"),
            require: Require::default(),
            action: Action::Put(Draft::encode(&lease::ROW, &lease).expect("encodes")),
        };
        let id = RequestId { request: uuid::Uuid::new_v4(), part: 0 };
        state.apply(Command { transactions: vec![Transaction { id, ops: vec![op] }], now_ms: 0 });
        for (second, server, expected) in [
            (12, server(Some(1), ""), ["no leader is elected", "", ""]),
            (
                15,
                server(None, ""),
                [
                    "no leader is elected",
                    "s1 has not renewed its lease since 1970-01-01T00:00:10Z",
                    "no leader is known",
                ],
            ),
            (12, server(Some(1), "disk full"), ["no leader is elected", "", "disk full"]),
        ] {
            let now = Timestamp::from_second(second).expect("a time");
            let all = statuses(&state, &server, now);
            let errors: Vec<&str> =
                all.iter().map(|status| status["conditions"][0]["error"].as_str().unwrap_or_default()).collect();
            assert_eq!(errors, expected);
        }
    }
}
