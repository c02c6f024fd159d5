//! The hub's service account in a member, and its rights.
//!
//! RBAC cannot select namespaces by a label, and a member need not be Kubus. So the account may bind one ClusterRole in
//! any namespace, and the policies in `manifests/member.yaml` refuse that unless the namespace has the hub's label.

use crate::api::MemberSpec;
use crate::client::Client;
use crate::install;
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use anyhow::{Context, bail};
use futures::StreamExt;
use kubus_client::api::DeleteOptions;
use kubus_client::{BusError, Unless};
use kubus_proto::Reason;
use kubus_proto::json::text;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(crate) const NAME: &str = "hub";
const RBAC: &str = "rbac.authorization.k8s.io";
/// The most bindings that are created at once.
const BINDINGS_LIMIT: usize = 16;

/// The member's namespace for the account. Deleting it revokes everything that the hub was granted.
pub fn namespace_key(hub_id: &str) -> Key {
    Key::new(Kind::Namespace, "", &format!("kubus-hub-{hub_id}"))
}

/// Whether a subject of a binding names the account: as itself, as a user, or by the group of its namespace.
pub fn is_subject(subject: &Value, hub_id: &str) -> bool {
    let namespace = namespace_key(hub_id).name;
    let name = text(&subject["name"]);
    match text(&subject["kind"]) {
        "ServiceAccount" => name == NAME && text(&subject["namespace"]) == namespace,
        "User" => name == format!("system:serviceaccount:{namespace}:{NAME}"),
        "Group" => name == format!("system:serviceaccounts:{namespace}"),
        _ => false,
    }
}

/// The names of those `namespaces` that the hub may use.
pub fn shared<'a>(namespaces: impl IntoIterator<Item = &'a Object>, hub_id: &str) -> BTreeSet<String> {
    let shared = namespaces.into_iter().filter(|namespace| namespace.is_of_hub(hub_id) && !namespace.is_deleting());
    shared.map(|namespace| namespace.meta.name.clone()).collect()
}

pub struct Account {
    hub_id: String,
    /// The name and UID of its namespace, which owns its roles and bindings.
    namespace: String,
    uid: String,
}

fn rule(kind: Kind, verbs: &[&str]) -> Value {
    json!({"apiGroups": [kind.group()], "resources": [kind.plural()], "verbs": verbs})
}

/// Without `escalate`, a Role that the hub writes can grant only what the hub has.
fn rules_in_shared_namespaces() -> Vec<Value> {
    const WRITE: [&str; 7] = ["get", "list", "watch", "create", "update", "patch", "delete"];
    let written = Kind::written().map(|kind| rule(kind, if kind.holds_data() { &WRITE[..6] } else { &WRITE[..] }));
    let others = [
        // A pod of a failed template can hold up the rollback of a StatefulSet.
        rule(Kind::Pod, &["get", "list", "watch", "delete"]),
        // To tell the pods of a Deployment's current template from its others.
        rule(Kind::ReplicaSet, &["list"]),
        json!({"apiGroups": ["metrics.k8s.io"], "resources": ["pods"], "verbs": ["list"]}),
        json!({"apiGroups": [Kind::ServiceImport.group()], "resources": ["serviceimports/status"], "verbs": ["patch"]}),
    ];
    written.chain(others).collect()
}

impl Account {
    /// `namespace` is the member's object for [`namespace_key`].
    pub fn new(hub_id: &str, namespace: &Object) -> Self {
        Self { hub_id: hub_id.to_owned(), namespace: namespace.meta.name.clone(), uid: namespace.meta.uid.clone() }
    }

    fn shared_role(&self) -> String {
        format!("{}:shared", self.namespace)
    }

    fn rules_in_all_namespaces(&self) -> Vec<Value> {
        // A watch for each kind in each namespace would take thousands of connections.
        let watched = Kind::written().filter(|kind| !kind.is_private()).map(|kind| rule(kind, &["list", "watch"]));
        let others = [
            rule(Kind::Namespace, &["get", "list", "watch", "create", "patch"]),
            json!({"apiGroups": [""], "resources": ["namespaces"], "resourceNames": [self.namespace], "verbs": ["delete"]}),
            rule(Kind::RoleBinding, &["create"]),
            json!({"apiGroups": [RBAC], "resources": ["clusterroles"], "resourceNames": [self.shared_role()], "verbs": ["bind"]}),
            // To report those that a copy refers to and the member lacks.
            json!({"apiGroups": ["", "networking.k8s.io", "node.k8s.io", "scheduling.k8s.io", "storage.k8s.io"], "verbs": ["get"],
                "resources": ["persistentvolumes", "ingressclasses", "runtimeclasses", "priorityclasses", "storageclasses"]}),
            // To measure the free capacity.
            rule(Kind::Node, &["get", "list", "watch"]),
            rule(Kind::Pod, &["list"]),
            // To report that an export's namespace is not shared.
            json!({"apiGroups": [Kind::ServiceExport.group()], "resources": ["serviceexports/status"], "verbs": ["patch"]}),
        ];
        watched.chain(others).collect()
    }

    /// The service account, and the role that [`Self::bind`] needs.
    pub fn identity(&self) -> Vec<Value> {
        let inside = json!({"namespace": self.namespace, "name": NAME});
        let renewal = json!({"apiGroups": [""], "resources": ["serviceaccounts/token"], "resourceNames": [NAME], "verbs": ["create"]});
        vec![
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": inside}),
            json!({"apiVersion": Kind::Role.api_version(), "kind": "Role", "metadata": inside, "rules": [renewal]}),
            self.binding(Kind::RoleBinding, inside, Kind::Role, NAME),
            self.cluster_role(&self.shared_role(), rules_in_shared_namespaces()),
        ]
    }

    /// Its rights in the whole member, with the member's own ClusterRoles in `grants`. Call [`Self::confine`] first.
    pub fn cluster_rights(&self, grants: &[String]) -> Vec<Value> {
        let bind =
            |name: &str, role: &str| self.binding(Kind::ClusterRoleBinding, self.owned(name), Kind::ClusterRole, role);
        let mut objects = Vec::from_iter(grants.iter().map(|role| bind(&self.grant_key(role).name, role)));
        objects.push(self.cluster_role(&self.namespace, self.rules_in_all_namespaces()));
        objects.push(bind(&self.namespace, &self.namespace));
        objects
    }

    pub fn grant_key(&self, role: &str) -> Key {
        Key::new(Kind::ClusterRoleBinding, "", &format!("{}:{role}", self.namespace))
    }

    fn policies(&self) -> String {
        let owner = self.owned("")["ownerReferences"].to_string();
        include_str!("../manifests/member.yaml")
            .replace("$USER", &format!("system:serviceaccount:{}:{NAME}", self.namespace))
            .replace("$ROLE", &self.shared_role())
            .replace("$NAME", &self.namespace)
            .replace("$HUB", &self.hub_id)
            .replace("$OWNERS", &owner)
    }

    /// Installs the admission policies. It removes them instead if the member has made the hub its administrator.
    pub async fn confine(&self, member: &Client, spec: &MemberSpec) -> anyhow::Result<()> {
        if !spec.trusts_hub() {
            return install::install(member, &self.policies()).await;
        }
        for object in kubus_manifest::parse_file(self.policies().as_bytes())?.documents {
            let name = text(&object["metadata"]["name"]);
            member.api_of(&object).delete(name, &DeleteOptions::default()).await.unless(Reason::NotFound)?;
        }
        Ok(())
    }

    /// Succeeds if the member enforces the policies. `member` has the account's token.
    pub async fn check_confinement(&self, member: &Client) -> anyhow::Result<()> {
        let bindings = member.api(Kind::RoleBinding, &self.namespace).parameter("dryRun", "All");
        // RBAC would respond with Forbidden.
        if bindings.create(&self.shared_binding(&self.namespace)).await.unless(Reason::Invalid)?.is_some() {
            bail!("it does not enforce ValidatingAdmissionPolicies");
        }
        Ok(())
    }

    /// The namespaces in which the account has its rights.
    pub async fn bound_namespaces(&self, member: &Client) -> Result<BTreeSet<String>, BusError> {
        let bindings = member.api(Kind::RoleBinding, "").fields(&format!("metadata.name={}", self.namespace));
        let all = bindings.list().await?;
        Ok(all.into_iter().map(|json| Object::new(Kind::RoleBinding, json).meta.namespace).collect())
    }

    /// Gives the account its rights in namespaces. One that fails does not stop the others.
    pub async fn bind(&self, member: &Client, namespaces: Vec<String>) -> anyhow::Result<()> {
        let creations = namespaces.into_iter().map(|namespace| {
            let bindings = member.api(Kind::RoleBinding, &namespace);
            let binding = self.shared_binding(&namespace);
            async move {
                let created = bindings.create(&binding).await.unless(Reason::AlreadyExists);
                created.map(drop).with_context(|| format!("cannot bind the hub's role in {namespace}"))
            }
        });
        let creations = Vec::from_iter(creations);
        let results: Vec<_> = futures::stream::iter(creations).buffer_unordered(BINDINGS_LIMIT).collect().await;
        results.into_iter().collect()
    }

    pub(crate) async fn unbind(&self, member: &Client, namespace: &str) -> Result<(), BusError> {
        let key = Key::new(Kind::RoleBinding, namespace, &self.namespace);
        member.delete_named(&key).await.unless(Reason::NotFound).map(drop)
    }

    fn shared_binding(&self, namespace: &str) -> Value {
        let mut metadata = self.owned(&self.namespace);
        metadata["namespace"] = namespace.into();
        self.binding(Kind::RoleBinding, metadata, Kind::ClusterRole, &self.shared_role())
    }

    fn owned(&self, name: &str) -> Value {
        let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": self.namespace, "uid": self.uid});
        json!({"name": name, "ownerReferences": [owner]})
    }

    fn cluster_role(&self, name: &str, rules: Vec<Value>) -> Value {
        json!({"apiVersion": Kind::ClusterRole.api_version(), "kind": "ClusterRole", "metadata": self.owned(name), "rules": rules})
    }

    fn binding(&self, kind: Kind, metadata: Value, role_kind: Kind, role: &str) -> Value {
        json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata,
            "roleRef": {"apiGroup": RBAC, "kind": role_kind.name(), "name": role},
            "subjects": [{"kind": "ServiceAccount", "namespace": self.namespace, "name": NAME}]})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::json::items;

    fn account() -> Account {
        Account { hub_id: "1".to_owned(), namespace: namespace_key("1").name, uid: "2".to_owned() }
    }

    #[test]
    fn cluster_role_reads_no_secret_and_starts_no_pod() {
        for rule in account().rules_in_all_namespaces() {
            let only_reads = items(&rule["verbs"]).all(|verb| ["get", "list", "watch"].contains(&text(verb)));
            for resource in items(&rule["resources"]).map(text) {
                assert!(!["secrets", "configmaps"].contains(&resource), "{rule}");
                let written = ["namespaces", "rolebindings", "clusterroles", "serviceexports/status"];
                assert!(only_reads || written.contains(&resource), "{rule}");
            }
        }
    }

    #[test]
    fn policies_are_deleted_with_the_account() {
        let objects = kubus_manifest::parse_file(account().policies().as_bytes()).expect("YAML").documents;
        assert_eq!(objects.len(), 4);
        for object in objects {
            assert_eq!(object["metadata"]["ownerReferences"][0]["uid"], "2");
            assert!(!object.to_string().contains('$'), "{object}");
        }
    }
}
