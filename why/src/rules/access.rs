//! Diagnoses RoleBindings and ClusterRoleBindings, which may name objects that do not exist.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::object::Object;
use crate::report::ObjectRef;
use crate::text::is_similar;
use crate::view::{Lookup, SERVICE_ACCOUNT, View};
use kubus_proto::json::{items, text};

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
    let mut unused = Vec::new();
    for subject in items(&binding.json["subjects"]).filter(|subject| subject["kind"] == "ServiceAccount") {
        let scope = subject["namespace"].as_str().unwrap_or(binding.namespace());
        if let Lookup::Missing(account) = view.get(SERVICE_ACCOUNT, scope, text(&subject["name"])) {
            let summary = format!("names {account} in the namespace {scope}");
            if view.optional(|| is_misnamed(view, binding, &account)) {
                problems.push(Finding::missing(summary, account));
            } else {
                unused.push(format!("it {summary}, which does not exist"));
            }
        }
    }
    // Charts bind the accounts of optional components, and administrators those that come later.
    let fallback = if !unused.is_empty() && unused.len() == items(&binding.json["subjects"]).count() {
        Finding::unknown("has no effect at the moment")
    } else {
        Finding::healthy(format!("grants the {kind} {name}"))
    };
    Finding::worst(problems).unwrap_or(fallback).evidence(unused)
}

/// Whether an account that the binding leaves out has nearly the name of a missing one.
fn is_misnamed(view: &View, binding: &Object, missing: &ObjectRef) -> bool {
    let lists =
        [binding.namespace(), &missing.namespace].map(|scope| view.list(SERVICE_ACCOUNT, scope, Filter::Metadata));
    lists.into_iter().flatten().flatten().any(|account| {
        let is_bound = items(&binding.json["subjects"]).any(|subject| {
            subject["name"] == account.name()
                && subject["namespace"].as_str().unwrap_or(binding.namespace()) == account.namespace()
        });
        let is_near = account.namespace() == missing.namespace && is_similar(account.name(), &missing.name);
        !is_bound && (is_near || account.name() == missing.name)
    })
}
