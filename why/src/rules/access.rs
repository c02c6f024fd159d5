//! Diagnoses RoleBindings and ClusterRoleBindings, which may name objects that do not exist.

use crate::finding::Finding;
use crate::json::{list, namespace, text};
use crate::view::{Lookup, SERVICE_ACCOUNT, View};
use serde_json::Value;

pub fn binding(view: &View, binding: &Value) -> Finding {
    // The defaults also name the accounts of components that a cluster need not run.
    if binding["metadata"]["labels"]["kubernetes.io/bootstrapping"] == "rbac-defaults" {
        return Finding::healthy("is one of the cluster's default bindings");
    }
    let (role, kind) = (text(&binding["roleRef"]["name"]), text(&binding["roleRef"]["kind"]));
    let scope = if kind == "Role" { namespace(binding) } else { "" };
    let mut problems = Vec::new();
    if let Lookup::Missing(role) = view.get(("rbac.authorization.k8s.io/v1", kind), scope, role) {
        problems.push(Finding::missing("grants nothing", role));
    }
    for subject in list(&binding["subjects"]).iter().filter(|subject| subject["kind"] == "ServiceAccount") {
        let scope = subject["namespace"].as_str().unwrap_or(namespace(binding));
        if let Lookup::Missing(account) = view.get(SERVICE_ACCOUNT, scope, text(&subject["name"])) {
            problems.push(Finding::missing(format!("names {account} in the namespace {scope}"), account));
        }
    }
    Finding::worst(problems).unwrap_or_else(|| Finding::healthy(format!("grants the {kind} {role}")))
}
