//! The cluster's DNS zone, stored by Service so that a change recomputes only that Service's records. Pure.

use super::records::{self, Lookup, QueryType, Records};
use super::service::{ServiceNames, pointers};
use crate::network::cache::Key;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// All DNS records of the cluster.
#[derive(Debug, Default)]
pub struct Zone {
    services: BTreeMap<Key, ServiceNames>,
    /// The Services that have a PTR record for each address. A pod may back several.
    addresses: HashMap<IpAddr, Vec<Arc<Key>>>,
}

impl Zone {
    /// Replaces the records of a Service; `None` removes them.
    pub fn set(&mut self, service: Key, names: Option<Records>) {
        for address in self.services.remove(&service).iter().flat_map(ServiceNames::addresses) {
            if let Some(known) = self.addresses.get_mut(&address) {
                known.retain(|key| **key != service);
                if known.is_empty() {
                    self.addresses.remove(&address);
                }
            }
        }
        if let Some(names) = names.and_then(|mut names| names.services.remove(&service)) {
            let key = Arc::new(service.clone());
            for address in names.addresses() {
                self.addresses.entry(address).or_default().push(key.clone());
            }
            self.services.insert(service, names);
        }
    }

    /// Looks up `name`, ignoring case and a trailing dot.
    pub fn lookup(&self, name: &str, wanted: QueryType) -> Lookup {
        let reverse = |address: IpAddr| {
            let keys = self.addresses.get(&address).into_iter().flatten();
            pointers(keys.filter_map(|key| self.services.get(&**key)), address)
        };
        records::lookup(&self.services, reverse, name, wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::RecordData;
    use super::*;
    use k8s_openapi::api::core::v1::Service;
    use k8s_openapi::api::discovery::v1::EndpointSlice;
    use serde_json::json;

    /// A headless service with one pod.
    fn headless(name: &str) -> (Key, Option<Records>) {
        let service: Service = serde_json::from_value(
            json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"clusterIP": "None"}}),
        )
        .expect("a service");
        let slice: EndpointSlice = serde_json::from_value(json!({"metadata": {}, "addressType": "IPv4",
            "endpoints": [{"addresses": ["10.0.0.1"], "hostname": "pod"}]}))
        .expect("a slice");
        let key = ("default".to_owned(), name.to_owned());
        (key.clone(), Some(Records::new([&service], &[(key, vec![&slice])].into())))
    }

    #[test]
    fn each_service_answers_for_its_names() {
        let mut all = Zone::default();
        for name in ["a", "b"] {
            let (key, names) = headless(name);
            all.set(key, names);
        }
        let known = |all: &Zone, name: &str, wanted| match all.lookup(name, wanted) {
            Lookup::Known(found) => Some(found.len()),
            Lookup::Unknown | Lookup::Foreign => None,
        };
        for (name, wanted, expected) in [
            ("a.default.svc.cluster.local", QueryType::Address, Some(1)),
            ("POD.b.default.svc.cluster.local.", QueryType::Address, Some(1)),
            ("other.b.default.svc.cluster.local", QueryType::Address, None),
            ("c.default.svc.cluster.local", QueryType::Address, None),
            ("default.svc.cluster.local", QueryType::Address, Some(0)),
            ("other.svc.cluster.local", QueryType::Address, None),
            ("10-1-2-3.other.pod.cluster.local", QueryType::Address, Some(1)),
            ("1.0.0.10.in-addr.arpa", QueryType::Name, Some(2)),
        ] {
            assert_eq!(known(&all, name, wanted), expected, "{name}");
        }
        for foreign in ["example.com", "a.default.svc.mycluster.local"] {
            assert_eq!(all.lookup(foreign, QueryType::Address), Lookup::Foreign, "{foreign}");
        }
        all.set(headless("a").0, None);
        let left = Lookup::Known(vec![RecordData::Name("pod.b.default.svc.cluster.local".to_owned())]);
        assert_eq!(all.lookup("1.0.0.10.in-addr.arpa", QueryType::Name), left);
        all.set(headless("b").0, None);
        assert_eq!(all.lookup("1.0.0.10.in-addr.arpa", QueryType::Name), Lookup::Foreign);
    }
}
