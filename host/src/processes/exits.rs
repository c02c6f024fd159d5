//! Waits for processes that need not be children of this one.

use rustix::process::{Pid, PidfdFlags, pidfd_open};
use std::task::Poll;
use tokio::net::unix::pipe::Receiver;

/// Returns when one of the processes has exited, or at once if the kernel cannot report that.
pub async fn any(ids: &[i32]) {
    let open = |id: &i32| {
        let descriptor = pidfd_open(Pid::from_raw(*id)?, PidfdFlags::empty()).ok()?;
        // It becomes readable like a pipe, and is never read.
        Receiver::from_owned_fd_unchecked(descriptor).ok()
    };
    let Some(all) = ids.iter().map(open).collect::<Option<Vec<_>>>() else { return };
    std::future::poll_fn(|context| {
        if all.iter().any(|one| one.poll_read_ready(context).is_ready()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn wait_ends_with_the_first_exit() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().expect("a process");
        let ids = [std::process::id(), child.id()].map(u32::cast_signed);
        let mut exit = std::pin::pin!(any(&ids));
        let is_pending = timeout(Duration::from_millis(10), &mut exit).await.is_err();
        child.kill().and_then(|()| child.wait()).expect("killed");
        assert!(is_pending && timeout(Duration::from_secs(30), exit).await.is_ok());
    }
}
