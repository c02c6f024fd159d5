//! Updates the fields that name another object, once all names are final.

use super::Outcome;
use super::configuration::NameReference;
use super::field_spec::Create;
use super::node::{Node, Tag};
use super::resource::{CLUSTER_SCOPE, Gvk, History, Id, Resource};
use std::collections::HashMap;

/// An object that a field can name.
struct Candidate {
    id: Id,
    former: Vec<Id>,
    history: History,
}

impl Candidate {
    fn was(&self, selector: &Gvk) -> bool {
        self.former.iter().any(|id| id.gvk.is_selected_by(selector))
    }

    fn original_scope(&self) -> &str {
        &self.former.first().unwrap_or(&self.id).scope
    }
}

/// Resolves the names in one field of one object.
struct Resolver<'a> {
    all: &'a [Candidate],
    by_former_name: &'a HashMap<&'a str, Vec<&'a Candidate>>,
    referrer: &'a Candidate,
    /// The namespaces of the service accounts that the referrer binds, if it is a RoleBinding.
    subject_namespaces: &'a [String],
    /// The kind that the field refers to.
    target: &'a Gvk,
    /// The kind in the referrer's `roleRef`, if that is the field.
    role: Option<&'a Gvk>,
}

/// Replaces former names with current ones in the fields that `references` list.
pub(super) fn update(resources: &mut [Resource], references: &[NameReference]) -> Outcome {
    let candidate =
        |it: &Resource| Candidate { id: it.id(), former: it.former_ids().collect(), history: it.history.clone() };
    let all: Vec<Candidate> = resources.iter().map(candidate).collect();
    let mut by_former_name: HashMap<&str, Vec<&Candidate>> = HashMap::new();
    for candidate in &all {
        let mut names: Vec<&str> = candidate.former.iter().map(|id| id.name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        names.into_iter().for_each(|name| by_former_name.entry(name).or_default().push(candidate));
    }
    let targets: Vec<Gvk> = references.iter().map(NameReference::gvk).collect();
    for (resource, referrer) in resources.iter_mut().zip(&all) {
        let original = resource.original_id().gvk;
        let subject_namespaces = subject_namespaces(resource);
        let role_field = |field| resource.object.at(&["roleRef", field]).map(Node::spelling);
        let role = role_field("apiGroup").zip(role_field("kind")).map(|(group, kind)| Gvk::new(group, "", kind));
        for (reference, target) in references.iter().zip(&targets) {
            for spec in reference.field_specs.iter().filter(|spec| spec.selects(&original)) {
                let resolver = Resolver {
                    all: &all,
                    by_former_name: &by_former_name,
                    referrer,
                    subject_namespaces: &subject_namespaces,
                    target,
                    role: role.as_ref().filter(|_| spec.path.ends_with("roleRef/name")),
                };
                spec.visit(resource, Create::Nothing, &mut |field| match field {
                    Node::List(items) => items.iter_mut().try_for_each(|item| resolver.update(item)),
                    other => resolver.update(other),
                })?;
            }
        }
    }
    Ok(())
}

fn subject_namespaces(resource: &Resource) -> Vec<String> {
    let subjects = resource.object.get("subjects").filter(|_| resource.kind() == "RoleBinding");
    let accounts = subjects.into_iter().flat_map(Node::items).filter(|it| it.text_at(&["kind"]) == "ServiceAccount");
    accounts.filter_map(|subject| Some(subject.get("namespace")?.text().to_owned())).collect()
}

impl Resolver<'_> {
    /// Updates a name, or a map with a name and a namespace.
    fn update(&self, field: &mut Node) -> Outcome {
        match field {
            _ if field.is_null() => Ok(()),
            Node::List(_) => Err(field.mismatch("a name or a map with a name")),
            Node::Scalar(_) => match self.find(field.text(), |_| true, false)? {
                Some(id) if id.name != field.text() => field.set_scalar(&id.name, Tag::Untagged),
                _ => Ok(()),
            },
            Node::Map(_) => {
                let name = field.get("name").ok_or("the field has no 'name'; check the path in nameReference")?;
                let namespace = field.get("namespace").map(Node::spelling);
                // A namespace means the original one, if any object that the referrer can see started there.
                let is_original = namespace.is_some_and(|namespace| {
                    self.all.iter().any(|other| other.original_scope() == namespace && self.can_see(other))
                });
                let is_in_namespace = |other: &Candidate| {
                    namespace.is_none_or(|it| it == if is_original { other.original_scope() } else { &other.id.scope })
                };
                if let Some(id) = self.find(name.spelling(), is_in_namespace, true)? {
                    field.set("name", Node::untagged(&id.name));
                    if !id.namespace.is_empty() {
                        field.set("namespace", Node::untagged(&id.namespace));
                    }
                }
                Ok(())
            }
        }
    }

    fn shares_scope(&self, other: &Candidate) -> bool {
        let (own, other) = (&self.referrer.id.scope, &other.id.scope);
        own == CLUSTER_SCOPE || other == CLUSTER_SCOPE || own == other
    }

    fn can_see(&self, other: &Candidate) -> bool {
        self.shares_scope(other) || self.subject_namespaces.contains(&other.id.namespace)
    }

    /// The current ID of the object that had `name`.
    fn find(&self, name: &str, accept: impl Fn(&Candidate) -> bool, needs_namespace: bool) -> Outcome<Option<&Id>> {
        let mut found: Vec<&Candidate> = self.by_former_name.get(name).cloned().unwrap_or_default();
        found.retain(|other| {
            other.was(self.target)
                && self.role.is_none_or(|role| other.was(role))
                && (self.shares_scope(other) || (other.id.gvk.kind == "ServiceAccount" && self.can_see(other)))
                && accept(other)
        });
        // Among several, the one that went through the same overlays as the referrer is meant.
        let own = &self.referrer.history;
        for allows_none in [true, false] {
            let agree = |own: &[String], other: &[String]| match (own.is_empty(), other.is_empty()) {
                (false, false) => own.ends_with(other) || other.ends_with(own),
                (own, other) => allows_none || own == other,
            };
            if found.len() > 1 {
                found.retain(|it| {
                    agree(&own.prefixes, &it.history.prefixes) && agree(&own.suffixes, &it.history.suffixes)
                });
            }
        }
        let Some(first) = found.first().map(|first| &first.id) else { return Ok(None) };
        if found.iter().any(|it| it.id.name != first.name || (needs_namespace && it.id.namespace != first.namespace)) {
            let ids: Vec<String> = found.iter().map(|candidate| candidate.id.to_string()).collect();
            return Err(format!("found multiple possible referrals for {name:?}: {}", ids.join(", ")));
        }
        Ok(Some(first))
    }
}
