//! Finds what a partial export lacks, from the traces in the objects that it has. Pure.

use super::claims::claims_by_pod;
use super::selection::{RELEASE_NAME, RELEASE_NAMESPACE, Selection};
use super::{ImportArgs, namespace, title};
use crate::mapping::{CLAIM, builtin_kind, helm, name, pod_spec};
use crate::offsite::restore::namespace::target::Target;
use kubus_api::recreate::{controller, is_automatic, is_terminating};
use kubus_api::references;
use kubus_proto::json::{items, text};
use kubus_proto::path::ResourcePath;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Missing {
    pub namespace: String,
    pub kind: String,
    pub name: String,
}

impl Missing {
    /// Where this cluster would have it, if its kind is built in.
    pub fn collection(&self) -> Option<String> {
        let row = kubus_proto::KIND_TABLE.iter().find(|row| row.kind == self.kind)?;
        Some(ResourcePath::of(row, if row.namespaced { &self.namespace } else { "" }, "", ""))
    }

    pub fn is_in(&self, target: &Target) -> bool {
        self.collection().is_some_and(|collection| target.get(&collection, &self.name).is_some())
    }
}

/// Each missing object, with the title of one that needs it.
pub fn missing(selection: &Selection, args: &ImportArgs) -> BTreeMap<Missing, String> {
    let mut missing = BTreeMap::new();
    let mut require = |object: &Value, kind: &str, scope: &str, name: &str| {
        if !is_automatic(kind, name) && [scope, ""].iter().all(|scope| selection.find(kind, scope, name).is_none()) {
            let key = Missing { namespace: scope.to_owned(), kind: kind.to_owned(), name: name.to_owned() };
            missing.entry(key).or_insert_with(|| title(object));
        }
    };
    for object in selection.objects() {
        let scope = namespace(object);
        for reference in references::find(builtin_kind(object), scope, object) {
            let is_dispensable = match (builtin_kind(object), reference.kind) {
                (_, "StorageClass" | "IngressClass" | "PersistentVolume") | ("StatefulSet", "Service") => true,
                ("ServiceAccount", _) => items(&object["secrets"]).any(|token| token["name"] == reference.name),
                _ => reference.is_optional,
            };
            if !is_dispensable {
                require(object, reference.kind, &reference.namespace, &reference.name);
            }
        }
        // A StatefulSet would replace a missing claim with an empty one.
        claims_by_pod(object).iter().flatten().for_each(|claim| require(object, CLAIM, scope, claim));
        for member in helm::deployed_objects(object).unwrap_or_default() {
            let scope = member["metadata"]["namespace"].as_str().unwrap_or(scope);
            // These may have finished and been deleted.
            if !matches!(builtin_kind(&member), "Job" | "Pod") && !name(&member).is_empty() {
                require(object, text(&member["kind"]), scope, name(&member));
            }
        }
        let annotations = &object["metadata"]["annotations"];
        if let Some(release) = annotations[RELEASE_NAME].as_str().filter(|_| pod_spec(object).is_object()) {
            let home = text(&annotations[RELEASE_NAMESPACE]);
            let is_record = |other: &Value| helm::is_record(other) && other["metadata"]["labels"]["name"] == release;
            if !selection.source.iter().any(|other| namespace(other) == home && is_record(other)) {
                require(object, "Secret", home, &format!("sh.helm.release.v1.{release}"));
            }
        }
    }
    for object in selection.source.iter().filter(|object| args.includes(namespace(object)) && !is_terminating(object)) {
        let Some(owner) = controller(object).filter(|owner| owner["kind"] != "Node") else { continue };
        let hash = format!("-{}", text(&object["metadata"]["labels"]["pod-template-hash"]));
        // An export may leave out the ReplicaSets between Deployments and their pods.
        match text(&owner["name"]).strip_suffix(&hash) {
            Some(deployment) if selection.find("Deployment", namespace(object), deployment).is_some() => {}
            _ => require(object, text(&owner["kind"]), namespace(object), text(&owner["name"])),
        }
    }
    missing
}
