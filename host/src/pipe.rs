//! Streams data of any size into or out of a host command. These functions block.

use anyhow::{Context, ensure};
use std::io::{self, Read, Seek, Write};
use std::process::{Child, Command, Stdio};
use tokio::sync::{RwLock, RwLockReadGuard};

/// How much of a command's messages is kept.
const MESSAGES_LIMIT_BYTES: u64 = 16 << 10;

/// Held for reading while a command's exit status is awaited. The supervisor's reaping would take that away.
pub static WAITING: RwLock<()> = RwLock::const_new(());

/// Keeps the supervisor from reaping the commands that blocking code runs.
pub fn waiting() -> RwLockReadGuard<'static, ()> {
    futures::executor::block_on(WAITING.read())
}

/// Writes `input` to the command, and returns what it printed.
pub fn feed(mut command: Command, input: &mut dyn Read) -> anyhow::Result<String> {
    let messages = tempfile::tempfile()?;
    command.stdin(Stdio::piped()).stdout(messages.try_clone()?);
    run(command, messages, &[0], |child| match child.stdin.take().map(|mut stdin| io::copy(input, &mut stdin)) {
        // Its exit status says whether it stopped reading too early.
        Some(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => Ok(()),
    })
}

/// Writes what the command prints to `output`. It must exit with one of the `codes`.
pub fn drain(mut command: Command, output: &mut dyn Write, codes: &[i32]) -> anyhow::Result<()> {
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let copy =
        |child: &mut Child| child.stdout.take().map_or(Ok(()), |mut stdout| io::copy(&mut stdout, output).map(drop));
    run(command, tempfile::tempfile()?, codes, copy).map(drop)
}

fn run(
    mut command: Command,
    mut messages: std::fs::File,
    codes: &[i32],
    copy: impl FnOnce(&mut Child) -> io::Result<()>,
) -> anyhow::Result<String> {
    let name = command.get_program().display().to_string();
    let _waiting = waiting();
    let mut child = command.stderr(messages.try_clone()?).spawn().with_context(|| format!("cannot run {name}"))?;
    let copied = copy(&mut child).inspect_err(|_| _ = child.kill());
    let (status, mut text) = (child.wait()?, Vec::new());
    copied?;
    messages.rewind()?;
    messages.take(MESSAGES_LIMIT_BYTES).read_to_end(&mut text)?;
    let text = String::from_utf8_lossy(&text).trim().to_owned();
    ensure!(status.code().is_some_and(|code| codes.contains(&code)), "{name} failed ({status}): {text}");
    Ok(text)
}
