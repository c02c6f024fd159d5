//! Turns a namespace's stored objects into ones that can be created again, under another name or in another cluster.
//! Pure. It knows nothing of backups, so the objects may come from any Kubernetes.

pub mod helm;
pub mod hold;
pub mod owners;
mod rename;
pub mod selection;
#[cfg(test)]
mod tests;

use kubus_api::recreate::{self, SERVER_METADATA, remove};
use kubus_proto::json::{items, text};
use kubus_proto::kinds;
use kubus_proto::storage::CLASS_ANNOTATION;
use rename::Rename;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub const CLAIM: &str = "PersistentVolumeClaim";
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
    pub object: Value,
    /// What the user should know about it.
    pub notes: Vec<String>,
}

pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub fn group(object: &Value) -> &str {
    text(&object["apiVersion"]).split_once('/').map_or("", |(group, _)| group)
}

/// The group that a kind has moved to, if `api_version` is in another: `apps` for the Deployments of `extensions`.
pub fn current_group(api_version: &str, kind: &str) -> Option<&'static str> {
    let (group, _) = api_version.split_once('/').unwrap_or_default();
    kinds::by_kind(api_version, kind).map(|row| row.group).filter(|current| *current != group)
}

/// Empty for a custom resource, which may have the kind `Service` or `Job` too.
pub fn builtin_kind(object: &Value) -> &'static str {
    kinds::by_kind(text(&object["apiVersion"]), text(&object["kind"])).map_or("", |row| row.kind)
}

/// Such as `deployment/web`.
pub fn label(object: &Value) -> String {
    format!("{}/{}", text(&object["kind"]).to_lowercase(), name(object))
}

/// The spec of a workload's pods; null for other objects.
pub fn pod_spec(object: &Value) -> &Value {
    let row = kinds::by_kind(text(&object["apiVersion"]), text(&object["kind"]));
    // A PodTemplate runs no pods. A custom workload may have its template where a Deployment has.
    let template = row.filter(|row| row.kind != "PodTemplate").and_then(|row| row.pod_template_in(object));
    &template.unwrap_or(&object["spec"]["template"])["spec"]
}

/// The value of [`Mapping::allocated`].
pub fn allocations(services: &[Value]) -> BTreeMap<String, String> {
    let mut allocated = BTreeMap::new();
    for service in services {
        let spec = &service["spec"];
        let holder = format!("{}/{}", text(&service["metadata"]["namespace"]), name(service));
        let ports = items(&spec["ports"]).map(|port| &port["nodePort"]).chain([&spec["healthCheckNodePort"]]);
        let ports = ports.filter(|port| port.is_number()).map(Value::to_string);
        let addresses = items(&spec["clusterIPs"]).map(|address| text(address).to_owned());
        allocated.extend(ports.chain(addresses).map(|value| (value, holder.clone())));
    }
    allocated
}

impl Mapping {
    pub fn is_copy(&self) -> bool {
        self.is_other_cluster || self.from != self.to
    }

    /// Fails if the object is a Helm release that cannot be read.
    pub fn map(&self, original: &Value) -> anyhow::Result<Mapped> {
        let mut object = without_instance(original);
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
        if builtin_kind(&object) == "Service" {
            notes.extend(self.release_allocations(&mut object));
        }
        if object["type"] == TOKEN_TYPE {
            notes.push("it gets a new token; give that to its users".to_owned());
        }
        if builtin_kind(&object) == "Job" {
            notes.push("it had not finished, and runs again".to_owned());
        }
        if items(&pod_spec(&object)["volumes"]).any(|volume| volume["hostPath"].is_object()) {
            notes.push("Warning: the data of its hostPath volume is not restored".to_owned());
        }
        Ok(Mapped { object, notes })
    }

    /// The classes for this kind of object, and JSON pointers to the fields that may name one.
    fn class_fields(&self, object: &Value) -> (&BTreeMap<String, String>, Vec<String>) {
        let of_claim = |prefix: &str| {
            let annotation = CLASS_ANNOTATION.replace('/', "~1");
            vec![format!("{prefix}/spec/storageClassName"), format!("{prefix}/metadata/annotations/{annotation}")]
        };
        match builtin_kind(object) {
            CLAIM => (&self.storage_classes, of_claim("")),
            "Ingress" => {
                let pointers = ["/spec/ingressClassName", "/metadata/annotations/kubernetes.io~1ingress.class"];
                (&self.ingress_classes, pointers.map(str::to_owned).into())
            }
            _ => (&self.storage_classes, claim_templates(object).iter().flat_map(|prefix| of_claim(prefix)).collect()),
        }
    }

    /// The IngressClasses that an Ingress names, or the StorageClasses that another object does.
    pub fn classes(object: &Value) -> Vec<&str> {
        let pointers = Self::default().class_fields(object).1;
        pointers
            .iter()
            .filter_map(|pointer| object.pointer(pointer)?.as_str())
            .filter(|class| !class.is_empty())
            .collect()
    }

    /// The mapped classes that none of the objects has.
    pub fn unused_classes<'a>(&self, objects: impl Iterator<Item = &'a Value>) -> Vec<&String> {
        let mut unused: Vec<&String> = self.storage_classes.keys().chain(self.ingress_classes.keys()).collect();
        for object in objects {
            let (classes, pointers) = self.class_fields(object);
            let named = pointers.iter().filter_map(|pointer| object.pointer(pointer)?.as_str());
            named.filter(|class| classes.contains_key(*class)).for_each(|class| unused.retain(|other| *other != class));
        }
        unused
    }

    fn map_classes(&self, object: &mut Value) -> Vec<String> {
        let (classes, pointers) = self.class_fields(object);
        let mut notes = Vec::new();
        for pointer in pointers {
            if let Some(Value::String(class)) = object.pointer_mut(&pointer)
                && let Some(mapped) = classes.get(class.as_str())
            {
                notes.push(format!("the class {class} becomes {mapped}"));
                class.clone_from(mapped);
            }
        }
        notes.dedup();
        notes
    }

    fn release_allocations(&self, service: &mut Value) -> Vec<String> {
        // Another cluster may have another range, and an original that returns wants its addresses back.
        if self.is_copy() {
            recreate::release_addresses(service);
        }
        if self.is_other_cluster && service["spec"]["ipFamilyPolicy"] == "PreferDualStack" {
            remove(service, &["spec", "ipFamilies"]);
        }
        let holder = format!("{}/{}", self.to, name(service));
        let is_taken = |value: &str| value != "None" && self.allocated.get(value).is_some_and(|other| *other != holder);
        let lost =
            recreate::release_taken(service, is_taken, |port| self.from != self.to || is_taken(&port.to_string()));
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
fn without_instance(original: &Value) -> Value {
    let mut object = original.clone();
    // A custom resource without a status subresource keeps its status. The API server drops that of the others.
    if let Some(row) = kinds::by_kind(text(&original["apiVersion"]), text(&original["kind"])) {
        recreate::forget_assigned(row, &mut object);
        remove(&mut object, &["status"]);
    }
    // Controllers add their finalizers again. One whose controller is missing would keep the object for ever.
    for key in SERVER_METADATA.into_iter().chain(["ownerReferences", "finalizers"]) {
        remove(&mut object, &["metadata", key]);
    }
    INSTANCE_ANNOTATIONS.into_iter().for_each(|key| remove(&mut object, &["metadata", "annotations", key]));
    match builtin_kind(original) {
        "Secret" if original["type"] == TOKEN_TYPE => {
            ["token", "ca.crt", "namespace"].into_iter().for_each(|key| remove(&mut object, &["data", key]));
        }
        "Pod" => remove(&mut object, &["spec", "priority"]),
        _ => {}
    }
    object
}

/// Whether an existing object differs from a mapped one in more than what the cluster has assigned.
pub fn differs(mapped: &Value, existing: &Value) -> bool {
    let comparable = |object: &Value| {
        let mut object = without_instance(object);
        remove(&mut object, &["status"]);
        match builtin_kind(&object) {
            "Service" => _ = recreate::release_taken(&mut object, |_| true, |_| true),
            "Pod" => remove(&mut object, &["spec", "nodeName"]),
            _ => {}
        }
        object
    };
    comparable(mapped) != comparable(existing)
}

/// A mapped object as an update of the one that exists.
pub fn as_update(mapped: &Value, existing: &Value) -> Value {
    let mut update = mapped.clone();
    for key in ["resourceVersion", "finalizers", "ownerReferences"] {
        if let Some(value) = existing["metadata"].get(key) {
            update["metadata"][key] = value.clone();
        }
    }
    match builtin_kind(mapped) {
        // An update that omits them keeps them.
        "Service" => recreate::release_addresses(&mut update),
        "Pod" => {
            ["nodeName", "priority"].into_iter().for_each(|key| update["spec"][key] = existing["spec"][key].clone())
        }
        _ => {}
    }
    update
}
