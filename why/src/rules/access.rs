//! Diagnoses RoleBindings and ClusterRoleBindings, which may name objects that do not exist.

use crate::finding::Finding;
use crate::object::Object;
use crate::view::{Lookup, SERVICE_ACCOUNT, View};
use kubus_proto::internal::json::{items, text};

pub const RBAC: &str = "rbac.authorization.k8s.io/v1";

/// The role that a binding names.
pub fn role<'a>(view: &View<'a>, binding: &Object) -> Lookup<&'a Object> {
    let (kind, name) = (text(&binding.json["roleRef"]["kind"]), text(&binding.json["roleRef"]["name"]));
    view.get((RBAC, kind), if kind == "Role" { binding.namespace() } else { "" }, name)
}

pub fn binding(view: &View, binding: &Object) -> Finding {
    // The defaults also name the accounts of components that a cluster need not run.
    if binding.label("kubernetes.io/bootstrapping") == "rbac-defaults" {
        return Finding::healthy("is one of the cluster's default bindings");
    }
    let (name, kind) = (text(&binding.json["roleRef"]["name"]), text(&binding.json["roleRef"]["kind"]));
    let mut problems = Vec::new();
    if let Lookup::Missing(role) = role(view, binding) {
        problems.push(Finding::missing("grants nothing", role));
    }
    for subject in items(&binding.json["subjects"]).filter(|subject| subject["kind"] == "ServiceAccount") {
        let scope = subject["namespace"].as_str().unwrap_or(binding.namespace());
        if let Lookup::Missing(account) = view.get(SERVICE_ACCOUNT, scope, text(&subject["name"])) {
            problems.push(Finding::missing(format!("names {account} in the namespace {scope}"), account));
        }
    }
    Finding::worst(problems).unwrap_or_else(|| Finding::healthy(format!("grants the {kind} {name}")))
}
