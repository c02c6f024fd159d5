//! Turns a namespace's stored objects into ones that can be created again, under another name or in another cluster.
//! Pure. It knows nothing of backups, so the objects may come from any Kubernetes.

pub mod autoscaler;
pub mod helm;
pub mod hold;
mod object;
pub mod owners;
mod rename;
pub mod selection;
#[cfg(test)]
mod tests;
mod view;

pub use object::Object;
pub use view::Viewed;

use k8s_openapi::api::core::v1::{Secret, Service};
use kubus_api::recreate::{self, SERVER_METADATA, remove};
use kubus_client::HasMetadata;
use kubus_proto::json::items;
use kubus_proto::kinds;
use kubus_proto::storage::CLASS_ANNOTATION;
use rename::Rename;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub const CLAIM: &str = "PersistentVolumeClaim";
pub const HOST_PATH_NOTE: &str = "Warning: the data of its hostPath volume is not restored";
const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";
/// What controllers note about one instance of an object.
const INSTANCE_ANNOTATIONS: [&str; 9] = [
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubernetes.io/service-account.uid",
    "kubus.io/earlier-volume",
    "kubus.io/source-node",
    "network.kubus.io/rules",
    "volume.beta.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/storage-resizer",
];

/// How the target differs from the source.
#[derive(Debug, Default)]
pub struct Mapping {
    pub from: String,
    pub to: String,
    pub is_other_cluster: bool,
    /// Whether the result must not compete with the original; see [`hold`].
    pub is_held: bool,
    pub storage_classes: BTreeMap<String, String>,
    pub ingress_classes: BTreeMap<String, String>,
    /// The kind and name of each object in the source namespace.
    pub contents: BTreeSet<(String, String)>,
    /// The cluster IPs and node ports of the target's Services, each with its Service's `NAMESPACE/NAME`.
    pub allocated: BTreeMap<String, String>,
}

#[derive(Debug)]
pub struct Mapped {
    /// Without owners and managed fields, which [`owners`] returns to it once all objects exist.
    pub object: Object,
    /// What the user should know about it.
    pub notes: Vec<String>,
}

/// The group that a kind has moved to, if `api_version` is in another: `apps` for the Deployments of `extensions`.
pub fn current_group(api_version: &str, kind: &str) -> Option<&'static str> {
    let (group, _) = api_version.split_once('/').unwrap_or_default();
    kinds::by_kind(api_version, kind).map(|row| row.group).filter(|current| *current != group)
}

/// Such as `deployment/web`.
pub fn label(object: &Object) -> String {
    format!("{}/{}", object.kind().to_lowercase(), object.name())
}

/// Reports the fields that a plan cannot take into account. [`Mapping::map`] refuses to copy them.
pub fn warn_if_damaged(object: &Object) {
    if let Err(error) = object.check() {
        eprintln!("Warning: {}: {error}", label(object));
    }
}

fn is_token(object: &Object) -> bool {
    object.typed::<Secret>().is_some_and(|secret| secret.type_.as_deref() == Some(TOKEN_TYPE))
}

/// The value of [`Mapping::allocated`].
pub fn allocations(services: &[Service]) -> BTreeMap<String, String> {
    let mut allocated = BTreeMap::new();
    for service in services {
        let Some(spec) = &service.spec else { continue };
        let holder = format!("{}/{}", service.namespace(), service.name());
        let ports = spec.ports.iter().flatten().filter_map(|port| port.node_port).chain(spec.health_check_node_port);
        let values = ports.map(|port| port.to_string()).chain(spec.cluster_ips.iter().flatten().cloned());
        allocated.extend(values.map(|value| (value, holder.clone())));
    }
    allocated
}

impl Mapping {
    pub fn is_copy(&self) -> bool {
        self.is_other_cluster || self.from != self.to
    }

    /// Fails if the object has a field that cannot be decoded, or is a Helm release that cannot be read.
    pub fn map(&self, original: &Object) -> anyhow::Result<Mapped> {
        let mut object = Object::from(without_instance(original));
        object.check()?;
        let mut notes = Vec::new();
        if self.from != self.to {
            let rename = Rename::new(self);
            notes.extend(rename.apply(&mut object));
            notes.extend(helm::rename(&mut object, self, &rename)?);
        }
        notes.extend(self.map_classes(&mut object));
        if self.is_held {
            notes.extend(hold::restrict(&mut object));
        }
        if object.builtin_kind() == "Service" {
            notes.extend(self.release_allocations(&mut object));
        }
        if is_token(&object) {
            notes.push("it gets a new token; give that to its users".to_owned());
        }
        if object.builtin_kind() == "Job" {
            notes.push("it had not finished, and runs again".to_owned());
        }
        if object.pod_volumes().iter().any(|volume| volume.host_path.is_some()) {
            notes.push(HOST_PATH_NOTE.to_owned());
        }
        Ok(Mapped { object, notes })
    }

    /// The classes for this kind of object, and JSON pointers to the fields that may name one.
    fn class_fields(&self, object: &Object) -> (&BTreeMap<String, String>, Vec<String>) {
        let of_claim = |prefix: &str| {
            let annotation = CLASS_ANNOTATION.replace('/', "~1");
            vec![format!("{prefix}/spec/storageClassName"), format!("{prefix}/metadata/annotations/{annotation}")]
        };
        match object.builtin_kind() {
            CLAIM => (&self.storage_classes, of_claim("")),
            "Ingress" => {
                let pointers = ["/spec/ingressClassName", "/metadata/annotations/kubernetes.io~1ingress.class"];
                (&self.ingress_classes, pointers.map(str::to_owned).into())
            }
            _ => (
                &self.storage_classes,
                claim_templates(object.json()).iter().flat_map(|prefix| of_claim(prefix)).collect(),
            ),
        }
    }

    /// The IngressClasses that an Ingress names, or the StorageClasses that another object does.
    pub fn classes(object: &Object) -> Vec<&str> {
        let pointers = Self::default().class_fields(object).1;
        pointers
            .iter()
            .filter_map(|pointer| object.json().pointer(pointer)?.as_str())
            .filter(|class| !class.is_empty())
            .collect()
    }

    /// The mapped classes that none of the objects has.
    pub fn unused_classes<'a>(&self, objects: impl Iterator<Item = &'a Object>) -> Vec<&String> {
        let mut unused: Vec<&String> = self.storage_classes.keys().chain(self.ingress_classes.keys()).collect();
        for object in objects {
            let (classes, pointers) = self.class_fields(object);
            let named = pointers.iter().filter_map(|pointer| object.json().pointer(pointer)?.as_str());
            named.filter(|class| classes.contains_key(*class)).for_each(|class| unused.retain(|other| *other != class));
        }
        unused
    }

    fn map_classes(&self, object: &mut Object) -> Vec<String> {
        let (classes, pointers) = self.class_fields(object);
        let mut notes = Vec::new();
        object.edit(|json| {
            for pointer in pointers {
                if let Some(Value::String(class)) = json.pointer_mut(&pointer)
                    && let Some(mapped) = classes.get(class.as_str())
                {
                    notes.push(format!("the class {class} becomes {mapped}"));
                    class.clone_from(mapped);
                }
            }
        });
        notes.dedup();
        notes
    }

    fn release_allocations(&self, service: &mut Object) -> Vec<String> {
        // Another cluster may have another range, and an original that returns wants its addresses back.
        if self.is_copy() {
            service.edit(recreate::release_addresses);
        }
        let policy = service.service_spec().and_then(|spec| spec.ip_family_policy.as_deref());
        if self.is_other_cluster && policy == Some("PreferDualStack") {
            service.remove(&["spec"], &["ipFamilies"]);
        }
        let holder = format!("{}/{}", self.to, service.name());
        let is_taken = |value: &str| value != "None" && self.allocated.get(value).is_some_and(|other| *other != holder);
        let is_port_taken = |port: i64| self.from != self.to || is_taken(&port.to_string());
        let lost = service.edit(|json| recreate::release_taken(json, is_taken, is_port_taken));
        lost.iter().map(|lost| format!("{lost} is replaced by a new one")).collect()
    }
}

/// JSON pointers to the templates from which a workload's claims are created.
fn claim_templates(object: &Value) -> Vec<String> {
    let lists = ["/spec/volumes", "/spec/template/spec/volumes", "/spec/jobTemplate/spec/template/spec/volumes"];
    let lists = lists.map(|list| (list, "/ephemeral/volumeClaimTemplate"));
    let mut pointers = Vec::new();
    for (list, suffix) in lists.into_iter().chain([("/spec/volumeClaimTemplates", "")]) {
        let count = object.pointer(list).map_or(0, |found| items(found).len());
        pointers.extend((0..count).map(|index| format!("{list}/{index}{suffix}")));
    }
    pointers
}

/// The object without what its cluster has assigned to it, except for a Service's addresses.
fn without_instance(original: &Object) -> Value {
    let mut object = original.json().clone();
    // A custom resource without a status subresource keeps its status. The API server drops that of the others.
    if let Some(row) = original.row() {
        recreate::forget_assigned(row, &mut object);
        remove(&mut object, &["status"]);
    }
    // Controllers add their finalizers again. One whose controller is missing would keep the object for ever.
    for key in SERVER_METADATA.into_iter().chain(["ownerReferences", "finalizers"]) {
        remove(&mut object, &["metadata", key]);
    }
    INSTANCE_ANNOTATIONS.into_iter().for_each(|key| remove(&mut object, &["metadata", "annotations", key]));
    match original.builtin_kind() {
        "Secret" if is_token(original) => {
            ["token", "ca.crt", "namespace"].into_iter().for_each(|key| remove(&mut object, &["data", key]));
        }
        "Pod" => remove(&mut object, &["spec", "priority"]),
        _ => {}
    }
    object
}

/// Whether an existing object differs from a mapped one in more than what the cluster has assigned.
pub fn differs(mapped: &Object, existing: &Object) -> bool {
    let comparable = |object: &Object| {
        let mut json = without_instance(object);
        remove(&mut json, &["status"]);
        match object.builtin_kind() {
            "Service" => _ = recreate::release_taken(&mut json, |_| true, |_| true),
            "Pod" => remove(&mut json, &["spec", "nodeName"]),
            _ => {}
        }
        json
    };
    comparable(mapped) != comparable(existing)
}

/// A mapped object as an update of the one that exists.
pub fn as_update(mapped: &Object, existing: &Object) -> Value {
    let mut update = mapped.json().clone();
    let existing = existing.json();
    for key in ["resourceVersion", "finalizers", "ownerReferences"] {
        if let Some(value) = existing["metadata"].get(key) {
            update["metadata"][key] = value.clone();
        }
    }
    match mapped.builtin_kind() {
        // An update that omits them keeps them.
        "Service" => recreate::release_addresses(&mut update),
        "Pod" => {
            ["nodeName", "priority"].into_iter().for_each(|key| update["spec"][key] = existing["spec"][key].clone())
        }
        _ => {}
    }
    update
}
