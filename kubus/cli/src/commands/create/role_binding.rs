//! `kubus create rolebinding|clusterrolebinding NAME --clusterrole=ROLE --user=USER`.

use crate::error::Result;
use crate::fail;
use clap::Args;
use kubus_proto::kinds::role::ROW;
use serde_json::{Value, json};

/// The name and subjects of a binding.
#[derive(Args, Clone, Debug)]
pub(super) struct SubjectArgs {
    /// Name of the binding
    name: String,
    /// User to bind; may be repeated
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// Group to bind; may be repeated
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// ServiceAccount to bind; may be repeated
    #[arg(long, value_name = "NAMESPACE:NAME")]
    serviceaccount: Vec<String>,
}

/// Flags of `create rolebinding`.
#[derive(Args, Clone, Debug)]
pub(super) struct RoleBindingArgs {
    #[command(flatten)]
    subjects: SubjectArgs,
    /// ClusterRole to bind
    #[arg(long, value_name = "NAME")]
    clusterrole: Option<String>,
    /// Role to bind, from the same namespace
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
}

/// Flags of `create clusterrolebinding`.
#[derive(Args, Clone, Debug)]
pub(super) struct ClusterRoleBindingArgs {
    #[command(flatten)]
    subjects: SubjectArgs,
    /// ClusterRole to bind
    #[arg(long, value_name = "NAME", required = true)]
    clusterrole: String,
}

/// `kubus create rolebinding`.
pub(super) fn role_binding(args: &RoleBindingArgs) -> Result<Value> {
    let (kind, role) = match (&args.clusterrole, &args.role) {
        (Some(name), None) => ("ClusterRole", name),
        (None, Some(name)) => ("Role", name),
        _ => fail!("exactly one of clusterrole or role must be specified"),
    };
    object("RoleBinding", &args.subjects, kind, role)
}

/// `kubus create clusterrolebinding`.
pub(super) fn cluster_role_binding(args: &ClusterRoleBindingArgs) -> Result<Value> {
    object("ClusterRoleBinding", &args.subjects, "ClusterRole", &args.clusterrole)
}

fn object(kind: &str, subjects: &SubjectArgs, role_kind: &str, role: &str) -> Result<Value> {
    let group = ROW.group;
    let mut binding = json!({
        "apiVersion": ROW.api_version(), "kind": kind, "metadata": {"name": subjects.name},
        "roleRef": {"apiGroup": group, "kind": role_kind, "name": role},
    });
    let subjects = of_flags(&subjects.user, &subjects.group, &subjects.serviceaccount)?;
    if !subjects.is_empty() {
        binding["subjects"] = json!(subjects);
    }
    Ok(binding)
}

/// Users, groups and service accounts as a binding names them.
pub(in crate::commands) fn of_flags(users: &[String], groups: &[String], accounts: &[String]) -> Result<Vec<Value>> {
    let named = |kind: &'static str| move |name: &String| json!({"apiGroup": ROW.group, "kind": kind, "name": name});
    let mut all: Vec<Value> = users.iter().map(named("User")).chain(groups.iter().map(named("Group"))).collect();
    for account in accounts {
        match account.split(':').collect::<Vec<_>>().as_slice() {
            [namespace, name] if !namespace.is_empty() && !name.is_empty() => {
                all.push(json!({"kind": "ServiceAccount", "name": name, "namespace": namespace}));
            }
            _ => fail!("serviceaccount must be <namespace>:<name>"),
        }
    }
    Ok(all)
}
