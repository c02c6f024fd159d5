//! `kubus set subject`: adds subjects to a RoleBinding or ClusterRoleBinding.

use super::TargetArgs;
use crate::commands::create::role_binding::of_flags;
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use crate::printer::full_name;
use clap::Args;
use kubus_proto::KindRow;
use serde_json::{Value, json};

/// Add users, groups and service accounts to a RoleBinding or ClusterRoleBinding
#[derive(Args, Clone, Debug)]
pub(super) struct SubjectArgs {
    /// TYPE NAME or TYPE/NAME
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// User to bind; may be repeated
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// Group to bind; may be repeated
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// ServiceAccount to bind; may be repeated
    #[arg(long, value_name = "NAMESPACE:NAME")]
    serviceaccount: Vec<String>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the command.
pub(super) async fn run(args: &SubjectArgs, context: &Context) -> Result<()> {
    let added = of_flags(&args.user, &args.group, &args.serviceaccount)?;
    if added.is_empty() {
        fail!("you must specify at least one value of user, group or serviceaccount");
    }
    let change = |row: &KindRow, object: &mut Value| {
        if !row.kind.ends_with("RoleBinding") {
            let name = full_name(row, object["metadata"]["name"].as_str().unwrap_or_default());
            fail!("{name} setting subjects is only supported for RoleBinding/ClusterRoleBinding");
        }
        let mut subjects = object["subjects"].as_array().cloned().unwrap_or_default();
        for subject in &added {
            if !subjects.contains(subject) {
                subjects.push(subject.clone());
            }
        }
        object["subjects"] = json!(subjects);
        Ok(())
    };
    args.target.change(&args.resources, "subjects updated", context, change).await
}
