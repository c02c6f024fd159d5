//! Remembers where a pod listened when a container was stopped for a restart, such as after a failed liveness probe.
//! During the backoff there is no process left to look at.

use crate::runtime::{Runtime, SandboxInfo};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The most runs that a node remembers, and the most addresses of one.
const RUNS_LIMIT: usize = 256;
const ADDRESSES_LIMIT: usize = 32;
/// How long the stop signal may wait for the observation.
const TIMEOUT: Duration = Duration::from_secs(1);

struct StoppedRun {
    sandbox: String,
    container: String,
    tcp: Vec<String>,
}

/// The newest first.
#[derive(Default)]
pub struct StoppedRuns(Mutex<VecDeque<StoppedRun>>);

impl StoppedRuns {
    fn runs(&self) -> MutexGuard<'_, VecDeque<StoppedRun>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the sockets before a container's first signal.
    pub async fn observe(&self, runtime: &dyn Runtime, sandbox: &SandboxInfo, container: &str) {
        if self.runs().iter().any(|run| run.container == container) {
            return;
        }
        let Ok(Ok([tcp, _])) = tokio::time::timeout(TIMEOUT, runtime.listening(sandbox)).await else { return };
        // A partial list would show a port as closed.
        if tcp.len() <= ADDRESSES_LIMIT {
            let tcp = tcp.iter().map(ToString::to_string).collect();
            let mut runs = self.runs();
            runs.push_front(StoppedRun { sandbox: sandbox.id.clone(), container: container.to_owned(), tcp });
            runs.truncate(RUNS_LIMIT);
        }
    }

    /// The TCP addresses of a pod's stopped runs, by the container's id.
    pub fn in_sandbox(&self, sandbox: &SandboxInfo) -> BTreeMap<String, Vec<String>> {
        let runs = self.runs();
        runs.iter()
            .filter(|run| run.sandbox == sandbox.id)
            .map(|run| (run.container.clone(), run.tcp.clone()))
            .collect()
    }
}
