//! Keeps NetworkPolicies from shutting out the built-in Ingress controller, where they admitted the source's. Pure.

use super::objection::Objection;
use super::selection::{Rewrite, Selection};
use super::{title, traefik};
use crate::mapping::{Object, label};
use crate::offsite::restore::namespace::target::{NAMESPACES, NODES, Target};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicySpec};
use kubus_api::references;
use kubus_client::HasMetadata;
use kubus_proto::ingress_pods;
use kubus_proto::network_policy::{Member, Namespaces, includes};
use kubus_proto::selector::Selector;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// How policies select the built-in controller.
const HOME: &str = "kube-system";
const LABEL: (&str, &str) = ("app.kubernetes.io/name", "kubus-ingress");

type Labels = BTreeMap<String, String>;

/// Those of a pod, or of a workload's pods.
fn pod_labels(workload: &Object) -> Labels {
    let json = workload.json();
    let labels = &json.pointer("/spec/template").unwrap_or(json)["metadata"]["labels"];
    serde_json::from_value(labels.clone()).unwrap_or_default()
}

pub fn selects(service: &Object, workload: &Object) -> bool {
    let selector = service.service_spec().and_then(|spec| spec.selector.as_ref()).filter(|wanted| !wanted.is_empty());
    service.namespace() == workload.namespace()
        && selector.is_some_and(|wanted| Selector::from_map(wanted).matches(&pod_labels(workload)))
}

/// The labels of these Namespaces. Those in `names` exist even if an export lacks them.
fn namespaces<'a>(objects: impl Iterator<Item = &'a Object>, names: &[&str]) -> Namespaces {
    let mut all: Namespaces = names.iter().map(|name| ((*name).to_owned(), Labels::new())).collect();
    all.extend(objects.map(|object| (object.name().to_owned(), object.meta().labels.clone().unwrap_or_default())));
    for (name, labels) in &mut all {
        labels.insert(NAME_LABEL.to_owned(), name.clone());
    }
    all
}

/// The addresses of a node itself.
fn host_addresses(node: &Node) -> Vec<Ipv4Addr> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter_map(|entry| entry.address.parse().ok()).collect()
}

/// An address that stands for the pods of a node.
fn pod_address(node: &Node) -> Option<Ipv4Addr> {
    node.spec.as_ref()?.pod_cidr.as_ref()?.split('/').next()?.parse().ok()
}

/// The spec of a policy that isolates its pods in this direction.
fn isolating<'a>(policy: &'a Object, direction: &str) -> Option<&'a NetworkPolicySpec> {
    let spec = policy.typed::<NetworkPolicy>()?.spec.as_ref()?;
    let types = spec.policy_types.as_deref().unwrap_or_default();
    (types.is_empty() || types.iter().any(|kind| kind == direction)).then_some(spec)
}

/// Some pods, with the labels of their namespaces.
struct Pods {
    members: Vec<Member>,
    namespaces: Namespaces,
}

impl Pods {
    /// On any of the source's nodes.
    fn traefik(selection: &Selection) -> Self {
        let workloads = traefik::workloads(selection);
        let mut members = Vec::new();
        let at = |address| Member { address: Some(address), ..Member::default() };
        for workload in &workloads {
            // No selector matches a pod in its host's network.
            if workload.pod_spec().is_some_and(|pod| pod.host_network == Some(true)) {
                members.extend(selection.all::<Node>().flat_map(host_addresses).map(at));
            } else {
                let namespace = workload.namespace().to_owned();
                members.push(Member { namespace, labels: pod_labels(workload), ..Member::default() });
                members.extend(selection.all::<Node>().filter_map(pod_address).map(at));
            }
        }
        let homes = Vec::from_iter(workloads.iter().map(|workload| workload.namespace()));
        Self { members, namespaces: namespaces(selection.of_kind("Namespace"), &homes) }
    }

    /// The built-in controller, as every cluster has it.
    fn built_in() -> Self {
        let mut namespaces = namespaces(std::iter::empty(), &[HOME]);
        let mut members = ingress_pods(&mut namespaces);
        members.retain(|member| member.namespace == HOME);
        Self { members, namespaces }
    }

    /// The built-in controller with this cluster's addresses, and with the labels of ingress-nginx if it has those here.
    fn built_in_here(selection: &Selection, target: &Target) -> Self {
        let imported = selection.objects().filter(|object| object.builtin_kind() == "Namespace");
        let mut namespaces = namespaces(imported.chain(target.list(NAMESPACES)), &[HOME]);
        let mut members = ingress_pods(&mut namespaces);
        for node in target.list(NODES).filter_map(Object::typed::<Node>) {
            let addresses = host_addresses(node).into_iter().chain(pod_address(node));
            members.extend(addresses.map(|address| Member { address: Some(address), ..Member::default() }));
        }
        Self { members, namespaces }
    }

    fn is_in(&self, peer: &NetworkPolicyPeer, policy: &Object) -> bool {
        self.members.iter().any(|member| includes(peer, policy.namespace(), member, &self.namespaces))
    }

    /// Whether a rule with these peers applies to one of them. One without peers applies to all.
    fn match_rule(&self, peers: Option<&[NetworkPolicyPeer]>, policy: &Object) -> bool {
        let peers = peers.unwrap_or_default();
        peers.is_empty() || peers.iter().any(|peer| self.is_in(peer, policy))
    }
}

/// Adds a policy beside each that admitted Traefik. A change to the original would not outlast its next `helm upgrade`.
pub fn admit_controller(selection: &Selection) -> Rewrite {
    let traefik = Pods::traefik(selection);
    let built_in = Pods::built_in();
    let mut rewrite = Rewrite::default();
    for policy in selection.objects().filter(|object| object.builtin_kind() == "NetworkPolicy") {
        let companion = companion(policy, &traefik, &built_in);
        if let Some(companion) =
            companion.filter(|new| selection.find(new.kind(), new.namespace(), new.name()).is_none())
        {
            rewrite.add(
                companion,
                vec![format!("it admits the built-in controller where {} admits Traefik", label(policy))],
            );
        }
        let rules = isolating(policy, "Egress").into_iter().flat_map(|spec| spec.egress.iter().flatten());
        let mut peers = rules.flat_map(|rule| rule.to.iter().flatten()).filter(|peer| peer.ip_block.is_none());
        // A peer that selects both is one for a whole namespace, as for DNS.
        if peers.any(|peer| traefik.is_in(peer, policy) && !built_in.is_in(peer, policy)) {
            let text = "it lets its pods connect to Traefik; to let them reach Ingresses here, add an ipBlock with the hosts' addresses";
            rewrite.add_objection(title(policy), Objection::new("egress", text));
        }
    }
    rewrite
}

/// The policy that admits only the built-in controller, to the pods and ports to which `policy` admits Traefik.
fn companion(policy: &Object, traefik: &Pods, built_in: &Pods) -> Option<Object> {
    let spec = isolating(policy, "Ingress")?;
    let peer = json!({"namespaceSelector": {"matchLabels": {NAME_LABEL: HOME}}, "podSelector": {"matchLabels": {LABEL.0: LABEL.1}}});
    let mut rules: Vec<Value> = Vec::new();
    for rule in spec.ingress.iter().flatten() {
        if traefik.match_rule(rule.from.as_deref(), policy) && !built_in.match_rule(rule.from.as_deref(), policy) {
            rules.push(json!({"from": [peer], "ports": rule.ports}));
        }
    }
    if rules.is_empty() {
        return None;
    }
    let mut companion = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": format!("{}-{}", policy.name(), LABEL.1), "namespace": policy.namespace()},
        "spec": {"podSelector": spec.pod_selector.clone().unwrap_or_default(), "policyTypes": ["Ingress"], "ingress": rules}});
    // Alone, it would keep isolating the pods.
    if !policy.uid().is_empty() {
        companion["metadata"]["ownerReferences"] = json!([{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "name": policy.name(), "uid": policy.uid()}]);
    }
    kubus_manifest::remove_nulls(&mut companion);
    Some(companion.into())
}

/// The objection to an Ingress with pods that the imported policies isolate, without admitting the built-in controller.
pub fn objection(ingress: &Object, selection: &Selection, target: &Target) -> Option<Objection> {
    let neighbours = || selection.objects().filter(|object| object.namespace() == ingress.namespace());
    let policies = Vec::from_iter(neighbours().filter_map(|policy| Some((policy, isolating(policy, "Ingress")?))));
    if policies.is_empty() {
        return None;
    }
    let controller = Pods::built_in_here(selection, target);
    let named = references::find("Ingress", ingress.namespace(), ingress.json());
    let services = named.iter().filter(|found| found.kind == "Service");
    for service in services.filter_map(|found| selection.item("Service", &found.namespace, &found.name)) {
        for workload in neighbours().filter(|workload| workload.pod_spec().is_some() && selects(service, workload)) {
            let labels = pod_labels(workload);
            let applying = Vec::from_iter(policies.iter().filter(|(_, spec)| {
                let selector = spec.pod_selector.clone().unwrap_or_default();
                Selector::from_label_selector(&selector).is_ok_and(|selector| selector.matches(&labels))
            }));
            let is_admitted = applying.iter().any(|(policy, spec)| {
                spec.ingress.iter().flatten().any(|rule| controller.match_rule(rule.from.as_deref(), policy))
            });
            if !is_admitted && let Some((policy, _)) = applying.first() {
                let text = format!(
                    "{} would keep its requests from {}; admit the built-in controller, which has the label {}={} in {HOME}",
                    label(policy),
                    label(workload),
                    LABEL.0,
                    LABEL.1
                );
                return Some(Objection::new("policy", text));
            }
        }
    }
    None
}
