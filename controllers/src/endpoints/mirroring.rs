//! Mirrors manually managed Endpoints into EndpointSlices, because nodes read only those.
//! <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/#endpointslice-mirroring>

use super::packing::{self, Group, Owner};
use super::{MANAGED_BY, selector};
use crate::control_planes;
use crate::controller::{Controller, Observation, Watch, controller_key, no_first_keys, own_key};
use crate::informer::Index;
use crate::object::{self, Key};
use crate::plan::{Action, Plan, Step, Target};
use k8s_openapi::api::core::v1::{EndpointAddress, Endpoints};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort};
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::kinds::{endpoint_slice, endpoints, service};

/// The `managed-by` label value of this controller's slices.
const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Label of Endpoints that are not to be mirrored.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Annotation of Endpoints that are only a lock of an election.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
/// Most endpoints of a slice: hand-made Endpoints change rarely.
const LIMIT: usize = 1_000;

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "endpointslicemirroring",
    watches: &[
        Watch { row: Some(&service::ROW), keys: own_key },
        Watch { row: Some(&endpoints::ROW), keys: own_key },
        Watch { row: Some(&endpoint_slice::ROW), keys: |_, change| controller_key(&endpoints::ROW, change) },
    ],
    plan: reconcile,
    workers: 2,
    first_keys: no_first_keys,
};

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(endpoints) = o.caches.endpoints.get(key).filter(|e| !object::is_deleting(&e.metadata)) else {
        return plan;
    };
    if !o.in_flight.is_empty() || o.caches.is_terminating(&key.namespace) {
        return plan;
    }
    let existing = o.caches.endpoint_slices.select(&Index::Owner(object::uid(&endpoints.metadata).to_owned()));
    let existing: Vec<_> = existing.into_iter().filter(|slice| packing::is_managed_by(slice, MANAGER)).collect();
    let has_service = o.caches.services.get(key).is_some_and(|service| selector(&service).is_none());
    if !has_service || !is_mirrored(&endpoints) {
        for slice in &existing {
            let target = Target::any_version(&endpoint_slice::ROW, &slice.metadata);
            plan.act(Action::Delete { target, grace_seconds: None, propagation: None });
        }
        return plan;
    }
    let mut labels = endpoints.metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_LABEL.to_owned(), key.name.clone());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    let owner = Owner { row: &endpoints::ROW, metadata: &endpoints.metadata, labels, limit: LIMIT };
    // Clients read the API's slice by its Service's name. One under another name stays until that exists.
    let groups = groups(&endpoints);
    let needs_name =
        *key == control_planes::service() && !groups.is_empty() && o.caches.endpoint_slices.get(key).is_none();
    packing::write(&owner, groups, if needs_name { &[] } else { &existing }, o.seed, &mut plan);
    if needs_name && let Some(Step { action: Action::Create { name, object, .. }, .. }) = plan.steps.first_mut() {
        name.clone_from(&key.name);
        object["metadata"]["name"] = key.name.as_str().into();
        object["metadata"].as_object_mut().and_then(|metadata| metadata.remove("generateName"));
    }
    plan
}

fn is_mirrored(endpoints: &Endpoints) -> bool {
    let has = |map: &Option<std::collections::BTreeMap<String, String>>, key: &str, value: Option<&str>| {
        map.as_ref().and_then(|map| map.get(key)).is_some_and(|found| value.is_none_or(|value| value == found))
    };
    !has(&endpoints.metadata.labels, SKIP, Some("true")) && !has(&endpoints.metadata.annotations, LEADER, None)
}

/// The subsets as groups of one family each.
fn groups(endpoints: &Endpoints) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for subset in endpoints.subsets.iter().flatten() {
        let ports: Vec<EndpointPort> = subset
            .ports
            .iter()
            .flatten()
            .map(|port| EndpointPort {
                name: Some(port.name.clone().unwrap_or_default()),
                port: Some(port.port),
                protocol: port.protocol.clone(),
                app_protocol: port.app_protocol.clone(),
            })
            .collect();
        let ready = subset.addresses.iter().flatten().map(|address| (address, true));
        let others = subset.not_ready_addresses.iter().flatten().map(|address| (address, false));
        for (address, is_ready) in ready.chain(others) {
            let family = if address.ip.contains(':') { "IPv6" } else { "IPv4" };
            let endpoint = endpoint(address, is_ready);
            match groups.iter_mut().find(|group| group.family == family && group.ports == ports) {
                Some(group) => group.endpoints.push(endpoint),
                None => {
                    groups.push(Group { family: family.to_owned(), ports: ports.clone(), endpoints: vec![endpoint] })
                }
            }
        }
    }
    groups
}

fn endpoint(address: &EndpointAddress, is_ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![address.ip.clone()],
        conditions: Some(EndpointConditions { ready: Some(is_ready), ..EndpointConditions::default() }),
        hostname: address.hostname.clone(),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}
