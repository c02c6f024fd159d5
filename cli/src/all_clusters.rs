//! `--all-clusters`: runs a command on the hub and then in each member. The members see the user's own credentials,
//! never the hub's.

use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use crate::grammar::Operation;
use crate::invocation::Invocation;
use kubus_lifecycle::internal::home_of_context;
use kubus_proto::internal::json::{items, text};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;

/// `words` is the whole command line.
pub(crate) async fn run(invocation: &Invocation, words: &[OsString], context: &Context) -> Result<()> {
    let Invocation { cli, flags, .. } = invocation;
    if let Some(flag) = flags.first_of_one_cluster(&cli.global) {
        fail!("{flag} is for one cluster; with --all-clusters, each one's context in your kubeconfig is used");
    }
    let is_table = match &cli.command {
        Operation::Get(args) if args.watch || args.watch_only => fail!("--all-clusters cannot watch"),
        Operation::Get(args) => {
            args.output.output.as_deref().is_none_or(|format| ["", "wide", "name"].contains(&format))
        }
        _ => false,
    };
    let members = context.get_path(kubus_federation::internal::MEMBERS_PATH, Query::new(), "").await;
    let members =
        members.map_err(|error| CliError::message(format!("cannot list the federation's members: {error}")))?;
    let members =
        items(&members["items"]).map(|own| (text(&own["metadata"]["name"]), Some(text(&own["spec"]["context"]))));
    let clusters: Vec<_> = std::iter::once(("hub", None)).chain(members).collect();
    let (width, mut has_failed) = (clusters.iter().map(|(name, _)| name.len()).max().unwrap_or(0), false);
    for (name, member_context) in clusters {
        let mut command = tokio::process::Command::new(std::env::current_exe()?);
        // The last of a repeated flag wins.
        command.args(&words[1..]).args(["--all-clusters=false", "--namespace", context.namespace()]);
        if let Some(own) = member_context {
            command.arg(format!("--context={own}"));
            if let Some(home) = home_of_context(own).filter(|_| !flags.names_kubeconfig()) {
                command.arg("--home").arg(home);
            } else if !flags.names_kubeconfig() {
                command
                    .arg("--kubeconfig")
                    .arg(PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".kube/config"));
            }
        }
        let output = command.stdin(Stdio::null()).output().await?;
        has_failed |= !output.status.success();
        if is_table {
            String::from_utf8_lossy(&output.stdout)
                .lines()
                .for_each(|line| context.console.line(&format!("{name:<width$}   {line}")));
        } else {
            context.console.error_line(&format!("# {name}"));
            context.console.write(&output.stdout);
        }
        String::from_utf8_lossy(&output.stderr)
            .lines()
            .for_each(|line| context.console.error_line(&format!("{name}: {line}")));
    }
    if has_failed { Err(CliError::Exit(1)) } else { Ok(()) }
}
