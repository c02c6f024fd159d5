//! Adds the listeners of ListenerSets to the Gateways that allow them. Pure.
//! <https://gateway-api.sigs.k8s.io/geps/gep-1713/>

use super::listeners::{GatewayOutcome, ListenerOutcome, conflict, judge, reservation_fault};
use super::types::{ListenerSet, Object};
use super::{Endpoint, Resources};
use crate::rules::{Compiler, Subject, seniority};
use crate::table::Key;
use kubus_proto::gateway_api::GROUP;
use std::collections::BTreeMap;

pub const KIND: &str = "ListenerSet";

pub struct SetOutcome<'a> {
    pub key: &'a Key,
    pub object: &'a Object<ListenerSet>,
    pub is_allowed: bool,
}

/// The Gateway that the ListenerSet `key` names.
pub fn parent(resources: &Resources, key: &Key) -> Option<Key> {
    let parent = &resources.listener_sets.objects.get(key)?.spec.parent_ref;
    let namespace = parent.namespace.as_ref().unwrap_or(&key.0);
    parent.is(GROUP, "Gateway").then(|| (namespace.clone(), parent.name.clone()))
}

/// Returns the new listeners, the oldest first, by Gateway and position.
pub fn add<'a>(
    compiler: &mut Compiler<'_>,
    resources: &'a Resources,
    endpoint: &Endpoint,
    gateways: &mut BTreeMap<&'a Key, GatewayOutcome<'a>>,
) -> Vec<(Key, usize)> {
    let (mut all, mut added) = (Vec::from_iter(&resources.listener_sets.objects), Vec::new());
    all.sort_by_key(|&(_, set)| seniority(&set.metadata));
    for (key, object) in all {
        let Some(parent) = parent(resources, key) else { continue };
        let Some(gateway) = gateways.get_mut(&parent) else { continue };
        let namespaces = &gateway.object.spec.allowed_listeners.namespaces;
        let is_allowed = namespaces.from.is_some() && resources.selects(namespaces, &key.0, &parent.0);
        gateway.sets.push(SetOutcome { key, object, is_allowed });
        let subject = Subject::new(KIND, &object.metadata);
        for spec in object.spec.listeners.iter().filter(|_| is_allowed) {
            // Unlike within a Gateway, the earlier listener keeps its place.
            let mut earlier = gateway.listeners.iter().filter(|other| other.has_place());
            let conflict = reservation_fault(compiler, &subject, spec)
                .or_else(|| earlier.find_map(|other| conflict(spec, other.spec, endpoint)));
            let own = judge(&subject, spec, gateway.address, endpoint);
            let rejected = own.rejected.clone().filter(|_| conflict.is_none());
            added.push((parent.clone(), gateway.listeners.len()));
            gateway.listeners.push(ListenerOutcome { set: Some(key), conflict, rejected, ..own });
        }
    }
    added
}
