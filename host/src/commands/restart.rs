//! `kubus restart`: restarts this machine's processes one at a time with the installed binaries. The cluster stays
//! available if it has other API servers. During an upgrade it fails unless the processes stay up, which makes
//! `host.sh` go back.

use crate::cluster_settings::command;
use crate::commands::validate;
use crate::config::options::Request;
use crate::config::spec::ClusterSpec;
use crate::installation::release;
use crate::membership::hosts;
use crate::processes::process::{self, Process};
use crate::processes::{apiserver, components, configuration, control, handover, stand_in, supervise};
use crate::progress::step;
use crate::security::identity;
use crate::{Home, connection, home, installation};
use anyhow::{Context, bail, ensure};
use kubus_client::{Bus, Credentials};
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};

/// Timeout for a process to exit and start again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// Grace period before SIGKILL, which every component tolerates.
const GRACE: Duration = Duration::from_secs(10);
/// How long the processes must stay up. A node whose agent has not connected again turns NotReady within this time.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// How often a restarted process may exit.
const EXITS_LIMIT: u32 = 1;
/// Timeout of one request for the nodes.
const NODES_TIMEOUT: Duration = Duration::from_secs(2);
const NODES_POLL: Duration = Duration::from_millis(250);
/// Polling interval.
const POLL: Duration = Duration::from_millis(20);

/// Refuses to replace the processes of too old a release one at a time. The old release conducts its own upgrade, and
/// this command is the step that it leaves to the new binary, whether from `kubus upgrade`, `host.sh` or a package.
fn check_running_release(home: &Home) -> anyhow::Result<()> {
    let names = process::known(home);
    let mut components = names.iter().filter(|name| !name.starts_with("nats-"));
    let Some(pid) = components.find_map(|name| process::running(home, name)) else { return Ok(()) };
    // The installed file is the new binary already.
    let mut command = std::process::Command::new(format!("/proc/{pid}/exe"));
    command.arg("--version");
    // A restart may be what repairs a host whose process has just exited, or whose binary is broken.
    let Ok(version) = process::output(command) else { return Ok(()) };
    release::check_rolling_upgrade(&version)
}

/// Restarts all processes.
pub async fn run(home: &Home) -> anyhow::Result<()> {
    // Checked first, because a missing home cannot be locked.
    let before = ClusterSpec::existing(home)?;
    check_running_release(home)?;
    let is_upgrade = installation::host::is_unconfirmed(home);
    // A node that is not Ready now, because its Docker daemon is down, says nothing about the binaries.
    let ready_before = if is_upgrade { ready_nodes(&before, home).await.unwrap_or_default() } else { Vec::new() };
    // This comes first, because the supervisor writes the NATS routes when it re-executes.
    refresh_control_planes(home).await?;
    // No lock may be held here, because the new supervisor starts by running `kubus up`.
    let is_supervised = supervise::upgrade(home)?;
    let _lock = home::lock(home)?;
    let saved = ClusterSpec::existing(home)?;
    let mut spec = saved.clone();
    let mut request = Request::from_environment()?;
    command::drop_repeated(&mut request, &saved, home);
    validate::keep_limits(&mut request, &saved, home, |_| true);
    spec.settings.variables.change(&request.config);
    validate::components(&saved, &spec, &request.config, home)?;
    validate::announce_deletions(&saved, &spec, home);
    spec.save(home)?;
    command::note(&request, Some(&saved), home)?;
    home.create()?;
    // New binaries may need different files.
    configuration::write_configuration(&spec, home)?;
    let all = components::all(&spec, home)?;
    supervise::stop_background(home)?;
    control::stop_outdated(home, &[], &all)?;
    supervise::start_background(home)?;
    let progress = step("Restarting processes");
    let mut restarted = Restarted { home, is_supervised, processes: Vec::new(), changed: Instant::now() };
    let restart_all = async {
        for process in &all {
            progress.update(&process.name);
            restart(home, process, is_supervised).await?;
            restarted.add(process);
            if let Some(id) = process.name.strip_prefix("apiserver-").and_then(|id| id.parse().ok()) {
                let serves = async {
                    apiserver::wait_for(home, &connection::connect_within(home, RESTART_TIMEOUT).await?, id).await
                };
                restarted.during(serves).await?;
            }
        }
        // Last, because a new Ingress controller needs the API, and the other processes do not wait for that.
        match spec.ingress_name() {
            Some((name, _)) => restarted.during(handover::wait(home, &name)).await,
            None => Ok(()),
        }
    };
    let names: Vec<String> = all.iter().map(|process| process.name.clone()).collect();
    stand_in::during(&spec, home, &names, restart_all).await?;
    if is_upgrade {
        progress.update("checking that they stay up");
        restarted.settle().await?;
        restarted.during(wait_for_nodes(&spec, home, &ready_before)).await?;
        installation::host::confirm_package(home)?;
    }
    progress.done(format!("Restarted {} processes", all.len()));
    Ok(())
}

/// Watches the processes that have been restarted.
struct Restarted<'a> {
    home: &'a Home,
    is_supervised: bool,
    processes: Vec<Watched<'a>>,
    /// When one of them last started or exited.
    changed: Instant,
}

struct Watched<'a> {
    process: &'a Process,
    /// `None` between an exit and the next start.
    pid: Option<i32>,
    exits: u32,
}

impl<'a> Restarted<'a> {
    fn add(&mut self, process: &'a Process) {
        let pid = process::running(self.home, &process.name);
        self.processes.push(Watched { process, pid, exits: pid.is_none().into() });
        self.changed = Instant::now();
    }

    /// Fails if a process keeps exiting.
    fn check(&mut self) -> anyhow::Result<()> {
        for watched in &mut self.processes {
            let name = &watched.process.name;
            let pid = process::running(self.home, name);
            if pid != watched.pid {
                watched.exits += u32::from(watched.pid.is_some());
                watched.pid = pid;
                self.changed = Instant::now();
            }
            if watched.exits > EXITS_LIMIT || (pid.is_none() && self.changed.elapsed() > SETTLE_TIME) {
                return Err(keeps_exiting(self.home, name));
            }
            // The background supervisor does nothing while this command has the lock.
            if pid.is_none() && !self.is_supervised {
                process::start(self.home, watched.process)?;
            }
        }
        Ok(())
    }

    async fn settle(&mut self) -> anyhow::Result<()> {
        while self.changed.elapsed() < SETTLE_TIME || self.processes.iter().any(|watched| watched.pid.is_none()) {
            tokio::time::sleep(POLL).await;
            self.check()?;
        }
        Ok(())
    }

    /// Runs `work`, which would wait in vain if a process keeps exiting.
    async fn during(&mut self, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(POLL, &mut work).await {
                Ok(result) => return result,
                Err(_) => self.check()?,
            }
        }
    }
}

fn keeps_exiting(home: &Home, name: &str) -> anyhow::Error {
    let tail = process::log_tail(home, name);
    anyhow::anyhow!("{name} keeps exiting; last lines of {}:\n{}", home.log(name).display(), tail.trim_end())
}

/// This host's nodes that are Ready.
async fn ready_nodes(spec: &ClusterSpec, home: &Home) -> anyhow::Result<Vec<String>> {
    let request = async {
        if spec.is_control_plane() {
            return connection::ready_nodes(&connection::connect(home).await?).await;
        }
        let bus = Bus::connect(&Credentials::load(&home.credentials(&identity::own_node(spec)?))?).await?;
        let name = &spec.nodes.first().context("this host has no node")?.name;
        connection::own_ready_node(&bus, name).await
    };
    let mut ready = tokio::time::timeout(NODES_TIMEOUT, request).await.context("the API does not respond")??;
    ready.retain(|name| spec.nodes.iter().any(|node| node.name == *name && !node.stopped));
    Ok(ready)
}

async fn wait_for_nodes(spec: &ClusterSpec, home: &Home, wanted: &[String]) -> anyhow::Result<()> {
    let deadline = Instant::now() + RESTART_TIMEOUT;
    let mut missing = wanted.to_vec();
    while let Some(name) = missing.first() {
        let logs = home.root().join("logs");
        ensure!(
            Instant::now() < deadline,
            "node {name} was Ready before the restart, and is not; see {}",
            logs.display()
        );
        let ready = ready_nodes(spec, home).await.unwrap_or_default();
        missing.retain(|name| !ready.contains(name));
        if !missing.is_empty() {
            tokio::time::sleep(NODES_POLL).await;
        }
    }
    Ok(())
}

/// Refreshes the control planes' addresses if the cluster responds.
async fn refresh_control_planes(home: &Home) -> anyhow::Result<()> {
    let _lock = home::lock(home)?;
    let mut spec = ClusterSpec::existing(home)?;
    if let Err(error) = hosts::refresh_control_planes(&mut spec, home).await {
        eprintln!("Cannot refresh the control plane addresses; using the saved ones: {error:#}");
    }
    Ok(())
}

async fn restart(home: &Home, process: &Process, is_supervised: bool) -> anyhow::Result<()> {
    let before = process::running(home, &process.name);
    let pid_file = || std::fs::read(home.pid(&process.name)).ok();
    let recorded = pid_file();
    let is_set_aside = handover::set_aside(home, &process.name)?;
    if !is_supervised {
        process::stop(home, std::slice::from_ref(&process.name), RESTART_TIMEOUT)?;
        return process::start(home, process).map(drop);
    }
    if is_set_aside {
        supervise::wake(home)?;
    } else {
        process::signal(home, &process.name, Signal::SIGTERM)?;
    }
    let (signalled, mut is_killed) = (Instant::now(), false);
    // The supervisor starts it again. One that exits at once may never be seen running.
    let is_replaced = || {
        process::recorded_pid(home, &process.name).is_some_and(|id| Some(id) != before)
            || pid_file().is_some_and(|file| Some(file) != recorded)
    };
    while !is_replaced() {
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
