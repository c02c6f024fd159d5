//! Changes names and namespaces, and updates the references to them.

use super::file::Kustomization;
use super::path::{self, visit};
use super::references::{self, Form};
use super::resource::{Id, Resource};
use kubus_proto::kinds;
use serde_json::{Value, json};

/// Kinds whose names mean something outside of the kustomization.
const KEEP_THEIR_NAMES: [&str; 3] = ["APIService", "CustomResourceDefinition", "Namespace"];

/// Records the resources' names before a layer changes them.
pub(super) fn begin(resources: &mut [Resource]) {
    for resource in resources {
        resource.entered = resource.id();
    }
}

/// Sets `namespace`, `namePrefix` and `nameSuffix`.
pub(super) fn change(file: &Kustomization, resources: &mut [Resource]) {
    let Kustomization { namespace, name_prefix, name_suffix, .. } = file;
    for resource in resources {
        let keeps_its_name = KEEP_THEIR_NAMES.contains(&resource.kind());
        let (is_namespace, is_namespaced) = (resource.kind() == "Namespace", is_namespaced(resource));
        resource.change(|object| {
            if !namespace.is_empty() {
                if is_namespace {
                    path::set(object, "metadata/name", &json!(namespace));
                } else if is_namespaced {
                    path::set(object, "metadata/namespace", &json!(namespace));
                }
                move_default_accounts(object, namespace);
            }
            if let (false, Some(name)) = (keeps_its_name, object["metadata"]["name"].as_str()) {
                let name = json!(format!("{name_prefix}{name}{name_suffix}"));
                path::set(object, "metadata/name", &name);
            }
        });
    }
}

/// Whether a resource is namespaced; unknown kinds are assumed to be.
fn is_namespaced(resource: &Resource) -> bool {
    let in_table = kinds::by_kind(resource.object["apiVersion"].as_str().unwrap_or_default(), resource.kind());
    in_table.is_none_or(|row| row.namespaced)
}

/// The `default` ServiceAccount exists in every namespace without being a resource, so its references need special
/// handling.
fn move_default_accounts(object: &mut Value, namespace: &str) {
    if !matches!(object["kind"].as_str(), Some("RoleBinding" | "ClusterRoleBinding")) {
        return;
    }
    visit(object, "subjects[]", false, &mut |subject| {
        if subject["kind"] == "ServiceAccount" && subject["name"] == "default" {
            subject["namespace"] = json!(namespace);
        }
    });
}

/// The current and former names of a resource.
struct Known {
    kind: String,
    is_namespaced: bool,
    entered: Id,
    former: Vec<Id>,
    now: Id,
}

/// Updates references to use the resources' current names.
pub(super) fn follow(resources: &mut [Resource]) {
    let known: Vec<Known> = resources
        .iter()
        .map(|resource| Known {
            kind: resource.kind().to_owned(),
            is_namespaced: is_namespaced(resource),
            entered: resource.entered.clone(),
            former: resource.former.clone(),
            now: resource.id(),
        })
        .collect();
    for resource in resources {
        let (kind, own) = (resource.kind().to_owned(), resource.id().namespace);
        for reference in references::of(&kind) {
            visit(&mut resource.object, &reference.path, false, &mut |value| match reference.form {
                Form::Name => {
                    let named = value.as_str().unwrap_or_default().to_owned();
                    if let Some(found) = find(&known, reference.to, &named, Place::Beside(&own)) {
                        *value = json!(found.now.name);
                    }
                }
                Form::Kinded => {
                    let named = value["name"].as_str().unwrap_or_default().to_owned();
                    let to = value["kind"].as_str().unwrap_or_default().to_owned();
                    if let Some(found) = find(&known, &[&to], &named, Place::Beside(&own)) {
                        value["name"] = json!(found.now.name);
                    }
                }
                Form::Placed => {
                    let text = |key: &str| value[key].as_str().unwrap_or_default().to_owned();
                    let (named, namespace) = (text("name"), text("namespace"));
                    if !value["kind"].is_null() && !reference.to.contains(&text("kind").as_str()) {
                        return;
                    }
                    if let Some(found) = find(&known, reference.to, &named, Place::Called(&namespace)) {
                        value["name"] = json!(found.now.name);
                        if !found.now.namespace.is_empty() {
                            value["namespace"] = json!(found.now.namespace);
                        }
                    }
                }
            });
        }
    }
}

/// The namespace that a referenced resource must be in.
#[derive(Clone, Copy)]
enum Place<'a> {
    /// Currently in this namespace, that of the referrer.
    Beside(&'a str),
    /// In this namespace when it had the referenced name.
    Called(&'a str),
}

/// The resource that had this name when the layer started, or else one that ever had it.
fn find<'a>(known: &'a [Known], kinds: &[&str], name: &str, place: Place) -> Option<&'a Known> {
    if name.is_empty() {
        return None;
    }
    let is_meant = |known: &Known, id: &Id| {
        let is_there = match place {
            Place::Beside(namespace) => known.now.is_beside(namespace),
            Place::Called(namespace) => id.is_beside(namespace),
        };
        id.name == name && (is_there || !known.is_namespaced)
    };
    let of_kind = || known.iter().filter(|known| kinds.contains(&known.kind.as_str()));
    let mut lately = of_kind().filter(|known| is_meant(known, &known.entered));
    let mut ever = of_kind().filter(|known| known.former.iter().any(|id| is_meant(known, id)));
    let only_one = |found: &mut dyn Iterator<Item = &'a Known>| found.next().filter(|_| found.next().is_none());
    only_one(&mut lately).or_else(|| only_one(&mut ever))
}
