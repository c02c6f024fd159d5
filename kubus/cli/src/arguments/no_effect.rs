//! Flags of kubectl that have no effect here. They are accepted so that scripts keep working, with a warning.

use clap::{Arg, ArgAction, Command};

struct Flag {
    /// The command, such as `top node`.
    path: &'static str,
    long: &'static str,
    short: Option<char>,
    takes_value: bool,
    /// Why it has no effect.
    reason: &'static str,
}

const fn switch(path: &'static str, long: &'static str, reason: &'static str) -> Flag {
    Flag { path, long, short: None, takes_value: false, reason }
}

const fn option(path: &'static str, long: &'static str, reason: &'static str) -> Flag {
    Flag { takes_value: true, ..switch(path, long, reason) }
}

const NO_MANIFESTS: &str = "run reads no manifests; use create or apply";
const NO_PROTOBUF: &str = "metrics are never requested as protobuf";

const FLAGS: [Flag; 10] = [
    switch("api-resources", "show-managed-fields", "API resources have no managed fields"),
    switch("apply", "openapi-patch", "patches always use the built-in merge keys"),
    option("cluster-info dump", "pod-running-timeout", "the dump does not wait for pods"),
    switch("proxy", "append-server-path", "the proxy always addresses the root of the API"),
    option("proxy", "keepalive", "the proxy manages its own connection to the cluster"),
    Flag { short: Some('f'), ..option("run", "filename", NO_MANIFESTS) },
    Flag { short: Some('k'), ..option("run", "kustomize", NO_MANIFESTS) },
    Flag { short: Some('R'), ..switch("run", "recursive", NO_MANIFESTS) },
    switch("top node", "use-protocol-buffers", NO_PROTOBUF),
    switch("top pod", "use-protocol-buffers", NO_PROTOBUF),
];

/// Adds the flags of the command at `path`, hidden from its help.
pub(super) fn add_flags(command: Command, path: &str) -> Command {
    command.args(FLAGS.iter().filter(|flag| flag.path == path).map(|flag| {
        let action = if flag.takes_value { ArgAction::Set } else { ArgAction::SetTrue };
        Arg::new(flag.long).long(flag.long).short(flag.short).action(action).hide(true)
    }))
}

/// The warning for a flag of the command at `path`, if it has no effect.
pub(super) fn warning(path: &str, long: &str) -> Option<String> {
    let flag = FLAGS.iter().find(|flag| flag.path == path && flag.long == long)?;
    Some(format!("Warning: --{long} has no effect: {}", flag.reason))
}
