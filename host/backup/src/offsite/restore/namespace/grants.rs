//! Keeps a namespace's restore from granting access that was taken away after the backup.

use super::NamespaceArgs;
use super::contents::{Contents, Item};
use super::target::{Author, NAMESPACES, Target};
use crate::mapping::Object;
use jiff::Timestamp;
use kubus_client::{HasMetadata, Unless};
use kubus_host::{Grants, Objects};
use kubus_proto::Reason;
use kubus_proto::history::{HISTORY_OBJECT_PATH, HISTORY_PATH, History, Operation};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const GROUP: &str = "rbac.authorization.k8s.io";
const RESOURCES: [&str; 2] = ["roles", "rolebindings"];
/// The fields that say who may do what.
const GRANTING_FIELDS: [&str; 3] = ["rules", "subjects", "roleRef"];

/// A resource and a name.
type Id = (String, String);

/// What became of the backup's roles and bindings.
#[derive(Default)]
pub struct Later {
    /// Those that were deleted, other than with their namespace.
    deleted: BTreeSet<Id>,
    /// The last known version of the others in the original namespace.
    versions: BTreeMap<Id, Object>,
    /// Whether every deletion since the backup is known.
    is_complete: bool,
    /// Whether the target has another name than the original, whose later revocations do not reach it.
    is_renamed: bool,
}

#[derive(Debug, PartialEq)]
pub enum Verdict {
    Restore,
    /// Restore this version instead, which has the later rules or subjects.
    Narrow(Object),
    Skip(&'static str),
}

pub fn is_grant(object: &Object) -> bool {
    matches!(object.builtin_kind(), "Role" | "RoleBinding")
}

/// Whether the role or binding `first` has a rule, a subject or a role that `second` lacks.
pub fn exceeds(first: &Object, second: &Object) -> bool {
    // A binding's role cannot be changed, even if it has no subjects.
    Grants::from_object(first.json()).exceeds(&Grants::from_object(second.json()))
        || first.role_ref() != second.role_ref()
}

fn id(item: &Item) -> Id {
    (item.plural.clone(), item.object.name().to_owned())
}

impl Later {
    /// What to do with a role or a binding of the backup that the target lacks. Pure.
    pub fn judge(&self, item: &Item) -> Verdict {
        if self.deleted.contains(&id(item)) {
            return Verdict::Skip("it was deleted after the backup, which revoked its access");
        }
        let later = self.versions.get(&id(item)).filter(|later| exceeds(&item.object, later));
        let restored = Grants::from_object(later.unwrap_or(&item.object).json());
        let binds_outsider = restored.binds_outsider(item.object.namespace());
        if self.is_renamed && binds_outsider {
            return Verdict::Skip(
                "it admits others than the copy's own ServiceAccounts, and would outlast its revocation in the original",
            );
        }
        if !self.is_complete && binds_outsider {
            return Verdict::Skip(
                "it may have been revoked after the backup; this cluster has no history of that time",
            );
        }
        let Some(later) = later else { return Verdict::Restore };
        let mut narrowed = item.object.json().clone();
        if let Value::Object(fields) = &mut narrowed {
            fields.retain(|field, _| !GRANTING_FIELDS.contains(&field.as_str()));
            fields.extend(
                GRANTING_FIELDS
                    .iter()
                    .filter_map(|field| Some(((*field).to_owned(), later.json().get(field)?.clone()))),
            );
        }
        Verdict::Narrow(narrowed.into())
    }

    /// Reads the original namespace if it still exists, and otherwise its history. `target` must have its collections.
    pub fn read(author: &Author, contents: &Contents, target: &Target, args: &NamespaceArgs) -> anyhow::Result<Self> {
        let mut later = Self { is_renamed: args.target() != args.source, ..Self::default() };
        let grants: Vec<&Item> = contents.items.iter().filter(|item| is_grant(&item.object)).collect();
        if grants.is_empty() {
            return Ok(later);
        }
        let original = author.at::<Object>(NAMESPACES).get_opt(&args.source)?;
        let is_alive =
            original.is_some_and(|original| original.uid() == contents.namespace.uid() && !original.is_terminating());
        let is_own = contents.from.backup.cluster == target.cluster;
        if is_alive {
            later.is_complete = true;
            for item in &grants {
                later.note(id(item), author.at::<Object>(&item.collection(&args.source)).get_opt(item.object.name())?);
            }
        } else if is_own && let Some(changes) = last_changes(author, &args.source)? {
            later.is_complete = changes.since.is_some_and(|since| since <= contents.from.backup.time);
            for item in &grants {
                match changes.last.get(&id(item)) {
                    Some((Operation::Delete, _)) => later.note(id(item), None),
                    Some((_, revision)) => later.note(id(item), version(author, &args.source, item, revision)?),
                    None => {}
                }
            }
        }
        // A copy has revocations of its own.
        if (later.is_renamed || !is_own)
            && let Some(changes) = last_changes(author, args.target())?
        {
            let deleted = changes.last.into_iter().filter(|(_, (operation, _))| *operation == Operation::Delete);
            later.deleted.extend(deleted.map(|(id, _)| id));
        }
        // Without history, only this shows a deletion after an earlier run with the same backup.
        let origin = (contents.from.backup.name(), args.source.as_str());
        if target.marks().origin == (origin.0.as_str(), origin.1) && !target.marks().is_unfinished() {
            let is_absent = |item: &&Item| target.get(&item.collection(args.target()), item.object.name()).is_none();
            later.deleted.extend(grants.iter().copied().filter(is_absent).map(id));
        }
        Ok(later)
    }

    fn note(&mut self, id: Id, version: Option<Object>) {
        match version {
            Some(version) if !version.is_terminating() => _ = self.versions.insert(id, version),
            _ => _ = self.deleted.insert(id),
        }
    }
}

/// What users and service accounts did to the roles and bindings of a namespace, and of earlier ones with its name.
#[derive(Default)]
struct Changes {
    /// The last change of each, with its resourceVersion.
    last: BTreeMap<Id, (Operation, String)>,
    /// From when history is complete.
    since: Option<Timestamp>,
}

/// `None` if history is turned off.
fn last_changes(author: &Author, namespace: &str) -> anyhow::Result<Option<Changes>> {
    let mut changes = Changes::default();
    for resource in RESOURCES {
        let mut token = String::new();
        loop {
            // The namespace controller's deletions revoke nothing.
            let request = history::<Value>(author, HISTORY_PATH, resource, namespace)
                .parameter("controllers", "false")
                .parameter("continue", &token);
            let Some(page) = request.document().unless(Reason::Gone)? else { return Ok(None) };
            // The client would skip a change that it cannot decode, which may be a revocation.
            let page: History = serde_json::from_value(page)?;
            for change in page.items {
                changes
                    .last
                    .entry((change.resource, change.name))
                    .or_insert((change.operation, change.resource_version));
            }
            changes.since = changes.since.max(page.retained_since.parse().ok());
            token = page.continue_token;
            if token.is_empty() {
                break;
            }
        }
    }
    Ok(Some(changes))
}

/// `None` if it is not retained.
fn version(author: &Author, namespace: &str, item: &Item, revision: &str) -> anyhow::Result<Option<Object>> {
    let request = history::<Object>(author, HISTORY_OBJECT_PATH, &item.plural, namespace);
    request.parameter("name", item.object.name()).parameter("at", revision).document().unless(Reason::Gone)
}

fn history<K: DeserializeOwned>(author: &Author, path: &str, resource: &str, namespace: &str) -> Objects<'static, K> {
    author.at::<K>(path).parameter("group", GROUP).parameter("resource", resource).parameter("namespace", namespace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A name that starts with `sa` is one of the namespace's ServiceAccounts.
    fn binding(subjects: &[&str]) -> Object {
        let subject = |name: &&str| match name.starts_with("sa") {
            true => json!({"kind": "ServiceAccount", "namespace": "shop", "name": name}),
            false => json!({"kind": "User", "name": name}),
        };
        Object::from(json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
            "metadata": {"namespace": "shop", "name": "b"}, "roleRef": {"name": "edit"},
            "subjects": subjects.iter().map(subject).collect::<Vec<_>>()}))
    }

    #[test]
    fn binding_returns_only_as_far_as_it_was_not_revoked() {
        let judge = |subjects: &[&str], version: Option<Option<&[&str]>>, is_complete| {
            let item = Item { plural: "rolebindings".to_owned(), object: binding(subjects) };
            let mut later = Later { is_complete, ..Later::default() };
            if let Some(version) = version {
                later.note(id(&item), version.map(binding));
            }
            later.judge(&item)
        };
        assert_eq!(judge(&["jane"], None, true), Verdict::Restore);
        assert_eq!(judge(&["jane"], Some(Some(&["jane", "bob"])), true), Verdict::Restore);
        assert_eq!(judge(&["jane", "bob"], Some(Some(&["bob"])), true), Verdict::Narrow(binding(&["bob"])));
        assert!(matches!(judge(&["sa"], Some(None), true), Verdict::Skip(_)));
        assert!(matches!(judge(&["sa", "jane"], None, false), Verdict::Skip(_)));
        assert_eq!(judge(&["sa"], None, false), Verdict::Restore);
    }

    #[test]
    fn copy_gets_only_the_bindings_of_its_own_service_accounts() {
        let later = Later { is_complete: true, is_renamed: true, ..Later::default() };
        let judge = |plural: &str, object| later.judge(&Item { plural: plural.to_owned(), object });
        assert!(matches!(judge("rolebindings", binding(&["sa", "jane"])), Verdict::Skip(_)));
        assert_eq!(judge("rolebindings", binding(&["sa"])), Verdict::Restore);
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "r"},
            "rules": [{"verbs": ["get"]}]});
        assert_eq!(judge("roles", role.into()), Verdict::Restore);
    }
}
