//! Runs a command with a timeout.

use std::io::{self, ErrorKind, Read};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

/// Timeout of a command that only reports something about the host.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of each output stream.
const OUTPUT_LIMIT_BYTES: u64 = 256 << 20;
/// How long a killed command may take to exit. One that hangs in the kernel never does.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between checks for the exit.
const POLL: Duration = Duration::from_millis(2);

/// Like [`Command::output`], but kills the command after `timeout`.
pub fn output(command: &mut Command, timeout: Duration) -> io::Result<Output> {
    let started = Instant::now();
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (stdout, stderr) = (read(child.stdout.take()), read(child.stderr.take()));
    let status = wait(&mut child, timeout, || Ok(()))?;
    // A process that the command left behind may keep the pipes open.
    let collect = |stream: Receiver<io::Result<Vec<u8>>>| {
        stream.recv_timeout(timeout.saturating_sub(started.elapsed())).map_err(|_| timed_out(timeout))?
    };
    Ok(Output { status, stdout: collect(stdout)?, stderr: collect(stderr)? })
}

/// Waits for `child`. Kills it after `timeout`, or when `check` fails.
pub fn wait(child: &mut Child, timeout: Duration, mut check: impl FnMut() -> io::Result<()>) -> io::Result<ExitStatus> {
    poll(child, timeout, &mut check).inspect_err(|_| {
        // It may have just exited.
        _ = child.kill().and_then(|()| poll(child, KILL_TIMEOUT, &mut || Ok(())));
    })
}

fn poll(child: &mut Child, timeout: Duration, check: &mut dyn FnMut() -> io::Result<()>) -> io::Result<ExitStatus> {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if started.elapsed() > timeout {
            return Err(timed_out(timeout));
        }
        check()?;
        std::thread::sleep(POLL);
    }
}

/// Reads a pipe on a thread. Temporary files would not work on a full disk.
fn read(pipe: Option<impl Read + Send + 'static>) -> Receiver<io::Result<Vec<u8>>> {
    let (sender, result) = sync_channel(1);
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let length = pipe.map_or(Ok(0), |pipe| pipe.take(OUTPUT_LIMIT_BYTES + 1).read_to_end(&mut bytes));
        _ = sender.send(length.and_then(|length| match length as u64 > OUTPUT_LIMIT_BYTES {
            true => Err(io::Error::other(format!("it printed more than {} MiB", OUTPUT_LIMIT_BYTES >> 20))),
            false => Ok(bytes),
        }));
    });
    result
}

fn timed_out(timeout: Duration) -> io::Error {
    io::Error::new(ErrorKind::TimedOut, format!("timed out after {timeout:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_larger_than_a_pipe_is_returned_with_the_status() {
        let script = "head -c 200000 /dev/zero >&2; echo done; exit 3";
        let output = output(Command::new("sh").args(["-c", script]), QUERY_TIMEOUT).expect("runs");
        assert_eq!((output.status.code(), output.stdout, output.stderr.len()), (Some(3), b"done\n".to_vec(), 200_000));
    }

    #[test]
    fn a_hanging_command_times_out_and_is_killed() {
        let timeout = Duration::from_millis(50);
        let mut child = Command::new("sleep").arg("600").spawn().expect("starts");
        assert_eq!(wait(&mut child, timeout, || Ok(())).expect_err("hangs").kind(), ErrorKind::TimedOut);
        assert!(!child.wait().expect("exits").success());
        // The loop holds the pipes open after the shell has exited, and ends with the reader.
        let script = "while echo; do sleep 0.1; done &";
        let error = output(Command::new("sh").args(["-c", script]), timeout).expect_err("hangs");
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}
