//! `kubus config get-contexts` and `set-context`.

use super::entry;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::kubeconfig::{Kubeconfig, Section};
use crate::printer::tabwriter::TabWriter;
use clap::Args;

/// List the contexts in the kubeconfig
#[derive(Args, Clone, Debug)]
pub(super) struct GetContextsArgs {
    /// List only these contexts
    names: Vec<String>,
    /// Output format: name
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<String>,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
}

/// Create or update a context in the kubeconfig; --namespace sets its namespace
#[derive(Args, Clone, Debug)]
pub(super) struct SetContextArgs {
    /// Name of the context
    name: Option<String>,
    /// Update the current context
    #[arg(long)]
    current: bool,
    /// Cluster entry that the context uses
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// User entry that the context uses
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

/// Prints the contexts.
pub(super) fn get(args: &GetContextsArgs, config: &Kubeconfig, context: &Context) -> Result<()> {
    let only_names = match args.output.as_deref() {
        None | Some("") => false,
        Some("name") => true,
        Some(other) => {
            fail!("--output {other} is not available in kubus config get-contexts; the only supported format is name")
        }
    };
    let wanted = if args.names.is_empty() {
        config.names(Section::Contexts)
    } else {
        args.names.iter().map(String::as_str).collect()
    };
    let mut table = TabWriter::for_tables();
    if !args.no_headers && !only_names {
        table.write("CURRENT\tNAME\tCLUSTER\tAUTHINFO\tNAMESPACE\n");
    }
    let mut missing = Vec::new();
    for name in wanted {
        let Some(found) = config.entry(Section::Contexts, name) else {
            missing.push(CliError::message(format!("context {name} not found")));
            continue;
        };
        if only_names {
            context.console.line(name);
            continue;
        }
        let text = |key: &str| found[key].as_str().unwrap_or_default();
        let mark = if name == config.current() { "*" } else { "" };
        table.write(&format!("{mark}\t{name}\t{}\t{}\t{}\n", text("cluster"), text("user"), text("namespace")));
    }
    context.console.print(&table.flush());
    CliError::all(missing)
}

/// Updates a context and returns the message to print.
pub(super) fn set(args: &SetContextArgs, namespace: Option<&str>, config: &mut Kubeconfig) -> Result<String> {
    let name = match (args.name.as_deref().filter(|name| !name.is_empty()), args.current) {
        (Some(_), true) => fail!("you cannot specify both a context name and --current"),
        (Some(name), false) => name.to_owned(),
        (None, true) if config.current().is_empty() => fail!("no current context is set"),
        (None, true) => config.current().to_owned(),
        (None, false) => fail!("you must specify a non-empty context name or --current"),
    };
    let done = if config.entry(Section::Contexts, &name).is_some() { "modified" } else { "created" };
    let mut fields = entry::read(config, Section::Contexts, &name);
    for (key, text) in [("cluster", args.cluster.as_deref()), ("user", args.user.as_deref()), ("namespace", namespace)]
    {
        entry::put_text(&mut fields, key, text);
    }
    entry::write(config, Section::Contexts, &name, fields);
    Ok(format!("Context {name:?} {done}."))
}
