//! Chooses the objects to import: those of the namespaces, and the cluster-scoped ones that they need. Pure.

use super::objection::Objection;
use super::source::ServedKind;
use super::{IMPORTER, ImportArgs, certificates, clients, compatibility, policies, stop, title, traefik};
use crate::mapping::selection::{Omission, omission};
use crate::mapping::{Mapping, Object, Viewed, helm};
use crate::offsite::restore::namespace::contents::Item;
use k8s_openapi::api::rbac::v1::{ClusterRole, Subject};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_api::references;
use kubus_client::HasMetadata;
use kubus_proto::ingress;
use kubus_proto::sized_volumes::{AUTOMATIC, ENFORCE_SIZE};
use kubus_proto::storage::LOCAL_PROVISIONER;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub const DEFINITION: &str = "CustomResourceDefinition";
pub const RELEASE_NAME: &str = "meta.helm.sh/release-name";
pub const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";

#[derive(Default)]
pub struct Selection {
    /// All that the source has, as it was before an import stopped it.
    pub source: Vec<Object>,
    /// The plural is empty if neither this cluster nor a CRD of the source defines the kind.
    pub items: Vec<Item>,
    pub skipped: Vec<(Object, &'static str)>,
    /// The titles of the objects that the import has made or changed.
    pub converted: BTreeSet<String>,
    /// The titles of Traefik's objects whose work others do, or that have an objection in `objections`.
    pub reviewed: BTreeSet<String>,
    /// The titles of the Ingresses that Traefik may have served, and of those that replace its routes.
    pub served_by_traefik: BTreeSet<String>,
    /// By title.
    pub notes: BTreeMap<String, Vec<String>>,
    pub objections: BTreeMap<String, Vec<Objection>>,
    /// Where the source's pods had each hostPath and claim before an earlier run stopped them.
    pub recorded_nodes: BTreeMap<String, String>,
    /// The controllers that this cluster has, or that are imported.
    pub installed: Installed,
}

/// The controllers whose objects need no conversion.
#[derive(Clone, Copy, Default)]
pub struct Installed {
    pub traefik: bool,
    pub cert_manager: bool,
}

/// The changes that let Kubus do the work of a controller in the source.
#[derive(Default)]
pub struct Rewrite {
    /// Each is added, or takes the place of the one with its title.
    pub objects: Vec<Object>,
    /// What routes of other namespaces would become.
    pub unimported: Vec<Object>,
    /// The titles of the objects that are no longer needed.
    pub replaced: BTreeSet<String>,
    pub notes: BTreeMap<String, Vec<String>>,
    pub objections: Vec<(String, Objection)>,
}

impl Rewrite {
    pub fn add(&mut self, object: Object, notes: Vec<String>) {
        self.notes.insert(title(&object), notes);
        self.objects.retain(|other| title(other) != title(&object));
        self.objects.push(object);
    }

    pub fn add_objection(&mut self, title: String, objection: Objection) {
        self.objections.push((title, objection));
    }
}

/// `pattern` is `KIND[/NAME]`.
pub fn pattern_matches(pattern: &str, kind: &str, plural: &str, name: &str) -> bool {
    let (wanted_kind, wanted_name) = pattern.split_once('/').unwrap_or((pattern, name));
    !wanted_kind.is_empty() && (wanted_kind.eq_ignore_ascii_case(kind) || wanted_kind == plural) && wanted_name == name
}

pub fn is_included(pattern: &str, object: &Object) -> bool {
    let plural = object.row().map_or("", |row| row.plural);
    object.namespace().is_empty() && pattern_matches(pattern, object.kind(), plural, object.name())
}

pub fn defines(definition: &Object, object: &Object) -> bool {
    definition.definition().is_some_and(|spec| spec.group == object.group() && spec.names.kind == object.kind())
}

pub fn is_of_imported_release(object: &Object, args: &ImportArgs) -> bool {
    args.includes(object.annotation(RELEASE_NAMESPACE).unwrap_or_default())
}

/// Whether the subject of a binding is one or all of an imported namespace's ServiceAccounts.
pub fn is_imported_subject(subject: &Subject, args: &ImportArgs) -> bool {
    match subject.name.strip_prefix("system:serviceaccount") {
        Some(rest) => args.includes(rest.split(':').nth(1).unwrap_or_default()),
        None => subject.kind == "ServiceAccount" && args.includes(subject.namespace.as_deref().unwrap_or_default()),
    }
}

/// The kinds and names of what an object refers to, and that may be cluster-scoped.
fn needs(object: &Object) -> Vec<(String, String)> {
    let found = references::find(object.builtin_kind(), object.namespace(), object.json());
    let mut needs: Vec<_> = found.into_iter().map(|reference| (reference.kind.to_owned(), reference.name)).collect();
    if let Some(spec) = object.custom_spec() {
        let references = spec.issuer_ref.iter().chain(&spec.secret_store_ref);
        needs.extend(references.map(|reference| (reference.kind.clone(), reference.name.clone())));
        needs.extend(spec.gateway_class_name.clone().map(|name| ("GatewayClass".to_owned(), name)));
    }
    let issuer = object.annotation("cert-manager.io/cluster-issuer");
    needs.extend(issuer.map(|name| ("ClusterIssuer".to_owned(), name.to_owned())));
    needs
}

/// Whether a cluster-scoped object is part of an application in the namespaces.
fn belongs(object: &Object, args: &ImportArgs) -> bool {
    let called = references::find(object.builtin_kind(), "", object.json());
    is_of_imported_release(object, args)
        || args.include.iter().any(|pattern| is_included(pattern, object))
        || object.subjects().iter().any(|subject| is_imported_subject(subject, args))
        || called.iter().any(|service| service.kind == "Service" && args.includes(&service.namespace))
}

/// Whether an object needs a cluster-scoped one that it does not name.
fn implies(object: &Object, other: &Object) -> bool {
    if let Some(spec) = other.definition() {
        // An operator does not start without the kinds whose status it writes.
        let status = format!("{}/status", spec.names.plural);
        let writes_status = object.rules().iter().any(|rule| {
            rule.api_groups.iter().flatten().any(|group| *group == spec.group)
                && rule.resources.iter().flatten().any(|resource| *resource == status || resource == "*")
        });
        return writes_status || defines(other, object);
    }
    other.builtin_kind() == "ClusterRole" && aggregates(object, other)
}

fn aggregates(role: &Object, other: &Object) -> bool {
    let rule = role.typed::<ClusterRole>().and_then(|role| role.aggregation_rule.as_ref());
    let selectors = rule.and_then(|rule| rule.cluster_role_selectors.as_deref()).unwrap_or_default();
    let mut wanted = selectors.iter().filter_map(|selector| selector.match_labels.as_ref());
    wanted.any(|labels| labels.iter().all(|(key, value)| other.label_value(key) == Some(value.as_str())))
}

impl Selection {
    pub fn new(mut source: Vec<Object>, served: &[ServedKind], installed: Installed, args: &ImportArgs) -> Self {
        let imported =
            source.iter().filter(|object| args.includes(object.namespace()) && object.controller().is_none());
        let mut selection =
            Self { recorded_nodes: imported.flat_map(stop::recorded_nodes).collect(), ..Self::default() };
        source.iter_mut().for_each(stop::undo);
        let mut candidates = Vec::new();
        for object in &source {
            match object.builtin_kind() {
                "Namespace" if args.includes(object.name()) => selection.add(object, &source, served, args),
                "Namespace" | "Node" | "PersistentVolume" => {}
                // These come only with their controller. Otherwise Kubus stands in for that.
                "StorageClass" | "IngressClass" if !is_of_imported_release(object, args) => {}
                _ if object.label_value("kubernetes.io/bootstrapping").is_some() => {}
                _ if object.namespace().is_empty() && !belongs(object, args) => candidates.push(object),
                _ if object.namespace().is_empty() || args.includes(object.namespace()) => {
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
            let is_needed = |other: &mut &Object| {
                implies(object, other)
                    || named.iter().any(|(kind, wanted)| other.kind() == kind && other.name() == wanted)
            };
            let needed: Vec<&Object> = candidates.extract_if(.., is_needed).collect();
            needed.into_iter().for_each(|other| selection.add(other, &source, served, args));
            next += 1;
        }
        selection.source = source;
        selection.convert(installed, args);
        selection.add_classes(args);
        selection
    }

    fn convert(&mut self, installed: Installed, args: &ImportArgs) {
        self.installed = Installed {
            traefik: installed.traefik || self.objects().any(traefik::is_class),
            cert_manager: installed.cert_manager || self.objects().any(certificates::is_cert_manager),
        };
        self.served_by_traefik = traefik::served_ingresses(self);
        if !self.installed.traefik {
            let mut conversion = traefik::Conversion::new(self, args);
            let ingresses = conversion.rewrite.objects.iter().filter(|object| object.builtin_kind() == "Ingress");
            self.served_by_traefik.extend(ingresses.map(title));
            self.rewrite(std::mem::take(&mut conversion.rewrite), args);
            let objections = conversion.precedence_objections(self);
            self.rewrite(Rewrite { objections, ..Rewrite::default() }, args);
            self.rewrite(policies::admit_controller(self), args);
        }
        self.rewrite(clients::limit(self, args), args);
        if !self.installed.cert_manager {
            self.rewrite(certificates::adopt(self), args);
        }
    }

    fn rewrite(&mut self, rewrite: Rewrite, args: &ImportArgs) {
        self.source.extend(rewrite.unimported);
        for object in rewrite.objects {
            let name = title(&object);
            match self
                .items
                .iter_mut()
                .find(|item| item.object.group() == object.group() && title(&item.object) == name)
            {
                Some(item) => item.object = object,
                None => {
                    self.add(&object, &[], &[], args);
                    self.source.push(object);
                }
            }
            self.converted.insert(name);
        }
        for (name, notes) in rewrite.notes {
            self.notes.entry(name).or_default().extend(notes);
        }
        for (name, objection) in rewrite.objections {
            let known = self.objections.entry(name.clone()).or_default();
            if !known.contains(&objection) {
                known.push(objection);
            }
            self.reviewed.insert(name);
        }
        self.remove_replaced(&rewrite.replaced, args);
        self.reviewed.extend(rewrite.replaced);
    }

    /// Those of a Helm release stay, since Helm cannot upgrade a release with an unknown kind.
    fn remove_replaced(&mut self, replaced: &BTreeSet<String>, args: &ImportArgs) {
        let is_replaced =
            |object: &Object| traefik::GROUPS.contains(&object.group()) && replaced.contains(&title(object));
        let is_unneeded = |item: &mut Item| is_replaced(&item.object) && !is_of_imported_release(&item.object, args);
        let removed: Vec<Item> = self.items.extract_if(.., is_unneeded).collect();
        for Item { object, .. } in self.items.iter().filter(|item| is_replaced(&item.object)) {
            let note = "Warning: it is kept for its Helm release, and changes to it have no effect";
            self.notes.entry(title(object)).or_default().push(note.to_owned());
        }
        // With its CRD, applying an old manifest would succeed and do nothing.
        let is_unused = |definition: &&Object| {
            removed.iter().any(|item| defines(definition, &item.object))
                && !self.objects().any(|object| defines(definition, object))
                && !is_of_imported_release(definition, args)
                && !args.include.iter().any(|pattern| is_included(pattern, definition))
        };
        let unused: BTreeSet<String> = self.objects().filter(is_unused).map(title).collect();
        self.items.retain(|item| !unused.contains(&title(&item.object)));
        self.skipped.extend(
            removed
                .into_iter()
                .map(|item| (item.object, "only Traefik reads it; what can be converted is in the Ingresses")),
        );
    }

    fn add(&mut self, object: &Object, source: &[Object], served: &[ServedKind], args: &ImportArgs) {
        let kind = object.kind();
        let is_served = |served: &&ServedKind| served.kind == kind && served.api_version == object.api_version();
        let plural = object
            .row()
            .map(|row| row.plural)
            .or_else(|| served.iter().find(is_served).map(|served| served.plural.as_str()))
            .or_else(|| Some(source.iter().find(|other| defines(other, object))?.definition()?.names.plural.as_str()))
            .unwrap_or_default();
        // Older releases of Kubernetes do not label the Endpoints that they manage.
        let is_managed = object.builtin_kind() == "Endpoints"
            && find(source, "Service", object.namespace(), object.name())
                .and_then(Object::service_spec)
                .is_some_and(|spec| spec.selector.is_some());
        let reason = match omission(object) {
            Some(Omission::Derived) => return,
            _ if is_managed || compatibility::is_runtime_state(object) => return,
            Some(Omission::Because(reason)) => Some(reason),
            None if args.exclude.iter().any(|pattern| pattern_matches(pattern, kind, plural, object.name())) => {
                Some("it is excluded")
            }
            None => compatibility::reason_to_skip(object),
        };
        let mut object = object.clone();
        if let Some(reason) = reason {
            return self.skipped.push((object, reason));
        }
        // With an empty class instead of none, `--ingress-class =NEW` replaces it like any other.
        let is_classless = object.builtin_kind() == "Ingress" && Mapping::classes(&object).is_empty();
        if is_classless && args.ingress_class.iter().any(|(old, _)| old.is_empty()) {
            object.edit(|json| json["spec"]["ingressClassName"] = json!(""));
        }
        // Without any manager, the next server-side apply would conflict with `before-first-apply` on every field.
        if object.managed_fields().is_empty() {
            let managers = json!([{"manager": IMPORTER, "operation": "Update", "fieldsType": "FieldsV1",
                "apiVersion": object.api_version(), "fieldsV1": {"f:metadata": {"f:annotations": {format!("f:{IMPORTER}"): {}}}}}]);
            object.edit(|json| json["metadata"]["managedFields"] = managers);
        }
        self.items.push(Item { plural: plural.to_owned(), object });
    }

    /// Classes keep their names, because charts and manifests will name them again and a claim's class cannot change.
    fn add_classes(&mut self, args: &ImportArgs) {
        let mut named = BTreeSet::new();
        for Item { object, .. } in &self.items {
            let is_ingress = object.builtin_kind() == "Ingress";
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
                _ => local_class(self.find(kind, "", &class).and_then(Object::typed::<StorageClass>)),
            };
            object["kind"] = json!(kind);
            object["metadata"] = json!({"name": class});
            self.add(&Object::from(object), &[], &[], args);
        }
    }

    /// An object of the source, whether or not it is imported.
    pub fn find(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        find(&self.source, kind, namespace, name)
    }

    /// An imported object.
    pub fn item(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        find(self.objects(), kind, namespace, name)
    }

    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.items.iter().map(|item| &item.object)
    }

    /// The source's objects of a built-in kind.
    pub fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Object> {
        self.source.iter().filter(move |object| object.builtin_kind() == kind)
    }

    /// The same, as their type.
    pub fn all<K: Viewed + 'static>(&self) -> impl Iterator<Item = &K> {
        self.source.iter().filter_map(Object::typed::<K>)
    }
}

/// The local StorageClass that stands in for one of the source. Its claims are like those of the default class, unless the
/// source is Kubus and has chosen otherwise.
pub fn local_class(original: Option<&StorageClass>) -> Value {
    let own =
        original.filter(|class| class.provisioner == LOCAL_PROVISIONER).and_then(|class| class.parameters.as_ref());
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {}, "provisioner": LOCAL_PROVISIONER,
        "parameters": own.map_or_else(|| json!({ENFORCE_SIZE: AUTOMATIC}), |parameters| json!(parameters)),
        "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
        "reclaimPolicy": original.and_then(|class| class.reclaim_policy.as_deref()).unwrap_or("Delete")})
}

fn find<'a>(
    objects: impl IntoIterator<Item = &'a Object>,
    kind: &str,
    scope: &str,
    wanted: &str,
) -> Option<&'a Object> {
    objects.into_iter().find(|object| object.kind() == kind && object.name() == wanted && object.namespace() == scope)
}
