//! `kubus cluster`: lists the clusters on this machine.

use super::in_docker;
use crate::config::clusters::{all, in_containers};
use crate::processes::process;
use crate::progress::print_line;

/// Subcommands of `kubus cluster`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ClusterCommand {
    /// List this user's clusters, and the one that runs as a service
    List,
}

pub fn run(ClusterCommand::List: ClusterCommand) {
    print_line!("{:<20} {:<8} {:<6} {:<24} API", "NAME", "STATE", "NODES", "CONTEXT");
    for (name, home, spec) in all() {
        let is_running = process::known(&home).iter().any(|process| process::running(&home, process).is_some());
        let (state, api) =
            (if is_running { "Running" } else { "Stopped" }, crate::config::kubeconfig::ApiAddresses::of(&home).url);
        print_line!("{name:<20} {state:<8} {:<6} {:<24} {api}", spec.nodes.len(), spec.context());
    }
    for (name, spec) in in_containers() {
        let state = in_docker::is_running(&spec).map_or("Unknown", |runs| if runs { "Running" } else { "Stopped" });
        print_line!("{name:<20} {state:<8} {:<6} {:<24} {}", "-", spec.context, spec.url());
    }
}
