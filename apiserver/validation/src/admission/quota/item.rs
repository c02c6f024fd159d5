//! What one object uses of a quota, and the scopes that it is in.

use super::super::{Amounts, decoded};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, Pod, PodAffinityTerm, PodSpec, ScopedResourceSelectorRequirement as Scope, Service,
    ServiceSpec,
};
use kubus_proto::json::{items, text};
use kubus_proto::pod::{is_finished, quantities};
use kubus_proto::pod_resources::{PodResources, QosClass, add};
use kubus_proto::quantity::Quantity;
use kubus_proto::storage::class_of_claim;
use kubus_proto::{KindRow, codec};
use serde_json::Value;

/// Core resources that are also counted without the `count/` prefix.
const PLAIN_COUNTS: [&str; 7] =
    ["configmaps", "persistentvolumeclaims", "pods", "replicationcontrollers", "resourcequotas", "secrets", "services"];
/// Resources whose bare name means `requests.<name>`.
pub(super) const OLD_NAMES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
pub(super) const HUGE_PAGES: &str = "hugepages-";
/// What follows a DeviceClass in the name of its quota.
pub(super) const DEVICES: &str = ".deviceclass.resource.k8s.io/devices";
/// A request for all devices counts as the most that a claim can be allocated.
const ALL_DEVICES: i64 = 32;

/// An object as quotas see it.
pub struct Item<'a> {
    pub(super) row: &'a KindRow,
    content: Content,
    /// A pod that should be gone by now. Its node may be lost, and its replacement needs the quota.
    is_overdue: bool,
}

enum Content {
    Pod(Box<Pod>),
    Service(Box<Service>),
    Claim(Box<PersistentVolumeClaim>),
    /// A ResourceClaim, whose type is not worth compiling for one field.
    Devices(Value),
    /// Objects of other kinds are only counted.
    None,
}

impl<'a> Item<'a> {
    /// From an object in JSON.
    pub fn of(row: &'a KindRow, object: &Value) -> Self {
        Self::stored(row, || codec::encode(object).unwrap_or_default())
    }

    /// From an object in MessagePack, which is loaded only if its content matters.
    pub fn stored<B: AsRef<[u8]>>(row: &'a KindRow, load: impl FnOnce() -> B) -> Self {
        let content = match (row.group, row.plural) {
            ("", "pods") => Content::Pod(Box::new(decoded(load().as_ref()))),
            ("", "services") => Content::Service(Box::new(decoded(load().as_ref()))),
            ("", "persistentvolumeclaims") => Content::Claim(Box::new(decoded(load().as_ref()))),
            ("resource.k8s.io", "resourceclaims") => Content::Devices(decoded(load().as_ref())),
            _ => Content::None,
        };
        Self { row, content, is_overdue: false }
    }

    /// The object as it counts at `now`.
    pub fn at(mut self, now: Timestamp) -> Self {
        if let Content::Pod(pod) = &self.content
            && let Some(deletion) = &pod.metadata.deletion_timestamp
            && let Some(grace) = pod.metadata.deletion_grace_period_seconds
        {
            // Kubernetes adds the grace period although the timestamp already includes it.
            self.is_overdue = now.duration_since(deletion.0) > SignedDuration::from_secs(grace);
        }
        self
    }

    /// The object as a write asks for it: that an earlier resize was infeasible does not make the next one free.
    pub fn requested(mut self) -> Self {
        if let Content::Pod(pod) = &mut self.content {
            pod.status.iter_mut().for_each(|status| status.conditions = None);
        }
        self
    }

    pub(super) fn pod_spec(&self) -> Option<&PodSpec> {
        if let Content::Pod(pod) = &self.content { pod.spec.as_ref() } else { None }
    }

    /// What it uses, by the names that quotas limit.
    pub(super) fn usage(&self) -> Amounts {
        let mut usage = match &self.content {
            Content::Pod(pod) if is_finished(pod) || self.is_overdue => {
                return Amounts::from([(count_name(self.row), whole(1))]);
            }
            Content::Pod(pod) => of_pod(pod),
            Content::Service(service) => service.spec.as_ref().map(of_service).unwrap_or_default(),
            Content::Claim(claim) => of_claim(claim),
            Content::Devices(claim) => of_devices(claim),
            Content::None => Amounts::new(),
        };
        usage.insert(count_name(self.row), whole(1));
        if self.row.group.is_empty() && PLAIN_COUNTS.contains(&self.row.plural) {
            usage.insert(self.row.plural.to_owned(), whole(1));
        }
        usage
    }

    /// `VolumeAttributesClass` applies to claims, and the other scopes to pods.
    pub(super) fn is_in(&self, scope: &Scope) -> bool {
        match &self.content {
            Content::Claim(claim) => scope.scope_name == "VolumeAttributesClass" && selects(scope, &classes_of(claim)),
            _ => self.pod_spec().is_some_and(|spec| is_pod_in(spec, scope)),
        }
    }
}

/// The object count name of any kind: `count/<resource>[.<group>]`.
pub(super) fn count_name(row: &KindRow) -> String {
    if row.group.is_empty() { format!("count/{}", row.plural) } else { format!("count/{}.{}", row.plural, row.group) }
}

fn whole(count: i64) -> Quantity {
    Quantity::from_milli(count.saturating_mul(1000))
}

/// A pod that shrinks frees its quota only once its node has resized it.
fn of_pod(pod: &Pod) -> Amounts {
    let resources = PodResources::in_use(pod);
    let limits = resources.limits().into_iter().filter(|(name, _)| OLD_NAMES.contains(&name.as_str()));
    let mut usage: Amounts = limits.map(|(name, amount)| (format!("limits.{name}"), amount)).collect();
    for (name, amount) in resources.requests() {
        usage.insert(format!("requests.{name}"), amount);
        if OLD_NAMES.contains(&name.as_str()) || name.starts_with(HUGE_PAGES) {
            usage.insert(name, amount);
        }
    }
    usage
}

fn of_service(spec: &ServiceSpec) -> Amounts {
    let balanced = spec.type_.as_deref() == Some("LoadBalancer");
    let allocates =
        spec.type_.as_deref() == Some("NodePort") || balanced && spec.allocate_load_balancer_node_ports != Some(false);
    let node_ports = spec.ports.iter().flatten().filter(|port| allocates || balanced && port.node_port > Some(0));
    let mut usage = Amounts::from([
        ("services.loadbalancers".to_owned(), whole(balanced.into())),
        ("services.nodeports".to_owned(), whole(node_ports.count().try_into().unwrap_or(i64::MAX))),
    ]);
    usage.retain(|_, amount| *amount > Quantity::ZERO);
    usage
}

/// A claim that asks for less after an expansion still uses what was allocated.
fn of_claim(claim: &PersistentVolumeClaim) -> Amounts {
    let spec = claim.spec.as_ref();
    let requested = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let allocated = claim.status.as_ref().and_then(|status| status.allocated_resources.as_ref());
    let [requested, allocated] = [requested, allocated].map(|list| quantities(list).remove("storage"));
    let storage = if allocated > requested { allocated } else { requested };
    let storage = storage.map(|bytes| if bytes.is_whole() { bytes } else { whole(bytes.value()) });
    let mut usage = Amounts::from_iter(storage.map(|storage| ("requests.storage".to_owned(), storage)));
    let class = class_of_claim(claim);
    if !class.is_empty() {
        let prefix = format!("{class}.storageclass.storage.k8s.io/");
        usage.insert(format!("{prefix}persistentvolumeclaims"), whole(1));
        usage.extend(storage.map(|storage| (format!("{prefix}requests.storage"), storage)));
    }
    usage
}

/// Of a request's alternatives, the largest of each class counts.
fn of_devices(claim: &Value) -> Amounts {
    let mut usage = Amounts::new();
    for request in items(&claim["spec"]["devices"]["requests"]) {
        let mut largest = Amounts::new();
        for choice in request.get("exactly").into_iter().chain(items(&request["firstAvailable"])) {
            let is_all = choice["allocationMode"] == "All";
            let count = whole(if is_all { ALL_DEVICES } else { choice["count"].as_i64().unwrap_or(1) });
            let known = largest.entry(format!("{}{DEVICES}", text(&choice["deviceClassName"]))).or_insert(count);
            *known = if count > *known { count } else { *known };
        }
        add(&mut usage, &largest);
    }
    usage
}

/// A claim's desired, current and target VolumeAttributesClass.
fn classes_of(claim: &PersistentVolumeClaim) -> [Option<&String>; 3] {
    let status = claim.status.as_ref();
    [
        claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_ref()),
        status.and_then(|status| status.current_volume_attributes_class_name.as_ref()),
        status.and_then(|status| status.modify_volume_status.as_ref()?.target_volume_attributes_class_name.as_ref()),
    ]
}

/// Whether a scope matches an object with these classes.
fn selects(scope: &Scope, classes: &[Option<&String>]) -> bool {
    let mut classes = classes.iter().flatten().filter(|class| !class.is_empty());
    let is_listed = |class: &&String| scope.values.iter().flatten().any(|value| value == *class);
    match scope.operator.as_str() {
        "In" => classes.any(is_listed),
        // A claim that changes its class matches if either class does.
        "NotIn" => classes.clone().next().is_none() || !classes.all(is_listed),
        "Exists" => classes.next().is_some(),
        "DoesNotExist" => classes.next().is_none(),
        _ => false,
    }
}

fn is_pod_in(spec: &PodSpec, scope: &Scope) -> bool {
    let is_best_effort = || PodResources::from_spec(spec).qos_class() == QosClass::BestEffort;
    match scope.scope_name.as_str() {
        "BestEffort" => is_best_effort(),
        "NotBestEffort" => !is_best_effort(),
        "Terminating" => spec.active_deadline_seconds >= Some(0),
        "NotTerminating" => spec.active_deadline_seconds.is_none(),
        "PriorityClass" => selects(scope, &[spec.priority_class_name.as_ref()]),
        "CrossNamespacePodAffinity" => affinity_terms(spec)
            .any(|term| term.namespaces.iter().flatten().next().is_some() || term.namespace_selector.is_some()),
        _ => false,
    }
}

fn affinity_terms(spec: &PodSpec) -> impl Iterator<Item = &PodAffinityTerm> {
    // Affinity and anti-affinity have the same fields, but no trait.
    macro_rules! terms {
        ($field:ident) => {
            spec.affinity.iter().flat_map(|affinity| &affinity.$field).flat_map(|own| {
                let preferred = own.preferred_during_scheduling_ignored_during_execution.iter().flatten();
                let required = own.required_during_scheduling_ignored_during_execution.iter().flatten();
                required.chain(preferred.map(|weighted| &weighted.pod_affinity_term))
            })
        };
    }
    terms!(pod_affinity).chain(terms!(pod_anti_affinity))
}
