//! Selects the endpoints that serve a Service port, for both node agents and Ingress controllers.
//! <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/#conditions>

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use std::str::FromStr;

/// The label that names an EndpointSlice's Service.
pub const SERVICE_LABEL: &str = "kubernetes.io/service-name";
/// The default protocol of a port.
const DEFAULT_PROTOCOL: &str = "TCP";

/// The sorted, deduplicated endpoints of a Service port. `Address` selects the IP family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints<Address> {
    /// Ready endpoints.
    pub ready: Vec<(Address, u16)>,
    /// Terminating endpoints that still serve. They get connections only if none is ready.
    pub ending: Vec<(Address, u16)>,
}

impl<Address: FromStr + Ord> Endpoints<Address> {
    /// Collects the endpoints of the port with this name (empty if unnamed) and protocol that pass `is_wanted`.
    pub fn find(
        slices: &[&EndpointSlice],
        port: Option<&str>,
        protocol: Option<&str>,
        is_wanted: impl Fn(&Endpoint) -> bool,
    ) -> Self {
        let (mut ready, mut ending) = (Vec::new(), Vec::new());
        for slice in slices {
            let behind = slice.ports.iter().flatten().find(|behind| {
                behind.name.as_deref().unwrap_or_default() == port.unwrap_or_default()
                    && behind.protocol.as_deref().unwrap_or(DEFAULT_PROTOCOL) == protocol.unwrap_or(DEFAULT_PROTOCOL)
            });
            let Some(number) = behind.and_then(|behind| u16::try_from(behind.port?).ok()) else { continue };
            for endpoint in slice.endpoints.iter().flatten() {
                let found = match (is_ready(endpoint), still_serves(endpoint)) {
                    (true, _) => &mut ready,
                    (false, true) => &mut ending,
                    (false, false) => continue,
                };
                // An address of the other IP family fails to parse and is skipped.
                let address = endpoint.addresses.first().and_then(|address| address.parse().ok());
                found.extend(address.filter(|_| is_wanted(endpoint)).map(|address| (address, number)));
            }
        }
        for found in [&mut ready, &mut ending] {
            found.sort_unstable();
            found.dedup();
        }
        Self { ready, ending }
    }

    /// The ready endpoints or, if there are none, the terminating ones that still serve.
    /// <https://kubernetes.io/docs/reference/networking/virtual-ips/#traffic-to-terminating-endpoints>
    pub fn serving(self) -> Vec<(Address, u16)> {
        if self.ready.is_empty() { self.ending } else { self.ready }
    }
}

/// Whether an endpoint accepts new connections. A missing condition means ready.
pub fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true)
}

fn still_serves(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.is_some_and(|conditions| conditions.terminating == Some(true) && conditions.serving == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::net::{Ipv4Addr, Ipv6Addr};

    fn slice(family: &str, endpoints: Value) -> EndpointSlice {
        let ports = json!([{"name": "", "port": 8080}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
        let slice = json!({"metadata": {}, "addressType": family, "ports": ports, "endpoints": endpoints});
        serde_json::from_value(slice).expect("a slice")
    }

    fn endpoint(address: &str, conditions: Value) -> Value {
        json!({"addresses": [address], "conditions": conditions})
    }

    #[test]
    fn ready_endpoints_answer_and_else_those_that_end() {
        let ready = endpoint("10.0.0.1", json!({}));
        let ending = endpoint("10.0.0.2", json!({"ready": false, "serving": true, "terminating": true}));
        let unready = endpoint("10.0.0.3", json!({"ready": false, "serving": false}));
        let gone = endpoint("10.0.0.4", json!({"ready": false, "serving": false, "terminating": true}));
        for (endpoints, expected) in [
            (json!([ending, ready, unready, gone, ready]), vec!["10.0.0.1"]),
            (json!([ending, unready, gone]), vec!["10.0.0.2"]),
            (json!([unready, gone]), vec![]),
        ] {
            let slice = slice("IPv4", endpoints);
            let found = Endpoints::<Ipv4Addr>::find(&[&slice], None, None, |_| true).serving();
            let expected: Vec<_> = expected.into_iter().map(|a| (a.parse().expect("address"), 8080)).collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn ports_families_and_wishes_choose() {
        let four = slice("IPv4", json!([endpoint("10.0.0.1", json!({})), endpoint("10.0.0.2", json!({}))]));
        let six = slice("IPv6", json!([endpoint("fd00::1", json!({}))]));
        let slices = [&four, &six];
        let find = |port, protocol| Endpoints::<Ipv4Addr>::find(&slices, port, protocol, |_| true).ready.len();
        assert_eq!(find(Some("dns"), Some("UDP")), 2);
        assert_eq!((find(Some("dns"), None), find(Some("http"), None)), (0, 0));
        let first = |endpoint: &Endpoint| endpoint.addresses[0] == "10.0.0.1";
        assert_eq!(Endpoints::<Ipv4Addr>::find(&slices, None, None, first).ready.len(), 1);
        assert_eq!(
            Endpoints::<Ipv6Addr>::find(&slices, None, None, |_| true).ready,
            [(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1), 8080)]
        );
    }
}
