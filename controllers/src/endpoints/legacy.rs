//! Endpoints of services that select their pods: what `kubectl get endpoints` and older clients read.
//! <https://kubernetes.io/docs/concepts/services-networking/service/#endpoints>

use super::{HEADLESS, backends, is_headless, keys_of_pod, selector};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::informer::{Caches, Change};
use crate::object::{self, Key};
use crate::plan::{Action, Found, Lookup, Plan, Target};
use crate::pods;
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Pod, Service};
use kubus_proto::kinds::{endpoints, pod, service};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Label of Endpoints that this controller keeps, and its value.
const MANAGED_BY: (&str, &str) = ("endpoints.kubernetes.io/managed-by", "endpoint-controller");
/// Annotation of Endpoints that do not hold all there are.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Most addresses of one Endpoints.
const LIMIT: usize = 1_000;

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "endpoint",
    watches: &[
        Watch { row: Some(&service::ROW), keys: own_key },
        Watch { row: Some(&pod::ROW), keys: keys_of_pod },
        Watch { row: Some(&endpoints::ROW), keys: keys_of_endpoints },
    ],
    plan: reconcile,
    workers: 5,
    first_keys: no_first_keys,
};

/// Endpoints made by hand before their service are none of ours.
fn keys_of_endpoints(caches: &Caches, change: &Change) -> Vec<Key> {
    let is_ours = |key: &Key| {
        let labels = change.newest().and_then(|o| o.metadata().labels.as_ref());
        caches.services.get(key).is_some() || labels.is_some_and(|l| l.contains_key(MANAGED_BY.0))
    };
    own_key(caches, change).into_iter().filter(is_ours).collect()
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let existing = o.caches.endpoints.get(key);
    let mut plan = Plan::nothing();
    match o.caches.services.get(key) {
        _ if !o.in_flight.is_empty() || o.caches.is_terminating(&key.namespace) => {}
        Some(service) if selector(&service).is_some() && !object::is_deleting(&service.metadata) => {
            write(&service, &backends::of(o.caches, &service), existing.as_deref(), &mut plan);
        }
        Some(_) => {}
        None => {
            let Some(existing) = existing else { return plan };
            let lookup =
                Lookup::Object { row: &service::ROW, namespace: key.namespace.clone(), name: key.name.clone() };
            match o.live.get(&lookup) {
                None => plan.lookups.push(lookup),
                Some(Found::Missing) => {
                    let target = Target::exact(&endpoints::ROW, &existing.metadata);
                    plan.act(Action::Delete { target, grace_seconds: None, propagation: None });
                }
                Some(_) => {}
            }
        }
    }
    plan
}

/// Makes the Endpoints of a service name these pods.
fn write(service: &Service, pods: &[Arc<Pod>], existing: Option<&Endpoints>, plan: &mut Plan) {
    let (subsets, is_cut) = subsets(service, pods);
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    labels.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    let Key { namespace, name } = Key::of(&service.metadata);
    let Some(existing) = existing else {
        let annotations = is_cut.then(|| json!({OVER_CAPACITY: "truncated"}));
        let metadata = json!({"name": name, "namespace": namespace, "labels": labels, "annotations": annotations});
        let object = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata, "subsets": subsets});
        plan.act(Action::Create { row: &endpoints::ROW, namespace, name, object });
        return;
    };
    let mut patch = json!({});
    if existing.subsets.as_deref().unwrap_or_default() != subsets {
        patch["subsets"] = json!(subsets);
    }
    if let Some(labels) = object::difference(&existing.metadata.labels.clone().unwrap_or_default(), &labels) {
        patch["metadata"]["labels"] = labels;
    }
    if existing.metadata.annotations.as_ref().is_some_and(|a| a.contains_key(OVER_CAPACITY)) != is_cut {
        patch["metadata"]["annotations"][OVER_CAPACITY] = json!(is_cut.then_some("truncated"));
    }
    if patch.as_object().is_some_and(|fields| !fields.is_empty()) {
        plan.act(Action::Patch { target: Target::exact(&endpoints::ROW, &existing.metadata), subresource: "", patch });
    }
}

/// Addresses by the ports they have; whether some were left out because there are too many.
fn subsets(service: &Service, pods: &[Arc<Pod>]) -> (Vec<EndpointSubset>, bool) {
    let Some(spec) = &service.spec else { return (Vec::new(), false) };
    let family = backends::families(service)[0];
    let is_serving = backends::serving(service, pods, family);
    let publishes_all = spec.publish_not_ready_addresses == Some(true);
    let reachable = pods.iter().filter(|p| publishes_all || !object::is_deleting(&p.metadata));
    let mut reachable: Vec<_> = reachable.filter_map(|p| Some((backends::address(p, family)?, p))).collect();
    let is_cut = reachable.len() > LIMIT;
    reachable.sort_by_key(|(_, pod)| is_cut && !is_serving(pod));
    reachable.truncate(LIMIT);
    reachable.sort_by_key(|(ip, _)| ip.parse::<std::net::IpAddr>().ok());
    let mut by_ports: BTreeMap<String, EndpointSubset> = BTreeMap::new();
    for (ip, pod) in reachable {
        let address = EndpointAddress {
            ip: ip.to_owned(),
            hostname: backends::hostname(service, pod),
            node_name: pods::node_name(pod).map(str::to_owned),
            target_ref: Some(backends::reference(pod)),
        };
        let ports: Vec<EndpointPort> = ports(service, pod);
        if ports.is_empty() && !is_headless(service) {
            continue;
        }
        let subset = by_ports.entry(json!(ports).to_string()).or_default();
        subset.ports = Some(ports).filter(|ports| !ports.is_empty());
        let is_ready = publishes_all || is_serving(pod);
        let list = if is_ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
        list.get_or_insert_default().push(address);
    }
    (by_ports.into_values().collect(), is_cut)
}

fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let ports = ports.filter_map(|port| {
        Some(EndpointPort {
            name: port.name.clone().filter(|name| !name.is_empty()),
            port: backends::port(pod, port)?,
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
            app_protocol: port.app_protocol.clone(),
        })
    });
    let mut ports: Vec<_> = ports.collect();
    ports.sort_by(|a, b| (&a.name, a.port).cmp(&(&b.name, b.port)));
    ports
}
