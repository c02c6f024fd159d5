//! The process of a control plane that runs backups, volume operations, release guards and the published checks.
//!
//! Unlike a component, it ends with its supervisor: its standard input is a pipe that closes when the supervisor
//! exits or executes another binary. So it always has the supervisor's release, and a release that does not know it
//! finds none running.

use super::exits;
use super::process::{self, Process};
use super::supervise::{self, BACKOFF_RESET, RESTART_BACKOFF, pause_file};
use crate::{Home, file_lock};
use std::io::PipeReader;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// The name of its log and PID files.
pub const PROCESS: &str = "operations";
/// How often a start is tried while a command pauses the supervisor.
const PAUSE_POLL: Duration = Duration::from_millis(200);
/// How long a stopping process may take to release its Leases.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new process must run to count as started.
const STEADY_TIME: Duration = Duration::from_millis(500);
/// How many such periods a supervisor has to start it.
const STEADY_CHECKS_LIMIT: usize = 6;

/// The PID, if the process runs. A supervisor starts it only after `kubus up` has ended, so this waits for one that
/// is absent. A process that then exits again at once does not count.
pub(crate) async fn steady_pid(home: &Home) -> Option<i32> {
    let mut previous = process::running(home, PROCESS);
    let is_supervised = supervise::is_running(home) || process::running(home, supervise::BACKGROUND).is_some();
    if previous.is_some() || !is_supervised {
        return previous;
    }
    for _ in 0..STEADY_CHECKS_LIMIT {
        tokio::time::sleep(STEADY_TIME).await;
        let id = process::running(home, PROCESS);
        if id.is_some() && id == previous {
            return id;
        }
        previous = id;
    }
    None
}

/// Keeps the process running until this is dropped, which ends it.
pub(crate) async fn keep_running(home: Home) {
    let (reader, _writer) = match std::io::pipe() {
        Ok(ends) => ends,
        Err(error) => {
            eprintln!("Cannot create the pipe of {PROCESS}, retrying: {error}");
            return;
        }
    };
    let mut delay = RESTART_BACKOFF.first;
    loop {
        let started = Instant::now();
        match start(&home, &reader).await {
            Ok(Start::Paused) => {
                tokio::time::sleep(PAUSE_POLL).await;
                continue;
            }
            Ok(Start::Started) => {
                wait_for_exit(&home).await;
                eprintln!("{PROCESS} exited after {} s", started.elapsed().as_secs());
            }
            Ok(Start::AlreadyRunning) => wait_for_exit(&home).await,
            Err(error) => eprintln!("{PROCESS}: {error:#}"),
        }
        if started.elapsed() > BACKOFF_RESET {
            delay = RESTART_BACKOFF.first;
        }
        tokio::time::sleep(delay).await;
        delay = RESTART_BACKOFF.after(delay);
    }
}

enum Start {
    Started,
    /// The previous supervisor's process has not exited yet.
    AlreadyRunning,
    /// A command is stopping or changing the host.
    Paused,
}

async fn start(home: &Home, reader: &PipeReader) -> anyhow::Result<Start> {
    let home = home.clone();
    let input = reader.try_clone()?;
    // It waits for a lock and for the disk, which must not delay the supervisor's other tasks.
    let work = move || -> anyhow::Result<Start> {
        let Some(_unpaused) = file_lock::try_lock(&pause_file(&home)) else { return Ok(Start::Paused) };
        let arguments =
            vec!["supervise".to_owned(), "--operations".to_owned(), format!("--home={}", home.root().display())];
        let child = Process { name: PROCESS.to_owned(), program: process::binary_path("kubus"), arguments };
        let is_new = process::start_with_input(&home, &child, input.into())?;
        Ok(if is_new { Start::Started } else { Start::AlreadyRunning })
    };
    tokio::task::spawn_blocking(work).await?
}

async fn wait_for_exit(home: &Home) {
    while let Some(id) = process::running(home, PROCESS) {
        exits::any(&[id]).await;
        // That returns at once on a kernel that cannot report exits.
        tokio::time::sleep(RESTART_BACKOFF.first).await;
    }
}

/// Runs the process's `work` until SIGTERM, or until the supervisor's pipe closes. It then releases its Leases, so that
/// another control plane need not wait for their expiry.
pub async fn until_stopped(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let (report_end, end_of_input) = oneshot::channel();
    std::thread::Builder::new().name("supervisor-pipe".to_owned()).spawn(move || exit_at_end_of_input(report_end))?;
    tokio::select! {
        result = work => return result,
        _ = terminated.recv() => {}
        _ = end_of_input => {}
    }
    // A Lease that is not released expires.
    _ = tokio::time::timeout(RELEASE_TIMEOUT, kubus_client::election::all_ended()).await;
    Ok(())
}

/// Runs on a thread, so that no busy task can keep the process alive.
fn exit_at_end_of_input(report_end: oneshot::Sender<()>) {
    _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    _ = report_end.send(());
    std::thread::sleep(RELEASE_TIMEOUT);
    kubus_os::process::flush_log();
    std::process::exit(0);
}
