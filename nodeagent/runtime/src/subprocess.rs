//! Runs a host command with a timeout. Every subprocess of the node agent goes through here.

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// The longest standard output; more is an error. `nft` lists a large table in a few megabytes.
const OUTPUT_LIMIT_BYTES: usize = 64 << 20;
/// How much of the standard error is kept.
const ERRORS_LIMIT_BYTES: usize = 16 << 10;

/// Returns the command's standard output. If it fails, the error holds its standard error. After `timeout`, the command
/// and its children are killed, and the error's kind is `TimedOut`. If there is no such program, it is `NotFound`.
pub async fn run(command: &mut Command, timeout: Duration) -> io::Result<Vec<u8>> {
    run_with_input(command, &[], timeout).await
}

/// The same with a standard input.
pub async fn run_with_input(command: &mut Command, input: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let (kind, cause) = match tokio::time::timeout(timeout, finish(command, input)).await {
        Ok(Ok(output)) if output.status.success() => return Ok(output.stdout),
        Ok(Ok(output)) => {
            (io::ErrorKind::Other, format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()))
        }
        Ok(Err(error)) => (error.kind(), error.to_string()),
        Err(_) => (io::ErrorKind::TimedOut, format!("timed out after {} s and was killed", timeout.as_secs())),
    };
    Err(io::Error::new(kind, format!("{name}: {cause}")))
}

/// Kills a process group when dropped. It is `mount.nfs` that hangs, not `mount`.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // It may have exited.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

async fn finish(command: &mut Command, input: &[u8]) -> io::Result<Output> {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).spawn()?;
    let mut group = Group(child.id().map(|id| Pid::from_raw(id.cast_signed())));
    let (Some(mut stdin), Some(mut stdout), Some(mut stderr)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    let write = async move {
        // If it exits early, its standard error says why.
        let _ = stdin.write_all(input).await;
        Ok(())
    };
    let output = async {
        match read_start(&mut stdout, OUTPUT_LIMIT_BYTES + 1).await? {
            bytes if bytes.len() <= OUTPUT_LIMIT_BYTES => Ok(bytes),
            _ => Err(io::Error::other(format!("printed more than {OUTPUT_LIMIT_BYTES} bytes"))),
        }
    };
    let errors = async {
        let start = read_start(&mut stderr, ERRORS_LIMIT_BYTES).await?;
        tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await.map(|_| start)
    };
    // The child is reaped last, so that no other process can have its id when the group is killed.
    let ((), stdout, stderr) = tokio::try_join!(write, output, errors)?;
    let status = child.wait().await?;
    // Daemons that it has started stay, such as rpc.statd.
    group.0 = None;
    Ok(Output { status, stdout, stderr })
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
}
