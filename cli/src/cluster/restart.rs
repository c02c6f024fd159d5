//! `kubus restart`: every process of this machine starts anew, one after another, with the programs that are there now. The
//! cluster goes on where it has another apiserver.

use super::process::{self, Process};
use super::progress::step;
use super::spec::ClusterSpec;
use super::{Home, apiserver, hosts, supervise, up};
use anyhow::bail;
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};

/// How long a process may take to end, and to be there again.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long it may take to end before it is killed, which each of them survives.
const GRACE: Duration = Duration::from_secs(10);
/// How often it is looked at.
const POLL: Duration = Duration::from_millis(20);

/// Restarts everything.
pub async fn run(home: &Home) -> anyhow::Result<()> {
    // Where there is no cluster, there is nothing to lock either.
    ClusterSpec::existing(home)?;
    // First of all: whoever watches over the processes writes the bus server's routes when it begins anew.
    learn(home).await?;
    // While nothing is locked: whoever begins anew looks after everything first.
    let is_watched = supervise::renew(home)?;
    let _lock = up::lock(home)?;
    let mut spec = ClusterSpec::existing(home)?;
    spec.settings.read_environment()?;
    spec.save(home)?;
    home.create()?;
    // New programs may want other files.
    up::write_configuration(&spec, home)?;
    let all = up::processes(&spec, home)?;
    supervise::stop_background(home)?;
    supervise::start_background(home)?;
    let progress = step("Restarting processes");
    for process in &all {
        progress.update(&process.name);
        one(home, process, is_watched).await?;
        if let Some(id) = process.name.strip_prefix("apiserver-").and_then(|id| id.parse().ok()) {
            let bus = up::connect_within(home, PATIENCE).await?;
            apiserver::wait_for(home, &bus, id).await?;
        }
    }
    progress.done(format!("Restarted {} processes", all.len()));
    Ok(())
}

/// Takes over where all control planes are, as far as anybody tells.
async fn learn(home: &Home) -> anyhow::Result<()> {
    let _lock = up::lock(home)?;
    let mut spec = ClusterSpec::existing(home)?;
    if let Err(error) = hosts::learn(&mut spec, home).await {
        eprintln!("Cannot refresh the control plane addresses; using the saved ones: {error:#}");
    }
    Ok(())
}

async fn one(home: &Home, process: &Process, is_watched: bool) -> anyhow::Result<()> {
    if !is_watched {
        process::stop(home, std::slice::from_ref(&process.name), PATIENCE)?;
        return process::start(home, process).map(drop);
    }
    let before = process::running(home, &process.name);
    process::signal(home, &process.name, Signal::SIGTERM)?;
    let (told, mut is_killed) = (Instant::now(), false);
    // Whoever watches over it starts it again.
    while process::noted(home, &process.name).is_none_or(|id| Some(id) == before) {
        if !is_killed && told.elapsed() > GRACE && process::running(home, &process.name) == before {
            process::signal(home, &process.name, Signal::SIGKILL)?;
            is_killed = true;
        }
        if told.elapsed() > PATIENCE {
            bail!(
                "{} did not restart within {} s; see {}",
                process.name,
                PATIENCE.as_secs(),
                home.log(&process.name).display()
            );
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
