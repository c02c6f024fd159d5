//! `kubus config view`.

use super::entry;
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::{Kubeconfig, Section};
use crate::printer::OutputArgs;
use clap::Args;
use serde_json::{Value, json};
use std::path::Path;

/// Print the kubeconfig, with credentials redacted
#[derive(Args, Clone, Debug)]
pub(super) struct ViewArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// Print only the entries that the current context uses
    #[arg(long)]
    minify: bool,
    /// Do not redact keys, certificates and tokens
    #[arg(long)]
    raw: bool,
    /// Print a self-contained kubeconfig: embed referenced files and redact nothing
    #[arg(long)]
    flatten: bool,
    /// Accepted for kubectl compatibility; there is only one file to read
    #[arg(long, hide = true)]
    merge: bool,
}

/// Prints the kubeconfig.
pub(super) fn run(args: &ViewArgs, config: &Kubeconfig, global: &GlobalArgs, context: &Context) -> Result<()> {
    let mut value = if args.minify { minified(config, global)? } else { config.value().clone() };
    if args.flatten {
        flatten(&mut value, config.path().parent().unwrap_or(Path::new("")))?;
    } else if !args.raw {
        hide_secrets(&mut value);
    }
    let output = match (&args.output.output, &args.output.template) {
        (None, None) => OutputArgs { output: Some("yaml".to_owned()), ..args.output.clone() },
        _ => args.output.clone(),
    };
    context.console.print(&output.parse()?.render(&value)?);
    Ok(())
}

/// The context in use with its cluster and its user.
fn minified(config: &Kubeconfig, global: &GlobalArgs) -> Result<Value> {
    let name = global.context.as_deref().unwrap_or_else(|| config.current());
    if name.is_empty() {
        fail!("current-context must exist in order to minify");
    }
    let Some(context) = config.entry(Section::Contexts, name) else { fail!("cannot locate context {name}") };
    let text = |key: &str| context[key].as_str().unwrap_or_default();
    let (cluster, user) = (text("cluster"), text("user"));
    let found = |section: Section, name: &str| match config.entry(section, name) {
        Some(content) => Ok(content),
        None => fail!("cannot locate {} {name}", section.keys().1),
    };
    let mut value = config.value().clone();
    value["clusters"] = json!([{"name": cluster, "cluster": found(Section::Clusters, cluster)?}]);
    value["users"] = json!([{"name": user, "user": found(Section::Users, user)?}]);
    value["contexts"] = json!([{"name": name, "context": context}]);
    value["current-context"] = json!(name);
    Ok(value)
}

/// Embeds all referenced files.
fn flatten(value: &mut Value, directory: &Path) -> Result<()> {
    for section in [Section::Clusters, Section::Users] {
        let (list, inner) = section.keys();
        let entries = value.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for content in entries.filter_map(|entry| entry.get_mut(inner)) {
            entry::embed_files(content, directory)?;
        }
    }
    Ok(())
}

fn hide_secrets(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_secrets),
        Value::Object(map) => {
            for (key, value) in map {
                match key.as_str() {
                    "certificate-authority-data" | "client-certificate-data" | "client-key-data" => {
                        *value = json!("DATA+OMITTED");
                    }
                    "token" | "password" => *value = json!("REDACTED"),
                    _ => hide_secrets(value),
                }
            }
        }
        _ => {}
    }
}
