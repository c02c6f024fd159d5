//! The outcome of a host's start, by which `host.sh` waits for the service that runs it.

use super::supervise;
use crate::progress::step;
use crate::{Home, home};
use anyhow::{bail, ensure};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The file in `run/`. It is empty after a success, and has the error otherwise.
pub const FILE: &str = "startup";
/// How long the service may be without a supervisor.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the timeouts of a start's steps together, unless the store is very large.
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(100);

fn path(home: &Home) -> PathBuf {
    home.run_directory().join(FILE)
}

/// Removes the outcome of an earlier start.
pub fn forget(home: &Home) -> anyhow::Result<()> {
    home::remove(&path(home))
}

pub fn record(home: &Home, outcome: &anyhow::Result<()>) {
    let text = outcome.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default();
    // On a full disk, `wait` times out instead.
    _ = home::write_private(&path(home), text.as_bytes());
}

/// Waits until a supervisor has started the host, and fails with its error.
pub async fn wait(home: &Home) -> anyhow::Result<()> {
    let progress = step("Waiting for the service to start this host");
    let started = Instant::now();
    let mut supervised_at = started;
    while started.elapsed() < TIMEOUT {
        if supervise::is_running(home) {
            supervised_at = Instant::now();
            if let Ok(error) = std::fs::read_to_string(path(home)) {
                ensure!(error.is_empty(), "this host does not serve yet, and its service keeps trying: {error}");
                progress.done("This host serves");
                return Ok(());
            }
        }
        ensure!(supervised_at.elapsed() < SUPERVISOR_TIMEOUT, "the service does not run");
        tokio::time::sleep(POLL).await;
    }
    bail!("this host does not serve after {} s; see: kubus status", TIMEOUT.as_secs())
}
