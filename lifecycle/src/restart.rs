//! `kubus restart`: restarts this machine's processes one at a time with the installed binaries. The cluster stays
//! available if it has other API servers.

use super::process::{self, Process};
use super::progress::step;
use super::spec::ClusterSpec;
use super::{Home, apiserver, hosts, supervise, up};
use anyhow::bail;
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};

/// Timeout for a process to exit and start again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// Grace period before SIGKILL, which every component tolerates.
const GRACE: Duration = Duration::from_secs(10);
/// Polling interval.
const POLL: Duration = Duration::from_millis(20);

/// Restarts all processes.
pub async fn run(home: &Home) -> anyhow::Result<()> {
    // Checked first, because a missing home cannot be locked.
    ClusterSpec::existing(home)?;
    // This comes first, because the supervisor writes the NATS routes when it re-executes.
    refresh_control_planes(home).await?;
    // No lock may be held here, because the new supervisor starts by running `kubus up`.
    let is_supervised = supervise::upgrade(home)?;
    let _lock = up::lock(home)?;
    let mut spec = ClusterSpec::existing(home)?;
    spec.settings.variables.read_environment()?;
    spec.save(home)?;
    home.create()?;
    // New binaries may need different files.
    up::write_configuration(&spec, home)?;
    let all = up::processes(&spec, home)?;
    supervise::stop_background(home)?;
    up::stop_outdated(home, &[], &all)?;
    supervise::start_background(home)?;
    let progress = step("Restarting processes");
    for process in &all {
        progress.update(&process.name);
        restart(home, process, is_supervised).await?;
        if let Some(id) = process.name.strip_prefix("apiserver-").and_then(|id| id.parse().ok()) {
            let bus = up::connect_within(home, RESTART_TIMEOUT).await?;
            apiserver::wait_for(home, &bus, id).await?;
        }
    }
    progress.done(format!("Restarted {} processes", all.len()));
    Ok(())
}

/// Refreshes the control planes' addresses if the cluster responds.
async fn refresh_control_planes(home: &Home) -> anyhow::Result<()> {
    let _lock = up::lock(home)?;
    let mut spec = ClusterSpec::existing(home)?;
    if let Err(error) = hosts::refresh_control_planes(&mut spec, home).await {
        eprintln!("Cannot refresh the control plane addresses; using the saved ones: {error:#}");
    }
    Ok(())
}

async fn restart(home: &Home, process: &Process, is_supervised: bool) -> anyhow::Result<()> {
    if !is_supervised {
        process::stop(home, std::slice::from_ref(&process.name), RESTART_TIMEOUT)?;
        return process::start(home, process).map(drop);
    }
    let before = process::running(home, &process.name);
    process::signal(home, &process.name, Signal::SIGTERM)?;
    let (signalled, mut is_killed) = (Instant::now(), false);
    // The supervisor starts it again.
    while process::recorded_pid(home, &process.name).is_none_or(|id| Some(id) == before) {
        if !is_killed && signalled.elapsed() > GRACE && process::running(home, &process.name) == before {
            process::signal(home, &process.name, Signal::SIGKILL)?;
            is_killed = true;
        }
        if signalled.elapsed() > RESTART_TIMEOUT {
            bail!(
                "{} did not restart within {} s; see {}",
                process.name,
                RESTART_TIMEOUT.as_secs(),
                home.log(&process.name).display()
            );
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
