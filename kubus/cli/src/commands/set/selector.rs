//! `kubus set selector`: the label selector of a Service.

use super::TargetArgs;
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use clap::Args;
use kubus_proto::KindRow;
use kubus_proto::kinds::service::ROW;
use serde_json::{Value, json};

/// Replace the label selector of a Service
#[derive(Args, Clone, Debug)]
pub(super) struct SelectorOfArgs {
    /// TYPE NAME or TYPE/NAME, then KEY=VALUE[,KEY=VALUE...]
    #[arg(value_name = "RESOURCE | SELECTOR")]
    words: Vec<String>,
    /// Precondition: the object must have this resourceVersion
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the command.
pub(super) async fn run(args: &SelectorOfArgs, context: &Context) -> Result<()> {
    let alone = !args.target.files.is_empty();
    let Some((selector, resources)) = args.words.split_last().filter(|(_, resources)| alone || !resources.is_empty())
    else {
        fail!("one selector is required");
    };
    let mut labels = json!({});
    for pair in selector.split(',') {
        let Some((key, value)) = pair.split_once('=').filter(|(key, _)| !key.ends_with('!') && !key.contains(' '))
        else {
            fail!("match expression {pair:?} not supported on this object: a Service selector supports only KEY=VALUE");
        };
        labels[key] = json!(value.trim_start_matches('='));
    }
    let change = |row: &KindRow, object: &mut Value| {
        if !std::ptr::eq(row, &ROW) {
            fail!("setting a selector is only supported for Services");
        }
        object["spec"]["selector"] = labels.clone();
        if let Some(version) = &args.resource_version {
            // A patch that names another version than the stored one is refused.
            object["metadata"]["resourceVersion"] = json!(version);
        }
        Ok(())
    };
    args.target.change(resources, "selector updated", context, change).await
}
