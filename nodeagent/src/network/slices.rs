//! A cache of EndpointSlices by Service. Unused fields are dropped, because there may be tens of thousands of
//! endpoints.

use super::cache::{Key, follow};
use crate::api::Change;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kubus_client::HasMetadata;
use kubus_proto::endpoints::{SERVICE_LABEL, is_ready};
use std::collections::{BTreeMap, BTreeSet};

/// A pod's state as an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointState {
    /// No Service routes to it.
    Unserved,
    /// It gets new connections.
    Served,
    /// It is terminating, and gets new connections only if there is no other endpoint.
    Terminating,
}

/// All slices. None is larger than a hundred endpoints or so, and most services have one.
#[derive(Debug, Default)]
pub struct Slices {
    known: BTreeMap<Key, EndpointSlice>,
    by_service: BTreeMap<Key, BTreeSet<String>>,
}

impl Slices {
    /// Applies a change and returns the affected Services.
    pub fn change(&mut self, change: Change<EndpointSlice>) -> BTreeSet<Key> {
        let change = match change {
            Change::All(all) => Change::All(all.into_iter().map(slim).collect()),
            Change::Applied(slice) => Change::Applied(slim(slice)),
            Change::Deleted(slice) => Change::Deleted(slice),
        };
        // A slice may move to another Service, which affects both.
        let named = match &change {
            Change::Applied(slice) | Change::Deleted(slice) => {
                vec![(slice.namespace().to_owned(), slice.name().to_owned())]
            }
            Change::All(_) => self.known.keys().cloned().collect(),
        };
        let before: BTreeMap<Key, Key> =
            named.into_iter().filter_map(|name| Some((name.clone(), service(self.known.get(&name)?)?))).collect();
        let mut services = BTreeSet::new();
        for name in follow(&mut self.known, change) {
            let now = self.known.get(&name).and_then(service);
            if let Some(before) = before.get(&name) {
                if let Some(names) = self.by_service.get_mut(before) {
                    names.remove(&name.1);
                    if names.is_empty() {
                        self.by_service.remove(before);
                    }
                }
                services.insert(before.clone());
            }
            if let Some(now) = now {
                self.by_service.entry(now.clone()).or_default().insert(name.1);
                services.insert(now);
            }
        }
        services
    }

    /// Those of a service.
    pub fn of(&self, service: &Key) -> Vec<&EndpointSlice> {
        let names = self.by_service.get(service).into_iter().flatten();
        names.filter_map(|name| self.known.get(&(service.0.clone(), name.clone()))).collect()
    }

    /// The state of the pod with this address in `namespace`.
    pub fn endpoint_state(&self, namespace: &str, address: &str) -> EndpointState {
        let own = self.known.range((namespace.to_owned(), String::new())..).take_while(|((of, _), _)| of == namespace);
        let endpoints = own.flat_map(|(_, slice)| slice.endpoints.iter().flatten());
        let mut found = EndpointState::Unserved;
        for endpoint in endpoints.filter(|endpoint| endpoint.addresses.iter().any(|own| own == address)) {
            let conditions = endpoint.conditions.as_ref();
            if conditions.and_then(|conditions| conditions.terminating) == Some(true) {
                found = EndpointState::Terminating;
            } else if is_ready(endpoint) {
                return EndpointState::Served;
            }
        }
        found
    }
}

/// The Service that a slice belongs to.
fn service(slice: &EndpointSlice) -> Option<Key> {
    Some((slice.namespace().to_owned(), slice.label(SERVICE_LABEL)?.to_owned()))
}

fn slim(mut slice: EndpointSlice) -> EndpointSlice {
    slice.metadata.annotations = None;
    slice.metadata.owner_references = None;
    for endpoint in slice.endpoints.iter_mut().flatten() {
        *endpoint = Endpoint { target_ref: None, deprecated_topology: None, zone: None, ..std::mem::take(endpoint) };
    }
    slice
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn slice(name: &str, service: &str, conditions: &Value) -> EndpointSlice {
        serde_json::from_value(json!({"metadata": {"name": name, "namespace": "a", "labels": {SERVICE_LABEL: service}},
            "addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"], "conditions": conditions,
            "targetRef": {"kind": "Pod"}}]}))
        .expect("a slice")
    }

    #[test]
    fn a_change_is_about_the_services_of_its_slices() {
        let key = |name: &str| ("a".to_owned(), name.to_owned());
        let (mut slices, none) = (Slices::default(), json!({}));
        let first = slices.change(Change::All(vec![slice("1", "web", &none), slice("2", "db", &none)]));
        assert_eq!(first, [key("web"), key("db")].into());
        assert_eq!(slices.of(&key("web")).len(), 1);
        assert!(slices.of(&key("web"))[0].endpoints.iter().flatten().all(|endpoint| endpoint.target_ref.is_none()));
        assert_eq!(slices.change(Change::Applied(slice("3", "web", &none))), [key("web")].into());
        assert_eq!(slices.change(Change::Applied(slice("3", "db", &none))), [key("web"), key("db")].into());
        assert_eq!((slices.of(&key("web")).len(), slices.of(&key("db")).len()), (1, 2));
        assert_eq!(slices.change(Change::Deleted(slice("3", "db", &none))), [key("db")].into());
        assert_eq!(slices.change(Change::All(vec![slice("2", "db", &none)])), [key("web")].into(), "db is as it was");
        assert!(slices.of(&key("web")).is_empty() && slices.by_service.len() == 1);
    }

    #[test]
    fn pods_that_end_are_spared() {
        for (conditions, expected) in [
            (json!({}), EndpointState::Served),
            (json!({"ready": true, "serving": true, "terminating": false}), EndpointState::Served),
            (json!({"ready": false, "serving": true, "terminating": true}), EndpointState::Terminating),
            // `publishNotReadyAddresses` also includes terminating pods.
            (json!({"ready": true, "serving": true, "terminating": true}), EndpointState::Terminating),
            (json!({"ready": false, "serving": false, "terminating": false}), EndpointState::Unserved),
        ] {
            let mut slices = Slices::default();
            slices.change(Change::Applied(slice("1", "web", &conditions)));
            assert_eq!(slices.endpoint_state("a", "10.0.0.1"), expected, "{conditions}");
            assert_eq!(slices.endpoint_state("b", "10.0.0.1"), EndpointState::Unserved);
            assert_eq!(slices.endpoint_state("a", "10.0.0.11"), EndpointState::Unserved);
        }
    }
}
