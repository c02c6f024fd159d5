//! Runs `nft`, `ip` and other network tools.

use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// A network tool failed.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// It cannot be run.
    #[error("cannot run {0}: {1}")]
    Missing(&'static str, std::io::Error),
    /// It exited with an error.
    #[error("{0} failed: {1}")]
    Refused(&'static str, String),
}

/// Runs an nftables script in one transaction.
pub async fn nft(script: &str) -> Result<(), KernelError> {
    run("nft", &["-f", "-"], script).await
}

/// Runs a command and returns its standard output.
pub async fn output(program: &'static str, arguments: &[&str]) -> Result<String, KernelError> {
    let output = command(program).args(arguments).stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.map_err(|error| KernelError::Missing(program, error))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(refused(program, &output.stderr))
}

fn command(program: &str) -> Command {
    Command::new(kubus_client::host::find_tool(program).unwrap_or_else(|| program.into()))
}

fn refused(program: &'static str, errors: &[u8]) -> KernelError {
    KernelError::Refused(program, String::from_utf8_lossy(errors).trim().to_owned())
}

/// Runs a command with `input` as its standard input.
pub async fn run(program: &'static str, arguments: &[&str], input: &str) -> Result<(), KernelError> {
    let missing = |error| KernelError::Missing(program, error);
    let mut child = command(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(missing)?;
    if let Some(mut stdin) = child.stdin.take() {
        // If it exits early, its standard error says why.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let output = child.wait_with_output().await.map_err(missing)?;
    if output.status.success() {
        return Ok(());
    }
    Err(refused(program, &output.stderr))
}
