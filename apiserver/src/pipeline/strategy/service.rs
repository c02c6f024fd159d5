//! Allocates the cluster IPs and node ports of Services. The store rejects a duplicate claim, and the losing write
//! allocates again.
//! <https://kubernetes.io/docs/concepts/services-networking/cluster-ip-allocation/>

use super::service_cidr::{STATIC_ADDRESSES, ServiceCidr, reserved};
use super::{DEFAULT, StorageStrategy};
use crate::pipeline::Api;
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, KindRow, Reason, rng};
use kubus_schema::causes;
use kubus_storage::state::claims::{address, node_port};
use kubus_storage::state::{Key, State};
use kubus_validation::strategy::service::families::{self, IPV4, IPV6, family};
use kubus_validation::strategy::service::{NO_ADDRESS, kind, needs_address, needs_health_port, needs_node_ports};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

const FIRST_PORT: i64 = 30_000;
const LAST_PORT: i64 = 32_767;
/// Size of the lower band of node ports, which dynamic allocation uses last.
const STATIC_PORTS: i64 = 86;

pub const STRATEGY: StorageStrategy =
    StorageStrategy { complete: Some(allocate), creates_on_update: true, returns_deleted_object: true, ..DEFAULT };

fn allocate(_: &Api, state: &State, service: &Value) -> Result<Option<Value>, ApiError> {
    Ok(match complete(&kubus_proto::kinds::service::ROW, state, service, rng::random)? {
        Cow::Owned(allocated) => Some(allocated),
        Cow::Borrowed(_) => None,
    })
}

/// Allocates what the Service lacks. Fails with 422 if it requests an address or port that is taken or out of range.
/// `random` selects where the search starts.
fn complete<'a>(
    row: &KindRow,
    state: &State,
    object: &'a Value,
    mut random: impl FnMut() -> u64,
) -> Result<Cow<'a, Value>, ApiError> {
    let text = |key: &str| object["metadata"][key].as_str().unwrap_or_default();
    let key = Key::new(row.resource_key(), text("namespace"), text("name"));
    let allocator = Allocator { state, key: &key };
    let mut service = Cow::Borrowed(object);
    let mut wrong = allocator.assign_families(&mut service);
    allocator.allocate_addresses(&mut service, &mut random, &mut wrong)?;
    allocator.allocate_ports(&mut service, &mut random, &mut wrong)?;
    if wrong.is_empty() {
        return Ok(service);
    }
    Err(ApiError::invalid("", row.kind, &key.name, wrong))
}

/// Allocates addresses and ports for one Service.
struct Allocator<'a> {
    state: &'a State,
    key: &'a Key,
}

impl Allocator<'_> {
    fn is_free(&self, claim: &str) -> bool {
        self.state.holder(claim).is_none_or(|holder| holder == self.key)
    }

    fn assign_families(&self, service: &mut Cow<'_, Value>) -> Vec<Cause> {
        if !needs_address(kind(service)) {
            return Vec::new();
        }
        let old = self.state.get(self.key).and_then(|old| old.decode().ok()).unwrap_or_default();
        let mut whole = service.as_ref().clone();
        let wrong = families::settle(&mut whole, &old, ServiceCidr::of(self.state, true).is_some());
        if whole != **service {
            *service = Cow::Owned(whole);
        }
        wrong
    }

    /// Allocates an address for each IP family that has none.
    fn allocate_addresses(
        &self,
        service: &mut Cow<'_, Value>,
        random: &mut impl FnMut() -> u64,
        wrong: &mut Vec<Cause>,
    ) -> Result<(), ApiError> {
        if !wrong.is_empty() || !needs_address(kind(service)) || service["spec"]["clusterIP"] == NO_ADDRESS {
            return Ok(());
        }
        let texts = |key: &str| -> Vec<String> {
            let all = service["spec"][key].as_array().into_iter().flatten();
            all.filter_map(|text| text.as_str().map(str::to_owned)).collect()
        };
        let (chosen, families) = (texts("clusterIPs"), texts("ipFamilies"));
        for ip in &chosen {
            if let Some(why) = self.refuse_address(ip) {
                let detail = format!("failed to allocate IP {ip}: {why}");
                wrong.push(causes::invalid("spec.clusterIPs", json!(chosen), detail));
            }
        }
        let mut all = chosen.clone();
        for family in families.iter().skip(chosen.len()) {
            all.push(self.any_address(family == IPV6, random())?);
        }
        if all != chosen {
            let spec = &mut service.to_mut()["spec"];
            spec["clusterIP"] = json!(all[0]);
            spec["clusterIPs"] = json!(all);
        }
        Ok(())
    }

    fn refuse_address(&self, ip: &str) -> Option<String> {
        let parsed: Option<IpAddr> = ip.parse().ok();
        let ranges = || ServiceCidr::all(self.state, parsed.is_some_and(|ip| family(ip) != IPV4));
        // A Service keeps its address when the range is deleted.
        let is_own = self.state.holder(&address(ip)) == Some(self.key);
        if is_own || parsed.is_some_and(|parsed| ranges().any(|range| range.has(parsed))) {
            return (!self.is_free(&address(ip))).then(|| "provided IP is already allocated".to_owned());
        }
        let range = ranges().map(|range| range.to_string()).collect::<Vec<_>>().join(", ");
        Some(format!("the provided IP ({ip}) is not in the valid range. The range of valid IPs is {range}"))
    }

    fn any_address(&self, is_ipv6: bool, random: u64) -> Result<String, ApiError> {
        let reserved = reserved(self.state);
        let found = ServiceCidr::all(self.state, is_ipv6).filter(|range| range.last() > 0).find_map(|range| {
            let text = |number: u64| range.address(number).to_string();
            let last = range.last();
            let is_taken = |number| reserved.contains(&range.address(number)) || !self.is_free(&address(&text(number)));
            search(1, STATIC_ADDRESSES.min(last), last, random, is_taken).map(text)
        });
        found.ok_or_else(|| full("serviceIP"))
    }

    fn allocate_ports(
        &self,
        service: &mut Cow<'_, Value>,
        random: &mut impl FnMut() -> u64,
        wrong: &mut Vec<Cause>,
    ) -> Result<(), ApiError> {
        let mut own: Vec<i64> = Vec::new();
        if needs_node_ports(service) {
            let ports: Vec<Value> = service["spec"]["ports"].as_array().cloned().unwrap_or_default();
            let chosen = |port: &Value| port["nodePort"].as_i64().filter(|number| *number != 0);
            own = ports.iter().filter_map(chosen).collect();
            for (i, number) in ports.iter().enumerate().filter_map(|(i, port)| Some((i, chosen(port)?))) {
                wrong.extend(
                    self.refuse_port(number)
                        .map(|why| causes::invalid(format!("spec.ports[{i}].nodePort"), number, why)),
                );
            }
            // Entries that differ only in protocol share a node port.
            let mut given: BTreeMap<i64, i64> =
                ports.iter().filter_map(|port| Some((port["port"].as_i64()?, chosen(port)?))).collect();
            for (i, port) in ports.iter().enumerate().filter(|(_, port)| chosen(port).is_none()) {
                let number = port["port"].as_i64().unwrap_or_default();
                let node = match given.get(&number) {
                    Some(node) => *node,
                    None => self.any_port(&own, random())?,
                };
                given.insert(number, node);
                own.push(node);
                service.to_mut()["spec"]["ports"][i]["nodePort"] = json!(node);
            }
        }
        if needs_health_port(service) {
            match service["spec"]["healthCheckNodePort"].as_i64().unwrap_or(0) {
                0 => {
                    let port = self.any_port(&own, random())?;
                    service.to_mut()["spec"]["healthCheckNodePort"] = json!(port);
                }
                chosen => wrong.extend(
                    self.refuse_port(chosen).map(|why| causes::invalid("spec.healthCheckNodePort", chosen, why)),
                ),
            }
        }
        Ok(())
    }

    fn refuse_port(&self, port: i64) -> Option<String> {
        if !(FIRST_PORT..=LAST_PORT).contains(&port) {
            let range = format!("The range of valid ports is {FIRST_PORT}-{LAST_PORT}");
            return Some(format!("provided port is not in the valid range. {range}"));
        }
        (!self.is_free(&node_port(port))).then(|| "provided port is already allocated".to_owned())
    }

    fn any_port(&self, own: &[i64], random: u64) -> Result<i64, ApiError> {
        let number = |number: u64| i64::try_from(number).unwrap_or_default();
        let taken = |port: u64| own.contains(&number(port)) || !self.is_free(&node_port(number(port)));
        let (first, last) = (FIRST_PORT.unsigned_abs(), LAST_PORT.unsigned_abs());
        let found = search(first, first + STATIC_PORTS.unsigned_abs(), last, random, taken);
        found.map(number).ok_or_else(|| full("nodePort"))
    }
}

/// Finds a free number: in `preferred..=last` from a random start, or else in `first..preferred`.
fn search(first: u64, preferred: u64, last: u64, random: u64, taken: impl Fn(u64) -> bool) -> Option<u64> {
    let count = last - preferred + 1;
    let start = random % count;
    let later = (0..count).map(|i| preferred + (start + i) % count);
    later.chain(first..preferred).find(|number| !taken(*number))
}

fn full(what: &str) -> ApiError {
    let message = format!("Internal error occurred: failed to allocate a {what}: range is full");
    ApiError::new(Reason::InternalError, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::service;
    use kubus_storage::state::{Action, Command, Draft, Op, RequestId, Require, Transaction};

    fn key(name: &str) -> Key {
        Key::new(service::ROW.resource_key(), "n", name)
    }

    fn completed(state: &State, spec: Value) -> Result<Value, ApiError> {
        let object = json!({"metadata": {"name": "s", "namespace": "n"}, "spec": spec});
        complete(&service::ROW, state, &object, || 0).map(|service| service["spec"].clone())
    }

    /// A state in which another service holds these.
    fn holding(ip: &str, port: i64) -> State {
        let object = json!({"metadata": {"name": "other", "namespace": "n"},
            "spec": {"clusterIPs": [ip], "ports": [{"nodePort": port}]}});
        let draft = Draft::encode(&service::ROW, &object).expect("encodes");
        let op = Op { key: key("other"), require: Require::default(), action: Action::Put(draft) };
        let id = RequestId { request: uuid::Uuid::new_v4(), part: 0 };
        let mut state = State::default();
        state.apply(Command { transactions: vec![Transaction { id, ops: vec![op] }], now_ms: 0 });
        state
    }

    #[test]
    fn addresses_and_ports_are_given_out() {
        let state = holding("10.96.1.0", 30_086);
        let port = |name: &str, port: i64| json!({"name": name, "port": port});
        let spec = completed(&state, json!({"type": "ClusterIP", "ports": [port("a", 80)]})).expect("completed");
        assert_eq!((&spec["clusterIP"], &spec["clusterIPs"]), (&json!("10.96.1.1"), &json!(["10.96.1.1"])));
        assert_eq!((&spec["ipFamilies"], &spec["ipFamilyPolicy"]), (&json!(["IPv4"]), &json!("SingleStack")));
        assert_eq!(spec["ports"][0]["nodePort"], Value::Null);
        let ports = json!([port("a", 80), port("b", 53), port("c", 53), {"name": "d", "port": 1, "nodePort": 30_087}]);
        let spec = completed(&state, json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": ports}));
        let spec = spec.expect("completed");
        let given: Vec<i64> = (0..4).filter_map(|i| spec["ports"][i]["nodePort"].as_i64()).collect();
        assert_eq!((given, &spec["healthCheckNodePort"]), (vec![30_088, 30_089, 30_089, 30_087], &json!(30_090)));
        for spec in [
            json!({"type": "ExternalName", "externalName": "a"}),
            json!({"type": "ClusterIP", "clusterIP": "None", "clusterIPs": ["None"], "ipFamilies": ["IPv4"],
                "ipFamilyPolicy": "SingleStack"}),
            json!({"type": "LoadBalancer", "clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.9"], "ipFamilies": ["IPv4"],
                "ipFamilyPolicy": "SingleStack", "allocateLoadBalancerNodePorts": false, "ports": [{"port": 80}]}),
        ] {
            assert_eq!(completed(&state, spec.clone()).expect("completed"), spec);
        }
    }

    #[test]
    fn what_is_taken_or_out_of_range_is_refused() {
        let state = holding("10.96.0.9", 30_000);
        let chosen = |ip: &str, port: i64| json!({"type": "NodePort", "clusterIP": ip, "clusterIPs": [ip], "ports": [{"port": 80, "nodePort": port}]});
        for (spec, expected) in [
            (
                chosen("10.96.0.9", 30_000),
                "Service \"s\" is invalid: [spec.clusterIPs: Invalid value: [\"10.96.0.9\"]: failed to allocate IP \
                 10.96.0.9: provided IP is already allocated, spec.ports[0].nodePort: Invalid value: 30000: provided port is \
                 already allocated]",
            ),
            (
                chosen("1.2.3.4", 80),
                "Service \"s\" is invalid: [spec.clusterIPs: Invalid value: [\"1.2.3.4\"]: failed to allocate IP 1.2.3.4: \
                 the provided IP (1.2.3.4) is not in the valid range. The range of valid IPs is 10.96.0.0/12, \
                 spec.ports[0].nodePort: Invalid value: 80: provided port is not in the valid range. The range of valid \
                 ports is 30000-32767]",
            ),
        ] {
            assert_eq!(completed(&state, spec).expect_err("refused").message, expected);
        }
        // A service that has them keeps them.
        let object = json!({"metadata": {"name": "other", "namespace": "n"}, "spec": chosen("10.96.0.9", 30_000)});
        assert!(complete(&service::ROW, &state, &object, || 0).is_ok());
    }

    #[test]
    fn a_search_ends() {
        assert_eq!(search(1, 3, 5, 1, |_| false), Some(4));
        assert_eq!(search(1, 3, 5, 1, |n| n == 4), Some(5));
        assert_eq!(search(1, 3, 5, 1, |n| n >= 3), Some(1));
        assert_eq!(search(1, 3, 5, 1, |_| true), None);
    }
}
