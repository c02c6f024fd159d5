//! Spreads endpoints over slices so that a change touches as few of them as it can: every node reads every change.

use super::MANAGED_BY;
use crate::object;
use crate::plan::{Action, Plan, Target};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::kinds::endpoint_slice;
use kubus_proto::rng::HashMap;
use kubus_proto::{KindRow, names};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Endpoints that can be in one slice: one family, the same ports.
#[derive(Clone, Debug)]
pub struct Group {
    /// `IPv4` or `IPv6`.
    pub family: String,
    /// Their ports.
    pub ports: Vec<EndpointPort>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
}

/// Whose slices they are.
pub struct Owner<'a> {
    /// Its kind.
    pub row: &'static KindRow,
    /// Its metadata.
    pub metadata: &'a ObjectMeta,
    /// Labels of its slices.
    pub labels: BTreeMap<String, String>,
    /// Most endpoints of a slice.
    pub limit: usize,
}

/// Identifies an endpoint regardless of its conditions.
fn identity(endpoint: &Endpoint) -> (String, String) {
    let uid = endpoint.target_ref.as_ref().and_then(|r| r.uid.clone()).unwrap_or_default();
    (uid, endpoint.addresses.first().cloned().unwrap_or_default())
}

/// Spreads `wanted` over slices that hold `existing`: those first, in their order, then new ones. What is in a slice stays
/// there; new endpoints go where something changes anyway, then where they all fit, then into slices of their own.
pub fn pack(existing: &[&[Endpoint]], wanted: Vec<Endpoint>, limit: usize) -> Vec<Vec<Endpoint>> {
    let order: Vec<_> = wanted.iter().map(identity).collect();
    let mut wanted: HashMap<_, _> = wanted.into_iter().map(|endpoint| (identity(&endpoint), endpoint)).collect();
    let keep = |slice: &&[Endpoint]| slice.iter().filter_map(|old| wanted.remove(&identity(old))).collect::<Vec<_>>();
    let mut packed: Vec<Vec<Endpoint>> = existing.iter().map(keep).collect();
    let mut left: Vec<Endpoint> = order.iter().filter_map(|id| wanted.remove(id)).collect();
    for (slice, old) in packed.iter_mut().zip(existing) {
        if slice.as_slice() != *old && !slice.is_empty() {
            let room = limit.saturating_sub(slice.len()).min(left.len());
            slice.extend(left.drain(..room));
        }
    }
    while !left.is_empty() {
        let fits = packed.iter_mut().filter(|slice| slice.len() + left.len() <= limit);
        if let Some(slice) = fits.max_by_key(|slice| slice.len()) {
            slice.append(&mut left);
        } else {
            packed.push(left.drain(..limit.min(left.len())).collect());
        }
    }
    packed
}

/// Reconciles an owner's slices with these groups. A family without endpoints keeps one empty slice as a placeholder.
pub fn write(owner: &Owner<'_>, groups: Vec<Group>, existing: &[Arc<EndpointSlice>], seed: u64, plan: &mut Plan) {
    let mut left: Vec<&Arc<EndpointSlice>> = existing.iter().collect();
    left.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let (empty, full): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.endpoints.is_empty());
    let mut number = 0;
    let mut create = |family: &str, ports: &[EndpointPort], endpoints: &[Endpoint], plan: &mut Plan| {
        number += 1;
        plan.act(new_slice(owner, family, ports, endpoints, seed.wrapping_add(number)));
    };
    for group in &full {
        let fits = |slice: &&Arc<EndpointSlice>| {
            slice.address_type == group.family && slice.ports.as_deref().unwrap_or_default() == group.ports
        };
        let (own, others): (Vec<_>, Vec<_>) = left.into_iter().partition(fits);
        left = others;
        let held: Vec<&[Endpoint]> = own.iter().map(|slice| slice.endpoints.as_deref().unwrap_or_default()).collect();
        let packed = pack(&held, group.endpoints.clone(), owner.limit);
        for (i, endpoints) in packed.iter().enumerate() {
            match own.get(i) {
                Some(slice) if endpoints.is_empty() => plan.act(delete(slice)),
                Some(slice) => update(owner, slice, &group.ports, endpoints, plan),
                None => create(&group.family, &group.ports, endpoints, plan),
            }
        }
    }
    for group in empty.iter().filter(|group| full.iter().all(|f| f.family != group.family)) {
        match left.iter().position(|slice| slice.address_type == group.family) {
            Some(place) => update(owner, left.remove(place), &[], &[], plan),
            None => create(&group.family, &[], &[], plan),
        }
    }
    left.into_iter().for_each(|slice| plan.act(delete(slice)));
}

fn delete(slice: &EndpointSlice) -> Action {
    let target = Target::any_version(&endpoint_slice::ROW, &slice.metadata);
    Action::Delete { target, grace_seconds: None, propagation: None }
}

fn update(owner: &Owner<'_>, slice: &EndpointSlice, ports: &[EndpointPort], endpoints: &[Endpoint], plan: &mut Plan) {
    let mut patch = json!({});
    if slice.endpoints.as_deref().unwrap_or_default() != endpoints {
        patch["endpoints"] = json!(endpoints);
    }
    if slice.ports.as_deref().unwrap_or_default() != ports {
        patch["ports"] = json!(ports);
    }
    let labels = slice.metadata.labels.clone().unwrap_or_default();
    if let Some(labels) = object::difference(&labels, &owner.labels) {
        patch["metadata"] = json!({"labels": labels});
    }
    if patch.as_object().is_some_and(|fields| !fields.is_empty()) {
        plan.act(Action::Patch {
            target: Target::exact(&endpoint_slice::ROW, &slice.metadata),
            subresource: "",
            patch,
        });
    }
}

fn new_slice(owner: &Owner<'_>, family: &str, ports: &[EndpointPort], endpoints: &[Endpoint], seed: u64) -> Action {
    let (namespace, prefix) =
        (object::namespace(owner.metadata).to_owned(), format!("{}-", object::name(owner.metadata)));
    let name = names::generate(&prefix, seed);
    let object = json!({
        "apiVersion": endpoint_slice::ROW.api_version(), "kind": endpoint_slice::ROW.kind,
        "metadata": {
            "name": name, "generateName": prefix, "namespace": namespace, "labels": owner.labels,
            "ownerReferences": [object::controller_reference(owner.row, owner.metadata)],
        },
        "addressType": family, "ports": ports, "endpoints": endpoints,
    });
    Action::Create { row: &endpoint_slice::ROW, namespace, name, object }
}

/// Whether a slice is managed by the controller of that name.
pub fn is_managed_by(slice: &EndpointSlice, manager: &str) -> bool {
    slice.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED_BY)).is_some_and(|by| by == manager)
}
