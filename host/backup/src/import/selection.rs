//! Chooses the objects to import: those of the namespaces, and the cluster-scoped ones that they need. Pure.

use super::source::ServedKind;
use super::{IMPORTER, ImportArgs, compatibility, namespace, stop};
use crate::mapping::selection::{Omission, omission};
use crate::mapping::{Mapping, builtin_kind, group, helm, name};
use crate::offsite::restore::namespace::contents::Item;
use kubus_api::references;
use kubus_proto::json::{entries, items, text};
use kubus_proto::storage::LOCAL_PROVISIONER;
use kubus_proto::{ingress, kinds};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub const DEFINITION: &str = "CustomResourceDefinition";
pub const RELEASE_NAME: &str = "meta.helm.sh/release-name";
pub const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";

#[derive(Default)]
pub struct Selection {
    /// All that the source has, as it was before an import stopped it.
    pub source: Vec<Value>,
    /// The plural is empty if neither this cluster nor a CRD of the source defines the kind.
    pub items: Vec<Item>,
    pub skipped: Vec<(Value, &'static str)>,
}

/// `pattern` is `KIND[/NAME]`.
pub fn pattern_matches(pattern: &str, kind: &str, plural: &str, name: &str) -> bool {
    let (wanted_kind, wanted_name) = pattern.split_once('/').unwrap_or((pattern, name));
    !wanted_kind.is_empty() && (wanted_kind.eq_ignore_ascii_case(kind) || wanted_kind == plural) && wanted_name == name
}

pub fn defines(definition: &Value, object: &Value) -> bool {
    definition["kind"] == DEFINITION
        && definition["spec"]["group"] == group(object)
        && definition["spec"]["names"]["kind"] == object["kind"]
}

pub fn is_of_imported_release(object: &Value, args: &ImportArgs) -> bool {
    args.includes(text(&object["metadata"]["annotations"][RELEASE_NAMESPACE]))
}

/// Whether the subject of a binding is one or all of an imported namespace's ServiceAccounts.
pub fn is_imported_subject(subject: &Value, args: &ImportArgs) -> bool {
    match text(&subject["name"]).strip_prefix("system:serviceaccount") {
        Some(rest) => args.includes(rest.split(':').nth(1).unwrap_or_default()),
        None => subject["kind"] == "ServiceAccount" && args.includes(text(&subject["namespace"])),
    }
}

pub fn has_labels(object: &Value, labels: &Value) -> bool {
    entries(labels).all(|(key, value)| object["metadata"]["labels"][key] == *value)
}

/// The kinds and names of what an object refers to, and that may be cluster-scoped.
fn needs(object: &Value) -> Vec<(String, String)> {
    let found = references::find(builtin_kind(object), namespace(object), object);
    let mut needs: Vec<_> = found.into_iter().map(|reference| (reference.kind.to_owned(), reference.name)).collect();
    let spec = &object["spec"];
    for (kind, name) in [
        (text(&spec["issuerRef"]["kind"]), &spec["issuerRef"]["name"]),
        (text(&spec["secretStoreRef"]["kind"]), &spec["secretStoreRef"]["name"]),
        ("ClusterIssuer", &object["metadata"]["annotations"]["cert-manager.io/cluster-issuer"]),
        ("GatewayClass", &spec["gatewayClassName"]),
    ] {
        needs.extend(name.as_str().map(|name| (kind.to_owned(), name.to_owned())));
    }
    needs
}

/// Whether a cluster-scoped object is part of an application in the namespaces.
fn belongs(object: &Value, args: &ImportArgs) -> bool {
    let called = references::find(builtin_kind(object), "", object);
    is_of_imported_release(object, args)
        || items(&object["subjects"]).any(|subject| is_imported_subject(subject, args))
        || called.iter().any(|service| service.kind == "Service" && args.includes(&service.namespace))
}

/// Whether an object needs a cluster-scoped one that it does not name.
fn implies(object: &Value, other: &Value) -> bool {
    let rules = || items(&object["rules"]);
    match text(&other["kind"]) {
        // An operator does not start without the kinds whose status it writes.
        DEFINITION => {
            let status = format!("{}/status", text(&other["spec"]["names"]["plural"]));
            defines(other, object)
                || rules().any(|rule| {
                    items(&rule["apiGroups"]).any(|group| *group == other["spec"]["group"])
                        && items(&rule["resources"]).any(|resource| *resource == status || resource == "*")
                })
        }
        "ClusterRole" => items(&object["aggregationRule"]["clusterRoleSelectors"])
            .any(|selector| selector["matchLabels"].is_object() && has_labels(other, &selector["matchLabels"])),
        _ => false,
    }
}

impl Selection {
    pub fn new(mut source: Vec<Value>, served: &[ServedKind], args: &ImportArgs) -> Self {
        source.iter_mut().for_each(stop::undo);
        let mut selection = Self::default();
        let mut candidates = Vec::new();
        for object in &source {
            match builtin_kind(object) {
                "Namespace" if args.includes(name(object)) => selection.add(object, &source, served, args),
                "Namespace" | "Node" | "PersistentVolume" => {}
                // These come only with their controller. Otherwise Kubus stands in for that.
                "StorageClass" | "IngressClass" if !is_of_imported_release(object, args) => {}
                _ if object["metadata"]["labels"]["kubernetes.io/bootstrapping"].is_string() => {}
                _ if namespace(object).is_empty() && !belongs(object, args) => candidates.push(object),
                _ if namespace(object).is_empty() || args.includes(namespace(object)) => {
                    selection.add(object, &source, served, args)
                }
                _ => {}
            }
        }
        // Each added object may need further ones.
        let mut next = 0;
        while let Some(Item { object, .. }) = selection.items.get(next) {
            let mut named = needs(object);
            named.extend(helm::definitions(object).into_iter().map(|name| (DEFINITION.to_owned(), name)));
            let is_needed = |other: &mut &Value| {
                implies(object, other)
                    || named.iter().any(|(kind, wanted)| other["kind"] == *kind && name(other) == wanted)
            };
            let needed: Vec<&Value> = candidates.extract_if(.., is_needed).collect();
            needed.into_iter().for_each(|other| selection.add(other, &source, served, args));
            next += 1;
        }
        selection.source = source;
        selection.add_classes(args);
        selection
    }

    fn add(&mut self, object: &Value, source: &[Value], served: &[ServedKind], args: &ImportArgs) {
        let kind = text(&object["kind"]);
        let is_served = |served: &&ServedKind| served.kind == kind && object["apiVersion"] == served.api_version;
        let plural = kinds::by_kind(text(&object["apiVersion"]), kind)
            .map(|row| row.plural)
            .or_else(|| served.iter().find(is_served).map(|served| served.plural.as_str()))
            .or_else(|| source.iter().find(|other| defines(other, object))?["spec"]["names"]["plural"].as_str())
            .unwrap_or_default();
        // Older releases of Kubernetes do not label the Endpoints that they manage.
        let is_managed = builtin_kind(object) == "Endpoints"
            && find(source, "Service", namespace(object), name(object))
                .is_some_and(|service| service["spec"]["selector"].is_object());
        let reason = match omission(object) {
            Some(Omission::Derived) => return,
            _ if is_managed || compatibility::is_runtime_state(object) => return,
            Some(Omission::Because(reason)) => Some(reason),
            None if args.exclude.iter().any(|pattern| pattern_matches(pattern, kind, plural, name(object))) => {
                Some("it is excluded")
            }
            None => compatibility::reason_to_skip(object),
        };
        let mut object = object.clone();
        if let Some(reason) = reason {
            return self.skipped.push((object, reason));
        }
        // With an empty class instead of none, `--ingress-class =NEW` replaces it like any other.
        let is_classless = builtin_kind(&object) == "Ingress" && Mapping::classes(&object).is_empty();
        if is_classless && args.ingress_class.iter().any(|(old, _)| old.is_empty()) {
            object["spec"]["ingressClassName"] = json!("");
        }
        // Without any manager, the next server-side apply would conflict with `before-first-apply` on every field.
        if items(&object["metadata"]["managedFields"]).len() == 0 {
            object["metadata"]["managedFields"] = json!([{"manager": IMPORTER, "operation": "Update", "fieldsType": "FieldsV1",
                "apiVersion": object["apiVersion"], "fieldsV1": {"f:metadata": {"f:annotations": {format!("f:{IMPORTER}"): {}}}}}]);
        }
        self.items.push(Item { plural: plural.to_owned(), object });
    }

    /// Classes keep their names, because charts and manifests will name them again and a claim's class cannot change.
    fn add_classes(&mut self, args: &ImportArgs) {
        let mut named = BTreeSet::new();
        for Item { object, .. } in &self.items {
            let is_ingress = builtin_kind(object) == "Ingress";
            let replaced = if is_ingress { &args.ingress_class } else { &args.storage_class };
            let is_kept = |class: &&str| replaced.iter().all(|(old, new)| old != class || (is_ingress && old == new));
            let kept = Mapping::classes(object).into_iter().filter(is_kept);
            named
                .extend(kept.map(|class| (if is_ingress { "IngressClass" } else { "StorageClass" }, class.to_owned())));
        }
        for (kind, class) in named {
            let mut object = match kind {
                _ if self.item(kind, "", &class).is_some() => continue,
                "IngressClass" if class == ingress::CLASS => continue,
                "IngressClass" => {
                    json!({"apiVersion": "networking.k8s.io/v1", "spec": {"controller": ingress::CONTROLLER}})
                }
                _ => local_class(self.find(kind, "", &class).unwrap_or(&Value::Null)),
            };
            object["kind"] = json!(kind);
            object["metadata"] = json!({"name": class});
            self.add(&object, &[], &[], args);
        }
    }

    /// An object of the source, whether or not it is imported.
    pub fn find(&self, kind: &str, namespace: &str, name: &str) -> Option<&Value> {
        find(&self.source, kind, namespace, name)
    }

    /// An imported object.
    pub fn item(&self, kind: &str, namespace: &str, name: &str) -> Option<&Value> {
        find(self.objects(), kind, namespace, name)
    }

    pub fn objects(&self) -> impl Iterator<Item = &Value> {
        self.items.iter().map(|item| &item.object)
    }

    /// The source's objects of a built-in kind.
    pub fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.source.iter().filter(move |object| object["kind"] == kind && builtin_kind(object) == kind)
    }
}

/// The local StorageClass that stands in for one of the source, which may be null.
pub fn local_class(original: &Value) -> Value {
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {}, "provisioner": LOCAL_PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
        "reclaimPolicy": original["reclaimPolicy"].as_str().unwrap_or("Delete")})
}

fn find<'a>(objects: impl IntoIterator<Item = &'a Value>, kind: &str, scope: &str, wanted: &str) -> Option<&'a Value> {
    objects.into_iter().find(|object| object["kind"] == kind && name(object) == wanted && namespace(object) == scope)
}
