//! Container processes by their host PIDs, for an agent that runs on the Docker host.

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid};

/// Whether a process belongs to a container. PIDs are reused, so check this before acting on one.
pub(super) fn is_in_container(process: i64, container: &str) -> bool {
    let groups = std::fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap_or_default();
    process > 0 && !container.is_empty() && groups.contains(container)
}

/// Kills a process in a container, with its process group if it leads one.
pub(super) fn kill_in_container(process: i64, container: &str) {
    let Some(pid) = i32::try_from(process).ok().map(Pid::from_raw) else { return };
    if !is_in_container(process, container) {
        return;
    }
    let leads = getpgid(Some(pid)).is_ok_and(|group| group == pid);
    // It may have exited already.
    let _ = if leads { killpg(pid, Signal::SIGKILL) } else { kill(pid, Signal::SIGKILL) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_of_no_container_is_left_alone() {
        let own = i64::from(std::process::id());
        for (process, container) in [(own, "4f0c5ab6"), (own, ""), (0, "a"), (-1, "a"), (i64::MAX, "a")] {
            assert!(!is_in_container(process, container), "{process} {container}");
            kill_in_container(process, container);
        }
    }
}
