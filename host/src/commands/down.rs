//! `kubus down`: stops the cluster's processes and containers; `--purge` also deletes its files.

use crate::commands::{in_docker, purge};
use crate::config::container::ContainerSpec;
use crate::config::field::Field;
use crate::config::spec::ClusterSpec;
use crate::config::{disk, effective, node_arguments};
use crate::processes::control::{stop_pods, stop_processes};
use crate::processes::{nat, process, supervise};
use crate::progress::step;
use crate::{DownArgs, Home, Runtime, home};
use anyhow::Context;
use std::io::ErrorKind;

pub async fn run(args: DownArgs, home: Home) -> anyhow::Result<()> {
    if let Some(spec) = ContainerSpec::load(&home)? {
        return in_docker::down(&spec, &args, &home);
    }
    if args.purge && !home.spec().exists() {
        disk::forget(&home)?;
    } else if args.purge && !args.delete_data {
        purge::confirm(&home)?;
    }
    stop(args.purge, false, &home)
}

/// Stops this machine's part of the cluster, and deletes it with `purge`. With `force`, it continues even if the
/// containers cannot be removed, e.g. because the Docker daemon is down.
pub fn stop(purge: bool, force: bool, home: &Home) -> anyhow::Result<()> {
    // Held through the purge: a waiting `kubus up` would otherwise start a cluster in a directory being removed.
    let lock = home.spec().exists().then(|| home::lock(home));
    // Read under the lock, whose previous holder may have changed or deleted the cluster.
    let Some(spec) = ClusterSpec::load(home)? else {
        eprintln!("No cluster in {}; nothing to stop", home.root().display());
        return Ok(());
    };
    let _lock = lock.unwrap_or_else(|| home::lock(home))?;
    home.create()?;
    let _paused = supervise::pause(home)?;
    supervise::stop_background(home)?;
    if !purge && spec.runs_containers() {
        stop_pods(home)?;
    }
    supervise::stop(home)?;
    stop_processes(home)?;
    if !purge && spec.runs_containers() {
        // Without the Docker daemon, the removal below fails too, and says so.
        if let Err(error) = terminate_remaining(&spec, home, &[]) {
            eprintln!("Warning: {error:#}");
        }
    }
    nat::remove_alias(&spec);
    // A host without nodes needs no Docker daemon.
    if spec.runtime == Runtime::Docker && !spec.nodes.is_empty() {
        let progress = step("Removing containers");
        match containers(&spec, "purge", &[]) {
            Ok(()) => progress.done("Removed the cluster's containers"),
            Err(error) if force => {
                progress.done(format!("Containers were not removed: {error:#}"));
                eprintln!("Next:  kubus-nodeagent purge --cluster {}    # when the Docker daemon is back", spec.id);
            }
            Err(error) => return Err(error),
        }
    }
    if purge {
        purge::run(&spec, home).context("the purge is incomplete; fix the cause and run it again")?;
    }
    Ok(())
}

/// Gives a grace period to the containers that a dead or stalled agent has left running. `selection` may name a node.
pub(super) fn terminate_remaining(spec: &ClusterSpec, home: &Home, selection: &[&str]) -> anyhow::Result<()> {
    let saved = effective::config(spec, home);
    let config = node_arguments::overrides(saved.node_arguments.as_deref().unwrap_or_default()).or(&saved);
    let limit = Field::find("shutdown-grace-period").and_then(|field| Some(field.word(&field.value(&config)?)));
    let mut arguments = vec!["terminate", "--cluster", spec.id.as_str()];
    arguments.extend(selection);
    if let Some(limit) = limit.as_deref().filter(|limit| !limit.is_empty()) {
        arguments.extend(["--limit", limit]);
    }
    let progress = step("Waiting for the remaining containers");
    node_agent(spec, &arguments).context("cannot terminate the remaining containers")?;
    progress.done("Terminated the containers");
    Ok(())
}

/// Removes a node's data directory. Files that containers created as other users go through the node agent's helper container.
pub fn remove_node_data(spec: &ClusterSpec, home: &Home, node: &str) -> anyhow::Result<()> {
    let directory = home.data(&format!("nodeagent-{node}"));
    match std::fs::remove_dir_all(&directory) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            node_agent(spec, &["volume-helper", "remove", &directory.to_string_lossy()])
        }
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
    .with_context(|| format!("cannot remove {}", directory.display()))
}

/// Runs a node agent subcommand on the containers of the cluster or of one node. The CLI has no Docker client of its
/// own.
pub fn containers(spec: &ClusterSpec, action: &str, more: &[&str]) -> anyhow::Result<()> {
    let paths = spec.settings.variables.host_path_arguments();
    node_agent(
        spec,
        &[&[action, "--cluster", &spec.id], more, &paths.iter().map(String::as_str).collect::<Vec<_>>()].concat(),
    )
    .context("cannot stop or remove the cluster's containers")
}

fn node_agent(spec: &ClusterSpec, arguments: &[&str]) -> anyhow::Result<()> {
    let mut command = process::command(&process::binary_path("kubus-nodeagent"));
    command
        .args(arguments)
        .envs(spec.docker_socket.iter().map(|socket| ("DOCKER_HOST", format!("unix://{}", socket.display()))));
    process::output(command).map(drop)
}
