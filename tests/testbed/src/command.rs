//! Runs external commands and includes their output in errors.

use anyhow::{Context, bail};
use std::io::Write;
use std::process::{Command, Stdio};

/// Runs a whitespace-separated command line and returns its stdout.
pub fn run(line: &str) -> anyhow::Result<String> {
    let mut words = line.split_whitespace();
    output(Command::new(words.next().context("empty command line")?).args(words))
}

/// Runs a command and returns its stdout.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot run {:?}", command.get_program()))?;
    if !output.status.success() {
        bail!("{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command with `text` on its stdin.
pub fn feed(command: &mut Command, text: &str) -> anyhow::Result<()> {
    let mut child = command.stdin(Stdio::piped()).spawn().with_context(|| format!("cannot run {command:?}"))?;
    child.stdin.take().context("stdin is not piped")?.write_all(text.as_bytes())?;
    let status = child.wait()?;
    if status.success() { Ok(()) } else { bail!("{command:?}: {status}\n{text}") }
}
