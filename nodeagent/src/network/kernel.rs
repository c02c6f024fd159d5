//! Runs `nft`, `ip` and other network tools.

use kubus_runtime::subprocess;
use std::io;
use std::time::Duration;
use tokio::process::Command;

/// Timeout of a command without input.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Each such part of the input adds a second, since a table with thousands of Services loads slowly.
const BYTES_PER_SECOND: u64 = 64 << 10;

/// A network tool failed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct KernelError(io::Error);

impl From<serde_json::Error> for KernelError {
    fn from(error: serde_json::Error) -> Self {
        Self(io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

impl KernelError {
    /// Whether the host lacks the tool.
    pub fn is_missing(&self) -> bool {
        self.0.kind() == io::ErrorKind::NotFound
    }

    /// Whether it hung, which says nothing about the kernel's state.
    pub fn is_timeout(&self) -> bool {
        self.0.kind() == io::ErrorKind::TimedOut
    }
}

/// Runs an nftables script in one transaction.
pub async fn nft(script: &str) -> Result<(), KernelError> {
    run("nft", &["-f", "-"], script).await
}

/// Runs a command and returns its standard output.
pub async fn output(program: &str, arguments: &[&str]) -> Result<String, KernelError> {
    Ok(String::from_utf8_lossy(&execute(program, arguments, "").await?).into_owned())
}

/// The same for a command that fails if there is nothing to list. Only a timeout is an error.
pub async fn list(program: &str, arguments: &[&str]) -> Result<String, KernelError> {
    output(program, arguments).await.or_else(|error| if error.is_timeout() { Err(error) } else { Ok(String::new()) })
}

/// Runs a command with `input` as its standard input.
pub async fn run(program: &str, arguments: &[&str], input: &str) -> Result<(), KernelError> {
    execute(program, arguments, input).await.map(drop)
}

/// The same, and returns its standard output without the line break.
pub async fn filter(program: &str, arguments: &[&str], input: &str) -> Result<String, KernelError> {
    Ok(String::from_utf8_lossy(&execute(program, arguments, input).await?).trim().to_owned())
}

async fn execute(program: &str, arguments: &[&str], input: &str) -> Result<Vec<u8>, KernelError> {
    let mut command = Command::new(kubus_os::facts::find_tool(program).unwrap_or_else(|| program.into()));
    let timeout = TIMEOUT + Duration::from_secs(input.len() as u64 / BYTES_PER_SECOND);
    subprocess::run_with_input(command.args(arguments), input.as_bytes(), timeout).await.map_err(KernelError)
}
