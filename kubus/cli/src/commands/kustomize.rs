//! `kubus kustomize`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_kustomize/>.

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use clap::Args;
use kubus_formats::kustomize::build_with_file_names;
use kubus_formats::yaml::to_yaml;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Build a kustomization and print the resulting manifests
#[derive(Args, Clone, Debug)]
pub struct KustomizeArgs {
    /// Directory or git URL that contains a kustomization.yaml
    #[arg(value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// Write to this file, or one file per object into this directory
    #[arg(short = 'o', long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// LoadRestrictionsNone allows files outside the kustomization's directory
    #[arg(long, value_name = "NAME", default_value = "LoadRestrictionsRootOnly")]
    load_restrictor: String,
    /// Scripts often pass these two for every kustomization. One that needs them is refused.
    #[arg(long, hide = true)]
    enable_helm: bool,
    #[arg(long, hide = true)]
    enable_alpha_plugins: bool,
}

/// Runs the command.
pub fn run(args: KustomizeArgs, context: &Context) -> Result<()> {
    let is_unrestricted = match args.load_restrictor.as_str() {
        "LoadRestrictionsRootOnly" => false,
        "LoadRestrictionsNone" => true,
        other => fail!(
            "illegal flag value --load-restrictor {other}; legal values: [LoadRestrictionsRootOnly \
             LoadRestrictionsNone]"
        ),
    };
    for (flag, is_set) in [("--enable-helm", args.enable_helm), ("--enable-alpha-plugins", args.enable_alpha_plugins)] {
        if is_set {
            context.console.error_line(&format!("# Warning: {flag} has no effect; kubus runs only built-in plugins"));
        }
    }
    let (built, file_names) = build_with_file_names(&args.directory, is_unrestricted)
        .map_err(|error| CliError::message(error.to_string()))?;
    for warning in &built.warnings {
        context.console.error_line(&format!("# Warning: {warning}"));
    }
    let documents: Vec<String> = built.objects.iter().map(to_yaml).collect();
    match &args.output {
        Some(directory) if directory.is_dir() => {
            let mut seen = BTreeSet::new();
            if let Some(name) = file_names.iter().find(|name| name.contains('/') || !seen.insert(*name)) {
                fail!("{name:?} is not a unique file name; write the output to one file instead");
            }
            file_names.iter().zip(&documents).try_for_each(|(name, text)| write(&directory.join(name), text))
        }
        Some(file) => write(file, &documents.join("---\n")),
        None => {
            context.console.print(&documents.join("---\n"));
            Ok(())
        }
    }
}

fn write(file: &Path, text: &str) -> Result<()> {
    std::fs::write(file, text).map_err(|error| CliError::message(format!("cannot write {}: {error}", file.display())))
}
