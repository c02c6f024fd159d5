//! Replaces the Ingress controller without closing its ports.
//!
//! The running controller is not stopped, but recorded under another name. Its successor is then started like any
//! missing process, and takes over the ports once it can route requests. The predecessor exits when its connections have
//! ended. `nodeagent/ingress/src/handover/` has their protocol.

use crate::Home;
use crate::processes::process;
use anyhow::bail;
use nix::sys::socket::{getsockopt, sockopt};
use std::fs::File;
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// In a predecessor's name, it stands between the controller's name and the PID.
pub const PREDECESSOR: &str = "-previous-";
/// A controller that does not greet within this time hangs, and is stopped like any other process.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a successor may take to read the cluster's objects and take over.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

fn socket_name(name: &str) -> String {
    format!("{name}.handover")
}

/// The Unix socket of the controller that has the ports.
pub fn socket(home: &Home, name: &str) -> PathBuf {
    home.run_directory().join(socket_name(name))
}

/// The PID of the process that responds on that socket.
fn owner(home: &Home, name: &str) -> Option<i32> {
    // A socket's path may have only 107 bytes.
    let directory = File::open(home.run_directory()).ok()?;
    let mut stream =
        UnixStream::connect(format!("/proc/self/fd/{}/{}", directory.as_raw_fd(), socket_name(name))).ok()?;
    stream.set_read_timeout(Some(GREETING_TIMEOUT)).ok()?;
    stream.read_exact(&mut [0]).ok()?;
    Some(getsockopt(&stream, sockopt::PeerCredentials).ok()?.pid())
}

fn predecessor_prefix(name: &str) -> String {
    format!("{name}{PREDECESSOR}")
}

/// The recorded predecessors of `name`, which may have exited.
pub fn predecessors(home: &Home, name: &str) -> Vec<String> {
    let prefix = predecessor_prefix(name);
    process::known(home).into_iter().filter(|known| known.starts_with(&prefix)).collect()
}

/// Frees `name` for a successor, and leaves its process running. Returns false if it cannot hand anything over; the
/// caller must then stop it.
pub fn set_aside(home: &Home, name: &str) -> anyhow::Result<bool> {
    let mut exited = predecessors(home, name);
    exited.retain(|predecessor| process::running(home, predecessor).is_none());
    process::stop(home, &exited, Duration::ZERO)?;
    match owner(home, name) {
        Some(id) if process::running(home, name) == Some(id) => {
            // On a full disk, it cannot be recorded.
            Ok(process::rename(home, name, &format!("{}{id}", predecessor_prefix(name))).is_ok())
        }
        _ => Ok(false),
    }
}

/// Waits until no predecessor of `name` has the ports.
pub async fn wait(home: &Home, name: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + TAKEOVER_TIMEOUT;
    while owner(home, name).is_some_and(|id| process::running(home, name) != Some(id)) {
        if Instant::now() > deadline {
            bail!(
                "the new {name} has not taken over within {} s, and the previous one still serves; see {}",
                TAKEOVER_TIMEOUT.as_secs(),
                home.log(name).display()
            );
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
