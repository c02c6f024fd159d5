//! Takes back the access that a restored backup has, and that a later state of its cluster no longer had.

use super::rbac::Grants;
use crate::config::revocation::{Remedy, Revocation};
use crate::remote::Admin;
use kubus_api::ObjectMeta;
use kubus_client::api::collection_path;
use kubus_client::{DynamicObject, Patch, Unless};
use kubus_proto::Reason;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A namespace, an identity, a token Secret, a role or a binding, as `kubus-apiserver access` prints it.
#[derive(Deserialize)]
pub struct Grantor {
    pub resource: String,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    grants: Grants,
}

impl Grantor {
    pub fn key(&self) -> (&str, &str, &str) {
        (&self.resource, &self.namespace, &self.name)
    }

    /// `later` is what it had become. Of a namespace that `is_deleted` as a whole, nothing shows what had been revoked before.
    fn remedy(&self, later: Option<&Self>, is_deleted: bool) -> Option<Remedy> {
        let is_same = later.is_some_and(|later| later.uid == self.uid);
        let role = |grantor: &Self| grantor.grants.pairs().next().map(|(_, role)| role);
        match (self.resource.as_str(), later) {
            ("nodes" | "namespaces", _) => None,
            // Tokens are bound to a uid; roles and bindings work by name.
            ("serviceaccounts" | "secrets", _) if is_same => None,
            ("serviceaccounts", _) => Some(Remedy::Renew),
            ("secrets", _) => Some(Remedy::Delete),
            ("roles", None) if is_deleted => None,
            ("rolebindings", None) if is_deleted && !self.grants.binds_outsider(&self.namespace) => None,
            (_, None) => Some(Remedy::Delete),
            (_, Some(later)) if !self.grants.exceeds(&later.grants) => None,
            // A binding's role cannot be changed.
            (_, Some(later)) if role(later).is_some_and(|later| Some(later) != role(self)) => Some(Remedy::Delete),
            (_, Some(later)) => Some(Remedy::Narrow(later.grants.0.clone())),
        }
    }
}

impl std::fmt::Display for Revocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scope = if self.namespace.is_empty() { String::new() } else { format!(" -n {}", self.namespace) };
        let effect = match self.remedy {
            Remedy::Delete => "is deleted",
            Remedy::Renew => "is created again, which ends its tokens",
            Remedy::Narrow(_) => "keeps its later rules or subjects",
        };
        write!(f, "{}/{}{scope} {effect}", self.resource, self.name)
    }
}

/// What to revoke in `restored`, given the objects of a `later` state. Pure.
pub fn plan(restored: &[Grantor], later: &[Grantor]) -> Vec<Revocation> {
    let later: BTreeMap<_, _> = later.iter().map(|object| (object.key(), object)).collect();
    let is_gone = |object: &&Grantor| later.get(&object.key()).is_none_or(|later| later.uid != object.uid);
    let namespaces = restored.iter().filter(|object| object.resource == "namespaces");
    let deleted: BTreeSet<&String> = namespaces.filter(is_gone).map(|namespace| &namespace.name).collect();
    let revocation = |object: &Grantor| {
        let remedy = object.remedy(later.get(&object.key()).copied(), deleted.contains(&object.namespace))?;
        let Grantor { resource, namespace, name, .. } = object;
        Some(Revocation { resource: resource.clone(), namespace: namespace.clone(), name: name.clone(), remedy })
    };
    restored.iter().filter_map(revocation).collect()
}

impl Revocation {
    /// It can be repeated. It is an ordinary write, so `kubus undo` takes it back.
    pub fn execute(&self, admin: &Admin) -> anyhow::Result<()> {
        let is_core = matches!(self.resource.as_str(), "serviceaccounts" | "secrets");
        let api_version = if is_core { "v1" } else { "rbac.authorization.k8s.io/v1" };
        let namespace = Some(self.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        let objects = admin.at::<DynamicObject>(collection_path(api_version, namespace, &self.resource));
        let patch = |patch: &Value| objects.patch(&self.name, Patch::Merge(patch)).unless(Reason::NotFound);
        if let Remedy::Narrow(grants) = &self.remedy {
            let field = if self.resource.ends_with("bindings") { "subjects" } else { "rules" };
            let entries: Vec<Value> = Grants(grants.clone()).pairs().map(|(entry, _)| entry).collect();
            return patch(&json!({field: entries})).map(drop);
        }
        // An object that waits for a finalizer still grants access.
        let stored = patch(&json!({"metadata": {"finalizers": null}}))?;
        objects.delete(&self.name).unless(Reason::NotFound)?;
        if let Some(mut account) = stored.filter(|_| self.remedy == Remedy::Renew) {
            account.metadata = for_recreation(&account.metadata);
            let account = json!(account);
            // The controller manager creates a namespace's default account by itself.
            if objects.create(&account).unless(Reason::AlreadyExists)?.is_none() {
                patch(&account)?;
            }
        }
        Ok(())
    }
}

/// The metadata with which a deleted object is created again in its namespace.
pub(super) fn for_recreation(metadata: &ObjectMeta) -> ObjectMeta {
    let ObjectMeta { name, labels, annotations, owner_references, .. } = metadata.clone();
    ObjectMeta { name, labels, annotations, owner_references, ..ObjectMeta::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row is `RESOURCE NAMESPACE NAME UID SUBJECTS...`. A subject `sa` is a ServiceAccount of the namespace.
    fn objects(rows: &[&str]) -> Vec<Grantor> {
        let object = |row: &&str| {
            let words: Vec<&str> = row.split(' ').collect();
            let kind = |name: &str| if name == "sa" { "ServiceAccount" } else { "User" };
            let grants = words[4..].iter().map(|name| json!([{"kind": kind(name), "name": name}, "edit"]).to_string());
            let [resource, namespace, name, uid] = [0, 1, 2, 3].map(|index| words[index].to_owned());
            Grantor { resource, namespace, name, uid, grants: Grants(grants.collect()) }
        };
        rows.iter().map(object).collect()
    }

    #[test]
    fn removed_access_is_revoked_and_a_deleted_namespace_keeps_only_its_own() {
        let restored = objects(&[
            "namespaces  shop 1",
            "serviceaccounts shop leaked 1",
            "serviceaccounts shop same 1",
            "secrets shop token 1",
            "rolebindings shop deleted 1 sa",
            "rolebindings shop narrowed 1 a b",
            "rolebindings shop widened 1 a",
            "clusterrolebindings  admins 1 a",
            "namespaces  gone 1",
            "roles gone app 1 rule",
            "rolebindings gone app 1 sa",
            "rolebindings gone jane 1 jane",
        ]);
        let later = objects(&[
            "namespaces  shop 1",
            "serviceaccounts shop leaked 2",
            "serviceaccounts shop same 1",
            "serviceaccounts shop new 1",
            "rolebindings shop narrowed 1 a",
            "rolebindings shop widened 2 a b",
        ]);
        let expected = [
            "serviceaccounts/leaked -n shop is created again, which ends its tokens",
            "secrets/token -n shop is deleted",
            "rolebindings/deleted -n shop is deleted",
            "rolebindings/narrowed -n shop keeps its later rules or subjects",
            "clusterrolebindings/admins is deleted",
            "rolebindings/jane -n gone is deleted",
        ];
        assert_eq!(plan(&restored, &later).iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
    }
}
