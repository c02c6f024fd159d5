//! RBACEscalation: users can grant only permissions that they hold, unless they may `escalate` or `bind`.
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/#privilege-escalation-prevention-and-bootstrapping>

use crate::admission::guard::Write;
use crate::admission::plugin::{CREATE_OR_UPDATE, Hook, Plugin, Step};
use crate::authorize::rbac::index::RoleRef;
use crate::authorize::rbac::{GROUP, PolicyRule, cover};
use crate::authorize::{Attributes, MASTERS};
use kubus_proto::ApiError;
use kubus_proto::kinds::{self, cluster_role, cluster_role_binding, role_binding};
use serde_json::Value;

/// Kubernetes makes these checks in the storage of the RBAC kinds, so the name is Kubus' own.
pub static RBAC_ESCALATION: Plugin = Plugin::new(
    "RBACEscalation",
    &[
        Hook::on(CREATE_OR_UPDATE, &[(&kinds::role::ROW, ""), (&cluster_role::ROW, "")], Step::Guard(role)),
        Hook::on(CREATE_OR_UPDATE, &[(&role_binding::ROW, ""), (&cluster_role_binding::ROW, "")], Step::Guard(binding)),
    ],
);

/// Whether the caller is exempt: a member of `system:masters`, or a component that may write roles.
fn is_trusted(write: &Write<'_>) -> bool {
    write.caller.in_group(MASTERS) || write.caller.part.is_some()
}

fn rules_in(role: &Value) -> Vec<PolicyRule> {
    serde_json::from_value(role["rules"].clone()).unwrap_or_default()
}

/// Rules that allow everything.
fn cluster_admin_rules() -> Vec<PolicyRule> {
    let all = || vec!["*".to_owned()];
    let resources = PolicyRule { verbs: all(), api_groups: all(), resources: all(), ..PolicyRule::default() };
    vec![resources, PolicyRule { verbs: all(), non_resource_urls: all(), ..PolicyRule::default() }]
}

fn confirm(write: &Write<'_>, granted: &[PolicyRule]) -> Result<(), ApiError> {
    let index = (write.sight.rules)();
    let user = &write.caller.user;
    let held = index.rules_of(user, write.wanted.namespace);
    cover::confirm(user, &held, granted).map_err(|why| write.forbidden(&why))
}

/// Metadata that may change without a check: what the garbage collector and the server write. Labels are checked,
/// because ClusterRoles are aggregated by them.
const UNPROTECTED_METADATA: [&str; 4] = ["finalizers", "managedFields", "ownerReferences", "resourceVersion"];

/// The role without [`UNPROTECTED_METADATA`].
fn protected_fields(role: &Value) -> Value {
    let mut role = role.clone();
    if let Some(metadata) = role.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|key, _| !UNPROTECTED_METADATA.contains(&key.as_str()));
    }
    role
}

/// Creating a role or changing any protected field requires all the permissions that it grants.
fn role(write: &Write<'_>) -> Result<(), ApiError> {
    let unchanged = write.old.is_some_and(|old| protected_fields(old) == protected_fields(write.new));
    let escalates = Attributes { verb: "escalate", ..write.wanted };
    if is_trusted(write) || unchanged || write.may(&escalates) {
        return Ok(());
    }
    let aggregates = |role: &Value| role["aggregationRule"].is_object();
    if (aggregates(write.new) || write.old.is_some_and(aggregates)) && confirm(write, &cluster_admin_rules()).is_err() {
        return Err(write.forbidden("must have cluster-admin privileges to use the aggregationRule"));
    }
    confirm(write, &rules_in(write.new))
}

/// Creating a binding or changing its subjects requires all the permissions of its role.
fn binding(write: &Write<'_>) -> Result<(), ApiError> {
    let text = |key: &str| write.new["roleRef"][key].as_str().unwrap_or_default();
    let (kind, name) = (text("kind"), text("name"));
    let unchanged = write.old.is_some_and(|old| old["subjects"] == write.new["subjects"]);
    let binds = Attributes {
        verb: "bind",
        group: GROUP,
        resource: if kind == "ClusterRole" { "clusterroles" } else { "roles" },
        namespace: write.wanted.namespace,
        name,
        ..Attributes::default()
    };
    if is_trusted(write) || unchanged || write.may(&binds) {
        return Ok(());
    }
    let role = RoleRef { kind: kind.to_owned(), name: name.to_owned() };
    let rules = (write.sight.rules)().rules(&role, write.wanted.namespace);
    let rules = rules.ok_or_else(|| ApiError::not_found(GROUP, binds.resource, name))?;
    confirm(write, &rules)
}
