//! Topology-aware routing: selects endpoints by the node and zone hints of their EndpointSlices. Pure.
//! <https://kubernetes.io/docs/reference/networking/virtual-ips/#traffic-distribution>

use super::frontend::NodeLocation;
use k8s_openapi::api::discovery::v1::Endpoint;
use kubus_proto::endpoints::is_ready;

/// Which endpoints a node uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those hinted for this node.
    Node,
    /// Those hinted for its zone.
    Zone,
    /// All of them.
    Anywhere,
}

impl Scope {
    /// The narrowest scope for which every ready endpoint has a hint and at least one matches `place`. Late hints thus
    /// never leave a node without endpoints.
    pub fn of<'a>(endpoints: impl Iterator<Item = &'a Endpoint> + Clone, place: &NodeLocation<'_>) -> Self {
        let ready = || endpoints.clone().filter(|endpoint| is_ready(endpoint));
        let holds = |reach: &Self| {
            ready().any(|endpoint| reach.includes(endpoint, place)) && ready().all(|endpoint| reach.has_hint(endpoint))
        };
        [Self::Node, Self::Zone].into_iter().find(holds).unwrap_or(Self::Anywhere)
    }

    fn has_hint(self, endpoint: &Endpoint) -> bool {
        let hints = endpoint.hints.as_ref();
        match self {
            Self::Node => hints.and_then(|hints| hints.for_nodes.as_ref()).is_some_and(|nodes| !nodes.is_empty()),
            Self::Zone => hints.and_then(|hints| hints.for_zones.as_ref()).is_some_and(|zones| !zones.is_empty()),
            Self::Anywhere => true,
        }
    }

    /// Whether connections from `place` go to an endpoint.
    pub fn includes(self, endpoint: &Endpoint, place: &NodeLocation<'_>) -> bool {
        let hints = endpoint.hints.as_ref();
        match self {
            Self::Node => hints.is_some_and(|h| h.for_nodes.iter().flatten().any(|node| node.name == place.node)),
            Self::Zone => hints.is_some_and(|h| h.for_zones.iter().flatten().any(|zone| zone.name == place.zone)),
            Self::Anywhere => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::collections::BTreeSet;

    #[test]
    fn hints_count_where_all_have_them_and_one_is_for_here() {
        let zone = |name: &str| json!({"forZones": [{"name": name}]});
        let node = |node: &str, zone: &str| json!({"forNodes": [{"name": node}], "forZones": [{"name": zone}]});
        let place = NodeLocation { node: "n1", addresses: &BTreeSet::new(), zone: "a" };
        let cases: [(Vec<Value>, Scope, usize); 6] = [
            (vec![zone("a"), zone("b")], Scope::Zone, 1),
            (vec![zone("b"), zone("b")], Scope::Anywhere, 2),
            (vec![zone("a"), json!({})], Scope::Anywhere, 2),
            (vec![node("n1", "a"), node("n2", "a")], Scope::Node, 1),
            (vec![node("n3", "a"), node("n2", "b")], Scope::Zone, 1),
            (vec![], Scope::Anywhere, 0),
        ];
        for (hints, reach, count) in cases {
            let endpoint = |hints: &Value| -> Endpoint {
                serde_json::from_value(json!({"addresses": ["10.0.0.1"], "hints": hints})).expect("an endpoint")
            };
            let endpoints: Vec<Endpoint> = hints.iter().map(endpoint).collect();
            assert_eq!(Scope::of(endpoints.iter(), &place), reach, "{hints:?}");
            assert_eq!(endpoints.iter().filter(|e| reach.includes(e, &place)).count(), count, "{hints:?}");
        }
    }
}
