//! `kubus set serviceaccount`: the ServiceAccount of a pod template.

use super::{TargetArgs, pod_spec};
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use clap::Args;
use serde_json::json;

/// Set the ServiceAccount that a workload's pods run as
#[derive(Args, Clone, Debug)]
pub(super) struct ServiceAccountArgs {
    /// TYPE NAME or TYPE/NAME, then the name of the ServiceAccount
    #[arg(value_name = "RESOURCE | SERVICE_ACCOUNT")]
    words: Vec<String>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the command.
pub(super) async fn run(args: &ServiceAccountArgs, context: &Context) -> Result<()> {
    let Some((account, resources)) = args.words.split_last() else { fail!("serviceaccount is required") };
    if resources.is_empty() && args.target.files.is_empty() {
        fail!("You must provide one or more resources by argument or filename.");
    }
    let change = |row: &_, object: &mut _| {
        pod_spec(row, object)?["serviceAccountName"] = json!(account);
        Ok(())
    };
    args.target.change(resources, "serviceaccount updated", context, change).await
}
