//! Runs a host command with a timeout.

use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Returns the command's standard output. If it fails, the error holds its standard error.
pub async fn run(command: &mut Command, timeout: Duration) -> io::Result<Vec<u8>> {
    run_with_input(command, &[], timeout).await
}

/// The same with a short standard input.
pub async fn run_with_input(command: &mut Command, input: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let finished = async {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input).await?;
        }
        child.wait_with_output().await
    };
    let cause = match tokio::time::timeout(timeout, finished).await {
        Ok(Ok(output)) if output.status.success() => return Ok(output.stdout),
        Ok(Ok(output)) => format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {} s", timeout.as_secs()),
    };
    Err(io::Error::other(format!("{name}: {cause}")))
}
