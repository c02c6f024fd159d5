//! Runs the command of a probe or hook. Only the time in which its process exists counts against its timeout.

use super::OUTPUT_LIMIT;
use crate::runtime::{ExecSpec, Output, Runtime, RuntimeError, Session, SessionId};
use futures::StreamExt;
use kubus_runtime::exec::ExecState;
use std::pin::pin;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

/// How long the runtime may take on top. Waiting also keeps further probes from queueing in a stalled daemon.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(120);
/// A runtime that takes this long to confirm a running process has stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(500);

/// Why a command has no exit code.
pub(super) enum ExecError {
    /// Its process ran for too long.
    TimedOut,
    /// The runtime did not start it, or did not report its result.
    Runtime(String),
}

impl From<RuntimeError> for ExecError {
    fn from(error: RuntimeError) -> Self {
        Self::Runtime(error.to_string())
    }
}

/// The truncated output and the exit code.
type Completion = Result<(String, Option<i32>), ExecError>;

pub(super) async fn run(runtime: &dyn Runtime, container: &str, command: &[String], limit: Duration) -> Completion {
    let stalled = || ExecError::Runtime("the container runtime does not respond".to_owned());
    let spec = ExecSpec { command: command.to_vec(), stdout: true, stderr: true, ..ExecSpec::default() };
    let session = timeout(RUNTIME_TIMEOUT, runtime.exec(container, &spec)).await.map_err(|_| stalled())??;
    let id = session.id.clone();
    let timed = limit_run_time(runtime, &id, limit, complete(runtime, session));
    let completion = timeout(limit + RUNTIME_TIMEOUT, timed).await.unwrap_or_else(|_| Err(stalled()));
    if completion.is_err()
        && let Err(error) = runtime.abandon(&id).await
    {
        tracing::debug!(%error, "cannot kill an exec process that timed out");
    }
    completion
}

async fn limit_run_time(
    runtime: &dyn Runtime,
    id: &SessionId,
    limit: Duration,
    completion: impl Future<Output = Completion>,
) -> Completion {
    let mut completion = pin!(completion);
    let began = Instant::now();
    let mut was_running = false;
    loop {
        if let Ok(result) = timeout(limit, &mut completion).await {
            return result;
        }
        let is_running = runtime.exec_state(id).await? == ExecState::Running;
        // After a stall of the runtime, the process may only just have started, so it gets its whole time again.
        let has_stalled = began.elapsed() >= limit + STALL_THRESHOLD;
        if is_running && (was_running || !has_stalled) {
            return Err(ExecError::TimedOut);
        }
        was_running = is_running;
    }
}

async fn complete(runtime: &dyn Runtime, mut session: Session) -> Completion {
    // It has no input; one that is closed already is as good.
    let _ = session.input.shutdown().await;
    let mut output = Vec::new();
    while let Some(item) = session.output.next().await {
        let (Output::Stdout(data) | Output::Stderr(data)) = item?;
        let room = OUTPUT_LIMIT.saturating_sub(output.len());
        output.extend_from_slice(&data[..data.len().min(room)]);
    }
    let output = String::from_utf8_lossy(&output).into_owned();
    let code = runtime.exit_code(&session.id).await?;
    // Docker reports its own failure as the command's output and exit code.
    if code != Some(0) && runtime.exec_state(&session.id).await? == ExecState::NotStarted {
        return Err(ExecError::Runtime(output));
    }
    Ok((output, code))
}
