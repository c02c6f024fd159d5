//! Runs the host's storage tools.

use kubus_os::facts::find_tool;
use kubus_os::subprocess::{self, Group};
use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Timeout of a tool that changes only metadata. It may have to wait for a busy disk to flush.
const TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How many of a tool's messages an error has. The first may be only its version.
const MESSAGES_LIMIT: usize = 2;

/// The command for a tool, which may be in an `sbin` directory that `PATH` lacks.
pub fn tool(name: &str) -> io::Result<Command> {
    let path = find_tool(name).ok_or_else(|| io::Error::other(format!("{name} is missing on the node; install it")))?;
    Ok(Command::new(path))
}

/// Returns what the command prints. If it fails, the error holds its standard error.
pub fn run(mut command: Command) -> io::Result<String> {
    let name = command.get_program().display().to_string();
    command.env("LC_ALL", "C").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = subprocess::wait(command, Group::Own, TIMEOUT, || Ok(()))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let first: Vec<&str> =
            errors.lines().map(str::trim).filter(|line| !line.is_empty()).take(MESSAGES_LIMIT).collect();
        return Err(io::Error::other(format!("{name} failed ({}): {}", output.status, first.join("; "))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
