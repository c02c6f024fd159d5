//! `kubus kustomize`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_kustomize/>.

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::kustomize::{build, build_unrestricted};
use crate::yaml::to_yaml;
use clap::Args;
use std::path::PathBuf;

/// Build a kustomization and print the resulting manifests
#[derive(Args, Clone, Debug)]
pub struct KustomizeArgs {
    /// Directory that contains a kustomization.yaml
    #[arg(value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// Write to this file instead of standard output
    #[arg(short = 'o', long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// LoadRestrictionsNone allows files outside the kustomization's directory
    #[arg(long, value_name = "NAME", default_value = "LoadRestrictionsRootOnly")]
    load_restrictor: String,
}

/// Runs the command.
pub fn run(args: KustomizeArgs, context: &Context) -> Result<()> {
    let build = match args.load_restrictor.as_str() {
        "LoadRestrictionsRootOnly" => build,
        "LoadRestrictionsNone" => build_unrestricted,
        other => fail!(
            "illegal flag value --load-restrictor {other}; legal values: [LoadRestrictionsRootOnly \
             LoadRestrictionsNone]"
        ),
    };
    let built = build(&args.directory).map_err(|error| CliError::message(error.to_string()))?;
    for warning in &built.warnings {
        context.console.error_line(&format!("# Warning: {warning}"));
    }
    let documents: Vec<String> = built.objects.iter().map(to_yaml).collect();
    let text = documents.join("---\n");
    match &args.output {
        Some(file) => std::fs::write(file, text)
            .map_err(|error| CliError::message(format!("cannot write {}: {error}", file.display())))?,
        None => context.console.print(&text),
    }
    Ok(())
}
