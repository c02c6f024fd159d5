//! `kubus why`: diagnoses unhealthy resources. kubectl has no equivalent.

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::manifest::FileArgs;
use crate::selection::{Selection, SelectorArgs, select};
use crate::why;
use clap::Args;

/// Diagnose a pod, workload, Service, PersistentVolumeClaim or node, and suggest the next step
#[derive(Args, Clone, Debug)]
pub struct WhyArgs {
    /// TYPE NAME... or TYPE/NAME...; TYPE alone selects all objects of that type
    #[arg(value_name = "RESOURCE", required = true)]
    resources: Vec<String>,
    #[command(flatten)]
    selectors: SelectorArgs,
    /// Select objects from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
}

/// Runs the command.
pub async fn run(args: WhyArgs, context: &Context) -> Result<()> {
    let has_names = args.resources.len() > 1 || args.resources.iter().any(|word| word.contains('/'));
    let selection = Selection {
        words: &args.resources,
        files: &FileArgs::default(),
        selectors: &args.selectors,
        all: !has_names && args.selectors.is_empty(),
        all_namespaces: args.all_namespaces,
    };
    let (objects, mut errors) = select(context, &selection).await?;
    if objects.is_empty() && errors.is_empty() {
        context.console.error_line(&format!("No resources found in {} namespace.", context.namespace()));
    }
    for (i, selected) in objects.iter().enumerate() {
        match why::explain(selected.row, &selected.object, context).await {
            Ok(diagnosis) => {
                let gap = if i > 0 { "\n" } else { "" };
                let subject = format!("{}/{}", selected.row.kind.to_lowercase(), selected.name());
                context.console.print(&format!("{gap}{}", diagnosis.render(&subject, context.console.is_terminal)));
            }
            Err(error) => errors.push(error),
        }
    }
    CliError::all(errors)
}
