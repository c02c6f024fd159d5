//! The Multi-Cluster Services API. Each member gets a ServiceImport and a Service for every exported name. That Service
//! selects the member's own pods, so it works without the hub, and has the others' endpoints while none of those is ready.

use super::copies::Copy;
use super::status::{condition, has_conditions};
use super::{Blocked, Cluster, Operation, Plan};
use crate::api::IMPORT_LABEL;
use crate::body::{Body, digest};
use crate::client::Propagation;
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::{Key, Object, of_kind, with_prefix};
use crate::views::{EndpointSlice, ImportCluster, Node, Service, ServiceImport, ServicePort};
use ipnet::IpNet;
use kubus_manifest::json::remove_nulls;
use kubus_proto::IMPORTED_SUFFIX;
use kubus_proto::endpoints::SERVICE_LABEL;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const NAME_LIMIT: usize = 63 - IMPORTED_SUFFIX.len();
const MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "federation.kubus.io";

struct Export<'a> {
    cluster: &'a Cluster<'a>,
    object: &'a Object,
    service: &'a Object,
}

/// A reason and a message.
type Fault = (&'static str, String);

pub fn plan(plan: &mut Plan<'_>) {
    let view = plan.view;
    let members: Vec<_> =
        view.clusters.iter().filter(|cluster| cluster.spec.multi_cluster_services && cluster.is_ready()).collect();
    let mut exports = BTreeMap::<&Key, Vec<Export<'_>>>::new();
    for cluster in &members {
        let overlap = std::cell::LazyCell::new(|| members.iter().find_map(|other| overlap(cluster, other)));
        for (key, object) in of_kind(&cluster.mirror.objects, Kind::ServiceExport) {
            match exported(plan, cluster, key).and_then(|service| overlap.clone().map_or(Ok(service), Err)) {
                Ok(service) => exports.entry(key).or_default().push(Export { cluster, object, service }),
                Err(fault) => report(plan, cluster, key, object, Some(fault), None),
            }
        }
    }
    for (key, mut exports) in exports {
        // The oldest export decides the type and the ports.
        exports.sort_by_key(|export| export.object.meta.creation_timestamp.as_str());
        let problems: Vec<String> =
            members.iter().filter_map(|cluster| import(plan, cluster, key, &exports).err()).collect();
        let first = exports[0].service;
        let name = exports[0].cluster.name;
        let conflict = match problems.first() {
            Some(problem) => Some(("ImportFailed", problem.clone())),
            None if exports.iter().any(|own| is_headless(own.service) != is_headless(first)) => {
                Some(("TypeConflict", format!("not all exports are headless; the type in {name} is used")))
            }
            None if exports.iter().any(|own| ports(own.service) != ports(first)) => {
                Some(("PortConflict", format!("the exports have different ports; those in {name} are used")))
            }
            None => None,
        };
        exports.iter().for_each(|own| report(plan, own.cluster, key, own.object, None, conflict.clone()));
    }
    // An unreachable member's pods may still serve the others.
    let is_known =
        view.clusters.iter().all(|cluster| !cluster.spec.multi_cluster_services || cluster.state != State::Unreachable);
    for cluster in members.iter().filter(|_| is_known) {
        let all = [Kind::Service, Kind::ServiceImport, Kind::EndpointSlice]
            .map(|kind| of_kind(&cluster.mirror.objects, kind));
        for (key, object) in all.into_iter().flatten().filter(|(_, object)| object.is_of_hub(view.id)) {
            // The member's own EndpointSlices inherit the Service's labels.
            let is_written = key.kind != Kind::EndpointSlice || object.label(MANAGER_LABEL) == Some(MANAGER);
            if is_written
                && object.label(IMPORT_LABEL).is_some()
                && !plan.wanted.contains_key(&(cluster.name, key.clone()))
            {
                plan.delete(cluster.name, object, Propagation::Background);
            }
        }
    }
}

fn exported<'a>(plan: &Plan<'a>, cluster: &Cluster<'a>, key: &Key) -> Result<&'a Object, Fault> {
    let selects_pods = |service: Service| !service.spec.selector.is_empty() && service.spec.r#type != "ExternalName";
    match cluster.get(&key.with_kind(Kind::Service)) {
        _ if !plan.is_shared(cluster, &key.namespace) => {
            Err(("NamespaceNotShared", "share the namespace with: kubus federation join --share-namespaces".to_owned()))
        }
        None => Err(("NoService", "there is no Service with this name".to_owned())),
        Some(service) if !selects_pods(service.view()) => {
            Err(("InvalidServiceType", "only a Service that selects pods can be exported".to_owned()))
        }
        Some(_) if key.name.len() > NAME_LIMIT => Err(("NameTooLong", format!("the limit is {NAME_LIMIT} characters"))),
        Some(service) => Ok(service),
    }
}

/// Why the pods of one cluster cannot be told from those of another, if they cannot.
fn overlap(one: &Cluster<'_>, other: &Cluster<'_>) -> Option<Fault> {
    let ranges = |cluster: &Cluster<'_>| {
        let all = of_kind(&cluster.mirror.objects, Kind::Node).flat_map(|(_, node)| node.view::<Node>().spec.pod_cidrs);
        IpNet::aggregate(&all.filter_map(|range| range.parse().ok()).collect())
    };
    let (own, others) = (ranges(one), ranges(other));
    if own.is_empty() {
        return Some(("NoPodCIDR", format!("the nodes of {} have no pod CIDR; create it with --pod-cidr", one.name)));
    }
    let pairs = own.iter().flat_map(|own| others.iter().map(move |other| (own, other)));
    let (own, theirs) =
        pairs.filter(|_| one.name != other.name).find(|(own, other)| own.contains(*other) || other.contains(*own))?;
    Some(("OverlappingCIDRs", format!("the pod CIDR {own} of {} overlaps {theirs} of {}", one.name, other.name)))
}

fn is_headless(service: &Object) -> bool {
    service.view::<Service>().is_headless()
}

/// A Service's ports, with only the fields that its clients see.
fn ports(service: &Object) -> Vec<ServicePort> {
    let ports = service.view::<Service>().spec.ports;
    ports.into_iter().map(|port| ServicePort { target_port: Value::Null, ..port }).collect()
}

fn slices<'a>(cluster: &Cluster<'a>, service: &Key) -> impl Iterator<Item = (&'a Key, &'a Object)> {
    let first = Key::new(Kind::EndpointSlice, &service.namespace, &service.name);
    // The controller begins their names with the Service's.
    let near = with_prefix(&cluster.mirror.objects, first);
    near.filter(|(_, slice)| slice.label(SERVICE_LABEL) == Some(&service.name))
}

fn import<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, key: &Key, exports: &[Export<'a>]) -> Result<(), String> {
    let reachable: Vec<_> = exports
        .iter()
        .filter(|own| own.cluster.name == cluster.name || overlap(own.cluster, cluster).is_none())
        .collect();
    if !plan.is_shared(cluster, &key.namespace) || reachable.is_empty() {
        return Ok(());
    }
    let put = |plan: &mut Plan<'a>, own: &Key, mut object: Value| {
        object["metadata"]["labels"][IMPORT_LABEL] = key.name.as_str().into();
        remove_nulls(&mut object);
        plan.keep(cluster, own.clone());
        let copy = Copy::new(own.clone(), Arc::new(Body::new(own.kind, &own.namespace, object)), None);
        let problem = plan.put(cluster, &copy).err().and_then(Blocked::problem);
        problem.map_or(Ok(()), |problem| Err(format!("{own} in {}: {problem}", cluster.name)))
    };
    let first = exports[0].service;
    let local = exports.iter().find(|own| own.cluster.name == cluster.name);
    let service_key = Key::new(Kind::Service, &key.namespace, &format!("{}{IMPORTED_SUFFIX}", key.name));
    let oldest = first.view::<Service>().spec;
    let local_spec = local.map(|local| local.service.view::<Service>().spec);
    let mut local_ports = ports(first);
    for port in &mut local_ports {
        let same = local_spec.iter().flat_map(|spec| &spec.ports).find(|same| same.name == port.name);
        port.target_port = same.map(|same| same.target_port.clone()).unwrap_or_default();
    }
    let spec = json!({"selector": local_spec.map(|spec| spec.selector), "ports": local_ports,
        "clusterIP": is_headless(first).then_some("None"),
        "sessionAffinity": oldest.session_affinity, "sessionAffinityConfig": oldest.session_affinity_config});
    put(plan, &service_key, json!({"spec": spec}))?;

    let addresses =
        cluster.get(&service_key).into_iter().flat_map(|service| service.view::<Service>().spec.cluster_ips);
    let addresses: Vec<String> = addresses.filter(|address| address != "None").collect();
    let spec = json!({"type": if is_headless(first) { "Headless" } else { "ClusterSetIP" }, "ports": ports(first),
        "ips": addresses,
        "sessionAffinity": oldest.session_affinity, "sessionAffinityConfig": oldest.session_affinity_config});
    let import_key = key.with_kind(Kind::ServiceImport);
    put(plan, &import_key, json!({"spec": spec}))?;
    let clusters: Vec<_> =
        reachable.iter().map(|export| ImportCluster { cluster: export.cluster.name.to_owned() }).collect();
    if cluster.get(&import_key).is_some_and(|import| import.view::<ServiceImport>().status.clusters != clusters) {
        plan.write(cluster.name, &import_key, Operation::PatchStatus(json!({"status": {"clusters": clusters}})));
    }

    let local_slices = local.into_iter().flat_map(|_| slices(cluster, key));
    let mut local_endpoints = local_slices.flat_map(|(_, slice)| slice.view::<EndpointSlice>().endpoints);
    // The clients of a headless Service look for all of its pods. Those of pods that are about to go need the others first.
    let is_handing_over = plan.handing_over.contains(&(cluster.name, key.namespace.clone()));
    if !is_headless(first)
        && !is_handing_over
        && local_endpoints.any(|endpoint| endpoint.conditions.and_then(|conditions| conditions.ready) != Some(false))
    {
        return Ok(());
    }
    for remote in reachable.iter().map(|own| own.cluster).filter(|remote| remote.name != cluster.name) {
        for (source, slice) in slices(remote, key) {
            let name = format!("{}-{}", key.name, digest(&format!("{}/{}", remote.name, source.name)));
            let EndpointSlice { address_type, ports, endpoints } = slice.view();
            let labels = json!({SERVICE_LABEL: service_key.name, MANAGER_LABEL: MANAGER,
                "multicluster.kubernetes.io/source-cluster": remote.name});
            let copy = json!({"metadata": {"labels": labels}, "addressType": address_type, "ports": ports, "endpoints": endpoints});
            put(plan, &Key::new(Kind::EndpointSlice, &key.namespace, &name), copy)?;
        }
    }
    Ok(())
}

fn report<'a>(
    plan: &mut Plan<'a>,
    cluster: &Cluster<'a>,
    key: &Key,
    export: &Object,
    invalid: Option<Fault>,
    conflict: Option<Fault>,
) {
    let conditions =
        [("Valid", invalid.is_none(), invalid, "Valid"), ("Conflict", conflict.is_some(), conflict, "NoConflicts")];
    let conditions = conditions.into_iter().map(|(name, is_true, fault, otherwise)| {
        let (reason, message) = fault.unwrap_or((otherwise, String::new()));
        condition(export, name, is_true, reason, &message, plan.view.now)
    });
    let conditions: Vec<_> = conditions.collect();
    if !has_conditions(export, &conditions) {
        plan.write(cluster.name, key, Operation::PatchStatus(json!({"status": {"conditions": conditions}})));
    }
}
