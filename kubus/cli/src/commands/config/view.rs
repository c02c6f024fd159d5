//! `kubus config view`.

use super::entry;
use crate::connection::KubeconfigFiles;
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::{Kubeconfig, Section};
use crate::printer::OutputArgs;
use clap::Args;
use serde_json::{Value, json};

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
    /// Merge the files in $KUBECONFIG; false requires --kubeconfig
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) merge: Option<bool>,
}

/// Prints the kubeconfig.
pub(super) fn run(args: &ViewArgs, files: &KubeconfigFiles, global: &GlobalArgs, context: &Context) -> Result<()> {
    let config = &if args.flatten { files.resolved() } else { files.merged() };
    let mut value = if args.minify { minified(config, global)? } else { config.value().clone() };
    for section in [Section::Clusters, Section::Contexts, Section::Users] {
        // kubectl prints an empty section as null.
        let entries = &mut value[section.keys().0];
        if entries.as_array().is_some_and(Vec::is_empty) {
            *entries = Value::Null;
        }
    }
    if args.flatten {
        flatten(&mut value)?;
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
    value["users"] =
        if user.is_empty() { Value::Null } else { json!([{"name": user, "user": found(Section::Users, user)?}]) };
    value["contexts"] = json!([{"name": name, "context": context}]);
    value["current-context"] = json!(name);
    Ok(value)
}

/// Embeds all referenced files.
fn flatten(value: &mut Value) -> Result<()> {
    for section in [Section::Clusters, Section::Users] {
        let (list, inner) = section.keys();
        let entries = value.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for content in entries.filter_map(|entry| entry.get_mut(inner)) {
            entry::embed_files(content)?;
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
