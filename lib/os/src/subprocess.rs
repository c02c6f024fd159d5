//! Runs a host command with a timeout, from async or from blocking code.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// Timeout of a command that only reports something about the host.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest standard output; more is an error. `nft` lists a large table in a few megabytes.
const OUTPUT_LIMIT_BYTES: usize = 64 << 20;
/// How much of the standard error is kept.
const ERRORS_LIMIT_BYTES: usize = 16 << 10;
/// How long a killed command may take to exit. One that hangs in the kernel never does.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between the checks of [`wait`].
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The process group that a command runs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// A new one, so that its children are killed with it. It is `mount.nfs` that hangs, not `mount`.
    Own,
    /// The caller's, so that it can use the terminal and receives Ctrl-C.
    Inherited,
}

/// Returns the command's standard output. If it fails, the error holds its standard error. After `timeout`, the command
/// and its children are killed, and the error's kind is `TimedOut`. If there is no such program, it is `NotFound`.
pub async fn run(command: &mut Command, timeout: Duration) -> io::Result<Vec<u8>> {
    run_with_input(command, &[], timeout).await
}

/// The same with a standard input.
pub async fn run_with_input(command: &mut Command, input: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let (kind, cause) = match execute(command, input, Group::Own, timeout, std::future::pending()).await {
        Ok(output) if output.status.success() => return Ok(output.stdout),
        Ok(output) => {
            (io::ErrorKind::Other, format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()))
        }
        Err(error) => (error.kind(), error.to_string()),
    };
    Err(io::Error::new(kind, format!("{name}: {cause}")))
}

/// Like [`std::process::Command::output`], but kills the command after `timeout`.
pub fn output(mut command: std::process::Command, timeout: Duration) -> io::Result<Output> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    wait(command, Group::Inherited, timeout, || Ok(()))
}

/// Like [`output`], with the streams that `command` has. It is also killed when the periodic `check` fails.
pub fn wait(
    command: std::process::Command,
    group: Group,
    timeout: Duration,
    mut check: impl FnMut() -> io::Result<()> + Send,
) -> io::Result<Output> {
    let checks = async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(error) = check() {
                return error;
            }
        }
    };
    let block = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(execute(&mut command.into(), &[], group, timeout, checks))
    };
    // The caller's thread may already belong to a runtime.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, block)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Kills a process, or with a negative ID its group, when dropped.
struct KillOnDrop(Option<Pid>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(target) = self.0 {
            // It may have exited.
            let _ = kill(target, Signal::SIGKILL);
        }
    }
}

async fn execute(
    command: &mut Command,
    input: &[u8],
    group: Group,
    timeout: Duration,
    abort: impl Future<Output = io::Error>,
) -> io::Result<Output> {
    if group == Group::Own {
        command.process_group(0);
    }
    let mut child = command.spawn()?;
    let sign = if group == Group::Own { -1 } else { 1 };
    let mut guard = KillOnDrop(child.id().map(|id| Pid::from_raw(sign * id.cast_signed())));
    let result = tokio::select! {
        biased;
        result = finish(&mut child, input) => result,
        () = tokio::time::sleep(timeout) => {
            Err(io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {timeout:?}")))
        }
        error = abort => Err(error),
    };
    if result.is_ok() {
        // Daemons that it has started stay, such as rpc.statd.
        guard.0 = None;
    } else {
        drop(guard);
        // The caller may go on to remove the files that it was writing.
        let _ = tokio::time::timeout(KILL_TIMEOUT, child.wait()).await;
    }
    result
}

/// Uses pipes, because temporary files would not work on a full disk.
async fn finish(child: &mut Child, input: &[u8]) -> io::Result<Output> {
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let write = async move {
        if let Some(mut stdin) = stdin {
            // If it exits early, its standard error says why.
            let _ = stdin.write_all(input).await;
        }
        Ok(())
    };
    let output = async move {
        let Some(stdout) = stdout else { return Ok(Vec::new()) };
        match read_start(stdout, OUTPUT_LIMIT_BYTES + 1).await? {
            bytes if bytes.len() <= OUTPUT_LIMIT_BYTES => Ok(bytes),
            _ => Err(io::Error::other(format!("printed more than {OUTPUT_LIMIT_BYTES} bytes"))),
        }
    };
    let errors = async move {
        let Some(mut stderr) = stderr else { return Ok(Vec::new()) };
        let start = read_start(&mut stderr, ERRORS_LIMIT_BYTES).await?;
        tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await.map(|_| start)
    };
    // The child is reaped last, so that no other process can have its ID when it is killed.
    let ((), stdout, stderr) = tokio::try_join!(write, output, errors)?;
    Ok(Output { status: child.wait().await?, stdout, stderr })
}

async fn read_start(pipe: impl AsyncRead + Unpin, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.take(limit as u64).read_to_end(&mut bytes).await.map(|_| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn shell(script: &str, input: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
        run_with_input(Command::new("sh").args(["-c", script]), input, timeout).await
    }

    #[tokio::test]
    async fn timeout_kills_the_command_and_its_children() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let script = format!("sleep 600 & echo $! >{}; wait", file.path().display());
        let error = shell(&script, &[0; 1 << 20], Duration::from_secs(2)).await.expect_err("it hangs");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
        let pid = std::fs::read_to_string(file.path()).expect("a PID");
        let killed = async {
            while std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).is_ok_and(|stat| !stat.contains(") Z "))
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, killed).await.expect("the child is killed");
    }

    #[tokio::test]
    async fn large_input_and_output_neither_block_nor_exceed_their_limits() {
        let input = vec![b'x'; 1 << 20];
        assert!(shell("cat", &input, TIMEOUT).await.expect("a copy") == input);
        for (script, expected) in
            [("cat >&2; exit 3", "3: xxx"), ("echo no >&2; exit 1", "1: no"), ("yes", "more than")]
        {
            let error = shell(script, &input, TIMEOUT).await.expect_err(script).to_string();
            assert!(error.contains(expected) && error.len() < 2 * ERRORS_LIMIT_BYTES, "{script}");
        }
    }

    fn blocking_shell(script: &str) -> std::process::Command {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[tokio::test]
    async fn blocking_call_inside_a_runtime_returns_status_and_output() {
        let script = "head -c 200000 /dev/zero; echo done >&2; exit 3";
        let output = output(blocking_shell(script), TIMEOUT).expect("runs");
        assert_eq!((output.status.code(), output.stdout.len(), output.stderr), (Some(3), 200_000, b"done\n".to_vec()));
    }

    #[test]
    fn blocking_call_ends_with_the_timeout_or_a_failed_check() {
        // The loop holds the pipes open after the shell has exited, and ends with the reader.
        for script in ["exec sleep 600", "while echo; do sleep 0.1; done &"] {
            let error = output(blocking_shell(script), Duration::from_millis(50)).expect_err(script);
            assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{script}");
        }
        let error = wait(blocking_shell("sleep 600"), Group::Own, TIMEOUT, || Err(io::Error::other("too large")));
        assert_eq!(error.expect_err("aborted").to_string(), "too large");
    }
}
