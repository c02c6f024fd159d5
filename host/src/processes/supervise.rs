//! The supervisor restarts processes that exit and runs `maintenance`. systemd and containers run it in the foreground
//! with `kubus up --supervise`; a plain `kubus up` leaves one in the background.

use crate::config::spec::ClusterSpec;
use crate::processes::process::{self, Process};
use crate::processes::{components, control, exits};
use crate::{Home, file_lock, home};
use anyhow::{Context, bail};
use futures::future::BoxFuture;
use kubus_os::retry::Backoff;
use kubus_os::subprocess;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::panic::AssertUnwindSafe;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// Process name of the background supervisor.
pub const BACKGROUND: &str = "supervisor";
/// Interval between checks while all processes run. An exit ends it early.
const REST: Duration = Duration::from_secs(5);
/// Interval between checks while one does not.
const POLL: Duration = Duration::from_millis(100);
pub(super) const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// Timeout for the supervisor to stop everything and exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the supervisor to re-execute as a new binary.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time allowed for systemd to replace a supervisor that exited.
const SUCCESSOR_PAUSE: Duration = Duration::from_secs(5);
/// Timeout of `systemctl`. It counts against the time that systemd allows for stopping.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(5);
/// Uptime after which a process's backoff is reset.
pub(super) const BACKOFF_RESET: Duration = Duration::from_secs(30);
/// The kubelet's. Under memory pressure the kernel then kills pods first, whose lowest adjustment is -997.
const OOM_SCORE_ADJUSTMENT: &str = "-999";

/// The restart state of one process.
struct Restart {
    started: Instant,
    pause: Duration,
    ended: Option<Instant>,
}

/// The processes that should run. Other commands save `cluster.json` before they stop or start anything.
#[derive(Default)]
struct Wanted {
    /// The content of `cluster.json` when it was last read.
    file: Vec<u8>,
    processes: Vec<Process>,
    auto_restart: bool,
}

impl Wanted {
    /// Reloads `cluster.json` if it changed.
    fn refresh(&mut self, home: &Home) -> anyhow::Result<()> {
        // The file is missing while the cluster is being deleted.
        let Ok(file) = std::fs::read(home.spec()) else { return Ok(()) };
        if file != self.file {
            let spec = ClusterSpec::existing(home)?;
            (self.processes, self.auto_restart) = (components::all(&spec, home)?, spec.settings.auto_restart);
            self.file = file;
        }
        Ok(())
    }
}

/// The foreground supervisor locks this file and writes its PID into it.
fn lock_file(home: &Home) -> std::path::PathBuf {
    home.root().join("supervisor")
}

/// Whether a foreground supervisor is running.
pub fn is_running(home: &Home) -> bool {
    let file = File::open(lock_file(home));
    file.is_ok_and(|file| Flock::lock(file, FlockArg::LockExclusiveNonblock).is_err())
}

/// Stops the foreground supervisor, if there is one, and with it all processes. It would otherwise restart them.
pub fn stop(home: &Home) -> anyhow::Result<()> {
    end(home, Signal::SIGTERM)
}

/// Makes the foreground supervisor, if there is one, start over. It then waits for the home's lock, which the caller holds.
pub fn restart_when_unlocked(home: &Home) -> anyhow::Result<()> {
    end(home, Signal::SIGUSR1)
}

fn end(home: &Home, signal: Signal) -> anyhow::Result<()> {
    if !is_running(home) {
        return Ok(());
    }
    let id = pid(home)?;
    process::send(id, signal).with_context(|| format!("cannot stop the supervisor (process {id})"))?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    while is_running(home) {
        if Instant::now() > deadline {
            bail!("timed out waiting for the supervisor (process {id}) to exit");
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Makes the foreground supervisor look for missing processes now. Only an exit would wake it otherwise.
pub fn wake(home: &Home) -> anyhow::Result<()> {
    Ok(process::send(pid(home)?, Signal::SIGCONT)?)
}

/// The PID of the last foreground supervisor.
pub fn pid(home: &Home) -> anyhow::Result<i32> {
    let text = std::fs::read_to_string(lock_file(home)).context("cannot read the supervisor's process ID")?;
    text.trim().parse().with_context(|| format!("{} is damaged", lock_file(home).display()))
}

/// Makes the foreground supervisor re-execute if its binary was replaced, because each release starts processes with
/// its own arguments. Returns whether there is a supervisor.
pub fn upgrade(home: &Home) -> anyhow::Result<bool> {
    if !is_running(home) {
        return Ok(false);
    }
    let id = pid(home)?;
    if is_current(id) {
        return Ok(true);
    }
    let written = || std::fs::metadata(lock_file(home)).and_then(|file| file.modified()).ok();
    let before = written();
    process::send(id, Signal::SIGUSR1).with_context(|| format!("cannot signal the supervisor (process {id})"))?;
    let signalled = Instant::now();
    let mut successor: Option<Child> = None;
    // The old supervisor holds the lock for a moment longer. Once the new one has rewritten the file, it needs no lock
    // that the caller may take.
    while written() == before || !is_running(home) || !pid(home).is_ok_and(is_current) {
        if signalled.elapsed() > UPGRADE_TIMEOUT {
            bail!("timed out waiting for the supervisor (process {id}) to switch to the new binary");
        }
        // Earlier releases do not handle the signal and die from it; their processes keep running.
        let is_gone = || std::fs::read_link(format!("/proc/{id}/exe")).is_err() && !is_running(home);
        if successor.is_none() && signalled.elapsed() > SUCCESSOR_PAUSE && is_gone() {
            successor = Some(spawn_detached(home).context("the supervisor exited and cannot be restarted")?);
        }
        if successor.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(Some(_)))) && !is_running(home) {
            bail!("the supervisor exits with the new binary; see {}.log", home.root().display());
        }
        std::thread::sleep(POLL);
    }
    Ok(true)
}

/// Starts a detached supervisor, as `host.sh` does without systemd, with the same log file.
fn spawn_detached(home: &Home) -> anyhow::Result<Child> {
    let mut log = home.root().as_os_str().to_owned();
    log.push(".log");
    let log = File::options().create(true).append(true).open(log)?;
    let mut command = Command::new(process::binary_path("kubus"));
    command.args(["up", "--supervise"]).env("KUBUS_HOME", home.root()).process_group(0);
    Ok(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
}

/// Whether a process is running and its binary has not been replaced.
fn is_current(id: i32) -> bool {
    let program = std::fs::read_link(format!("/proc/{id}/exe"));
    program.is_ok_and(|path| !path.as_os_str().as_bytes().ends_with(b" (deleted)"))
}

/// Re-executes as the installed binary. Returns only on failure.
fn reexec(home: &Home) -> std::io::Error {
    kubus_os::process::flush_log();
    Command::new(process::binary_path("kubus")).args(["up", "--supervise"]).env("KUBUS_HOME", home.root()).exec()
}

/// Takes the supervisor lock and writes this PID. If another supervisor holds it, the file is left intact, because
/// `down` needs that PID.
fn acquire_lock(home: &Home) -> anyhow::Result<Flock<File>> {
    let mut file = File::options().write(true).create(true).truncate(false).open(lock_file(home))?;
    let deadline = Instant::now() + POLL;
    let mut lock = loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => break lock,
            // `is_running` holds the lock for a moment.
            Err((back, _)) if Instant::now() < deadline => file = back,
            Err(_) => bail!("a supervisor is already running for {}", home.root().display()),
        }
        std::thread::sleep(POLL / 10);
    };
    lock.set_len(0)?;
    writeln!(lock, "{}", std::process::id())?;
    Ok(lock)
}

/// The supervisor lock and signal handlers, held until all processes have stopped.
pub struct Supervisor {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
    reexec: tokio::signal::unix::Signal,
    wake: tokio::signal::unix::Signal,
    _lock: Flock<File>,
}

/// Becomes the supervisor. Signal handlers are installed before the PID is published.
pub fn register(home: &Home) -> anyhow::Result<Supervisor> {
    Ok(Supervisor {
        terminate: signal(SignalKind::terminate())?,
        interrupt: signal(SignalKind::interrupt())?,
        reexec: signal(SignalKind::user_defined1())?,
        wake: signal(SignalKind::from_raw(nix::libc::SIGCONT))?,
        _lock: acquire_lock(home)?,
    })
}

/// Keeps the processes running until SIGTERM or Ctrl-C, then stops them gracefully. Containers keep running, unless the
/// host is shutting down; then pods are terminated first.
pub async fn run(home: &Home, mut supervisor: Supervisor, maintenance: BoxFuture<'static, ()>) -> anyhow::Result<()> {
    let (mut restarter, maintenance) = (Restarter::default(), tokio::spawn(maintenance));
    protect("self");
    let mut protected = Vec::new();
    eprintln!("Supervising the processes; their logs are in {}", home.root().join("logs").display());
    loop {
        tokio::select! {
            _ = supervisor.terminate.recv() => break,
            _ = supervisor.interrupt.recv() => break,
            _ = supervisor.reexec.recv() => eprintln!("Cannot execute the new binary; continuing with the old one: {}", reexec(home)),
            _ = supervisor.wake.recv() => {}
            () = restarter.wait(POLL) => {}
        }
        reap();
        if let Some(_unpaused) = file_lock::try_lock(&pause_file(home)) {
            restarter.step(home, true);
        }
        // A process that `kubus up` has started from a shell has inherited neither the adjustment nor the cgroup.
        if let Some(alive) = restarter.alive.as_ref().filter(|alive| **alive != protected) {
            alive.iter().for_each(protect);
            alive.iter().for_each(super::shutdown::move_into_service);
            protected.clone_from(alive);
        }
    }
    maintenance.abort();
    if is_host_shutting_down() {
        let agents: Vec<String> = process::known(home).into_iter().filter(|n| n.starts_with("nodeagent-")).collect();
        super::shutdown::power_off(home, &agents, |waiting| {
            eprintln!("Stopping pods: {waiting}");
            _ = super::shutdown::extend_stop_timeout();
        })?;
    }
    control::stop_processes(home)
}

/// Makes the OOM killer choose a process last. That needs a capability which users and some containers lack.
fn protect(process: impl std::fmt::Display) {
    _ = std::fs::write(format!("/proc/{process}/oom_score_adj"), OOM_SCORE_ADJUSTMENT);
}

/// Starts the background supervisor unless there is a supervisor already.
pub fn start_background(home: &Home) -> anyhow::Result<()> {
    if !is_running(home) {
        let arguments = vec!["supervise".to_owned(), format!("--home={}", home.root().display())];
        process::start(
            home,
            &Process { name: BACKGROUND.to_owned(), program: process::binary_path("kubus"), arguments },
        )?;
    }
    Ok(())
}

/// Stops the background supervisor. The other processes keep running.
pub fn stop_background(home: &Home) -> anyhow::Result<()> {
    process::stop(home, &[BACKGROUND.to_owned()], STOP_TIMEOUT)
}

/// The background supervisor. It does nothing while a command holds the home's lock, and exits when the home is removed.
pub async fn run_background(home: &Home, maintenance: BoxFuture<'static, ()>) {
    kubus_os::process::queue_messages();
    let mut restarter = Restarter::default();
    tokio::spawn(maintenance);
    while home.spec().exists() {
        if let Some(_lock) = home::try_lock(home) {
            // Nothing would restart this process. The panic is logged.
            if std::panic::catch_unwind(AssertUnwindSafe(|| restarter.step(home, false))).is_err() {
                restarter = Restarter::default();
            }
        }
        restarter.wait(5 * POLL).await;
        reap();
    }
}

/// Keeps the foreground supervisor from restarting anything, and any supervisor from starting `operations`, until the
/// result is dropped.
pub fn pause(home: &Home) -> anyhow::Result<Flock<File>> {
    file_lock::lock(&pause_file(home))
}

pub(super) fn pause_file(home: &Home) -> std::path::PathBuf {
    home.root().join("supervisor.pause")
}

#[derive(Default)]
struct Restarter {
    wanted: Wanted,
    /// The last error that was printed.
    printed: String,
    backoffs: HashMap<String, Restart>,
    /// The ids of all processes, if the last step found them running.
    alive: Option<Vec<i32>>,
}

impl Restarter {
    /// Waits for the next step, at least for `pause`.
    async fn wait(&mut self, pause: Duration) {
        let earliest = tokio::time::Instant::now() + pause;
        if let Some(alive) = self.alive.take() {
            _ = tokio::time::timeout(REST, exits::any(&alive)).await;
        }
        tokio::time::sleep_until(earliest).await;
    }

    /// Starts the processes whose backoff is over. `always` overrides `--auto-restart=false`.
    fn step(&mut self, home: &Home, always: bool) {
        let Self { wanted, printed, backoffs, alive } = self;
        if let Err(error) = wanted.refresh(home) {
            let text = format!("Cannot reload cluster.json; keeping the previous configuration: {error:#}");
            if text != *printed {
                eprintln!("{text}");
                *printed = text;
            }
        }
        if !(always || wanted.auto_restart) {
            return;
        }
        backoffs.retain(|name, _| wanted.processes.iter().any(|process| process.name == *name));
        let now = Instant::now();
        let ids: Vec<_> = wanted.processes.iter().map(|process| process::running(home, &process.name)).collect();
        *alive = ids.iter().copied().collect();
        for (process, is_alive) in wanted.processes.iter().zip(ids.iter().map(Option::is_some)) {
            // The command that just added this process is about to start it.
            let fresh = || Restart { started: now, pause: RESTART_BACKOFF.first, ended: (!is_alive).then_some(now) };
            let backoff = backoffs.entry(process.name.clone()).or_insert_with(fresh);
            if is_alive {
                // Another command may have restarted it.
                backoff.ended = None;
                continue;
            }
            let ended = *backoff.ended.get_or_insert_with(|| {
                eprintln!("{} exited after {} s", process.name, now.duration_since(backoff.started).as_secs());
                now
            });
            if backoff.started.elapsed() > BACKOFF_RESET {
                backoff.pause = RESTART_BACKOFF.first;
            }
            if ended.elapsed() < backoff.pause {
                continue;
            }
            if let Err(error) = process::start(home, process) {
                eprintln!("{}: {error:#}", process.name);
            }
            *backoff = Restart { started: now, pause: RESTART_BACKOFF.after(backoff.pause), ended: None };
        }
    }
}

/// Whether systemd is shutting the host down. Without systemd this is unknown, and containers are left running.
fn is_host_shutting_down() -> bool {
    let mut command = Command::new("systemctl");
    command.arg("is-system-running");
    subprocess::output(command, SYSTEMCTL_TIMEOUT).is_ok_and(|state| state.stdout.starts_with(b"stopping"))
}

/// Reaps exited children, which would otherwise stay zombies.
fn reap() {
    let Ok(_alone) = crate::pipe::WAITING.try_write() else { return };
    while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG)) {
        if status == WaitStatus::StillAlive {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::spec::{ControlPlane, NodeSpec};

    #[test]
    fn what_runs_follows_the_clusters_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        let node = NodeSpec::new;
        // A worker does not need nats-server to be installed.
        let mut spec = ClusterSpec {
            address: "10.0.0.2".parse().expect("an address"),
            control_planes: vec![ControlPlane::on_host(1, "10.0.0.1".parse().expect("an address"))],
            nodes: vec![node("a"), node("b"), node("c")],
            ..ClusterSpec::new("x".into())
        };
        let mut wanted = Wanted::default();
        let mut names = |spec: &ClusterSpec| -> Vec<String> {
            spec.save(&home).expect("saved");
            wanted.refresh(&home).expect("read");
            wanted.processes.iter().map(|process| process.name.clone()).collect()
        };
        assert_eq!(names(&spec), ["nodeagent-a", "nodeagent-b", "nodeagent-c"]);
        spec.nodes[0].stopped = true;
        spec.nodes.remove(1);
        assert_eq!(names(&spec), ["nodeagent-c"], "one is off and one is deleted");
    }

    #[test]
    fn a_second_supervisor_leaves_the_first_ones_id() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        std::fs::write(lock_file(&home), "a longer text that another has left\n").expect("a file");
        let first = acquire_lock(&home).expect("nobody is there");
        let id = format!("{}\n", std::process::id());
        assert!(acquire_lock(&home).is_err());
        assert_eq!(std::fs::read_to_string(lock_file(&home)).expect("an id"), id);
        drop(first);
        assert!(!is_running(&home));
    }
}
