//! `kubus set resources`: the requests and limits of containers.

use super::{TargetArgs, containers, pod_spec};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use clap::Args;
use kubus_proto::quantity::Quantity;
use serde_json::json;

/// Set the resource requests and limits of a workload's containers
#[derive(Args, Clone, Debug)]
pub(super) struct ResourcesArgs {
    /// TYPE NAME or TYPE/NAME
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// Containers to change; * is a wildcard
    #[arg(short = 'c', long, value_name = "NAME", default_value = "*")]
    containers: String,
    /// Resource limits, e.g. cpu=200m,memory=512Mi
    #[arg(long, value_name = "RESOURCE=QUANTITY,...", default_value = "")]
    limits: String,
    /// Resource requests, e.g. cpu=100m,memory=256Mi
    #[arg(long, value_name = "RESOURCE=QUANTITY,...", default_value = "")]
    requests: String,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the command.
pub(super) async fn run(args: &ResourcesArgs, context: &Context) -> Result<()> {
    if args.limits.is_empty() && args.requests.is_empty() {
        fail!("you must specify an update to requests or limits (in the form of --requests/--limits)");
    }
    let amounts = [("limits", amounts(&args.limits)?), ("requests", amounts(&args.requests)?)];
    let change = |row: &_, object: &mut _| {
        let mut found = containers(pod_spec(row, object)?, &args.containers);
        if found.is_empty() {
            fail!("unable to find container named {}", args.containers);
        }
        for container in &mut found {
            for (list, amounts) in &amounts {
                for (name, amount) in amounts {
                    container["resources"][list][name] = json!(amount);
                }
            }
        }
        Ok(())
    };
    args.target.change(&args.resources, "resource requirements updated", context, change).await
}

fn amounts(text: &str) -> Result<Vec<(&str, &str)>> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty()).map(|pair| {
        let Some((name, amount)) = pair.split_once('=') else {
            fail!("Invalid argument syntax {pair}, expected <resource>=<value>");
        };
        let checked = Quantity::parse(amount);
        checked.map(|_| (name, amount)).map_err(|error| CliError::message(error.to_string()))
    });
    pairs.collect()
}
