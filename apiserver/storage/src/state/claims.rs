//! Unique allocations, such as a Service's cluster IP. An object holds a claim until it is deleted or drops the claim.
//! `apply` rejects any other claimant, which resolves races between writers that picked the same value.

use super::{Key, State};
use kubus_proto::KindRow;
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;

/// The claims of one object, each a string such as `address/10.96.0.10`.
pub type Claims = Box<[Box<str>]>;

/// A kind whose objects claim something.
struct Claimant {
    group: &'static str,
    plural: &'static str,
    claims: fn(&Value) -> Vec<Box<str>>,
}

static CLAIMANTS: &[Claimant] = &[
    Claimant { group: "", plural: "services", claims: of_service },
    Claimant { group: "", plural: "nodes", claims: of_node },
];

/// The claims of an object of `row`'s kind.
pub(super) fn of(row: &KindRow, object: &Value) -> Claims {
    let claimant = CLAIMANTS.iter().find(|c| c.group == row.group && c.plural == row.plural);
    claimant.map(|claimant| (claimant.claims)(object)).unwrap_or_default().into()
}

/// The claim for a cluster IP, in canonical notation.
pub fn address(ip: &str) -> String {
    match ip.parse::<IpAddr>() {
        Ok(ip) => format!("address/{ip}"),
        Err(_) => format!("address/{ip}"),
    }
}

/// The claim for a node port.
pub fn node_port(port: i64) -> String {
    format!("node-port/{port}")
}

/// No two nodes may have the same pod CIDR.
fn of_node(node: &Value) -> Vec<Box<str>> {
    let ranges = node["spec"]["podCIDRs"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut all: Vec<Box<str>> = ranges.map(|range| format!("pod-range/{range}").into_boxed_str()).collect();
    all.sort();
    all.dedup();
    all
}

fn of_service(service: &Value) -> Vec<Box<str>> {
    let spec = &service["spec"];
    let ips = spec["clusterIPs"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let ips = ips.filter(|ip| *ip != "None").map(address);
    let ports = spec["ports"].as_array().into_iter().flatten().map(|port| &port["nodePort"]);
    let numbers = ports.chain([&spec["healthCheckNodePort"]]).filter_map(Value::as_i64).filter(|port| *port != 0);
    let mut all: Vec<Box<str>> = ips.chain(numbers.map(node_port)).map(String::into_boxed_str).collect();
    // A port may serve two protocols.
    all.sort();
    all.dedup();
    all
}

impl State {
    /// The object that holds `claim`.
    pub fn holder(&self, claim: &str) -> Option<&Key> {
        self.claims.get(claim).map(|key| &**key)
    }

    /// The first of `claims` that an object other than `key` holds.
    pub(super) fn taken<'a>(&self, key: &Key, claims: &'a Claims) -> Option<&'a str> {
        claims.iter().map(|claim| &**claim).find(|claim| self.holder(claim).is_some_and(|holder| holder != key))
    }

    /// Replaces the claims of `key`.
    pub(super) fn hold(&mut self, key: &Key, before: &[Box<str>], after: &[Box<str>]) {
        for claim in before {
            self.claims.remove(claim);
        }
        if after.is_empty() {
            return;
        }
        let key = Arc::new(key.clone());
        for claim in after {
            self.claims.insert(claim.clone(), key.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Action, Command, Conflict, Draft, Limits, Op, Outcome, RequestId, Require, Transaction};
    use kubus_proto::kinds::{node, service};
    use serde_json::json;

    fn put(name: &str, ip: &str, ports: &[i64]) -> Op {
        let ports: Vec<Value> = ports.iter().map(|port| json!({"nodePort": port})).collect();
        let object = json!({"metadata": {"name": name, "namespace": "n"},
            "spec": {"clusterIPs": [ip], "ports": ports}});
        let draft = Draft::encode(&service::ROW, &object).expect("encodes");
        let key = Key::new(service::ROW.resource_key(), "n", name);
        Op { key, require: Require::default(), action: Action::Put(draft) }
    }

    fn delete(name: &str) -> Op {
        Op { action: Action::Delete, ..put(name, "None", &[]) }
    }

    fn run(state: &mut State, ops: Vec<Op>) -> Option<Conflict> {
        let id = RequestId { request: uuid::Uuid::new_v4(), part: 0 };
        let command = Command { transactions: vec![Transaction { id, ops }], now_ms: 0 };
        match state.apply(command).outcomes.remove(0) {
            Outcome::Failed { conflict, .. } => Some(conflict),
            Outcome::Done { .. } | Outcome::Repeated { .. } => None,
        }
    }

    fn claimed(claim: &str) -> Option<Conflict> {
        Some(Conflict::Claimed { claim: claim.to_owned() })
    }

    #[test]
    fn nothing_is_held_twice() {
        let mut state = State::default();
        let steps = [
            (vec![put("a", "10.0.0.1", &[30_000, 30_000])], None),
            (vec![put("b", "10.0.0.1", &[])], claimed("address/10.0.0.1")),
            (vec![put("b", "10.0.0.2", &[30_000])], claimed("node-port/30000")),
            (vec![put("a", "10.0.0.1", &[30_001])], None),
            (vec![put("b", "10.0.0.2", &[30_000])], None),
            (vec![put("c", "None", &[]), put("d", "10.0.0.2", &[])], claimed("address/10.0.0.2")),
            (vec![delete("b"), put("d", "10.0.0.2", &[])], None),
            (vec![delete("a")], None),
            (vec![put("e", "10.0.0.1", &[30_001])], None),
            (vec![put("f", "fd00:0::1", &[])], None),
            (vec![put("g", "fd00::1", &[])], claimed("address/fd00::1")),
            (vec![delete("f")], None),
        ];
        for (i, (ops, expected)) in steps.into_iter().enumerate() {
            assert_eq!(run(&mut state, ops), expected, "step {i}");
        }
        let holder = |state: &State, claim: &str| state.holder(claim).map(|key| key.name.clone());
        assert_eq!(holder(&state, "address/10.0.0.2").as_deref(), Some("d"));
        assert_eq!((holder(&state, "node-port/30000"), state.claims.len()), (None, 3));
        let restored = State::restore(state.snapshot(), Limits::default()).expect("restores");
        assert_eq!(restored.claims, state.claims);
    }

    #[test]
    fn no_two_nodes_have_one_range() {
        let node = |name: &str, range: &str| {
            let object = json!({"metadata": {"name": name}, "spec": {"podCIDR": range, "podCIDRs": [range]}});
            let draft = Draft::encode(&node::ROW, &object).expect("encodes");
            Op {
                key: Key::new(node::ROW.resource_key(), "", name),
                require: Require::default(),
                action: Action::Put(draft),
            }
        };
        let mut state = State::default();
        assert_eq!(run(&mut state, vec![node("a", "10.244.0.0/24"), node("b", "10.244.1.0/24")]), None);
        assert_eq!(run(&mut state, vec![node("c", "10.244.0.0/24")]), claimed("pod-range/10.244.0.0/24"));
    }
}
