//! Waits for the node agents to terminate their pods, and keeps systemd from ending them sooner.

use super::process;
use crate::Home;
use crate::progress::summary;
use nix::sys::signal::Signal;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

/// The file in an agent's data directory with the pods that it waits for, one on each line. It rewrites that every second.
const STOPPING_FILE: &str = "stopping-pods";
/// How long an agent may be silent. The agent itself limits how long its pods may take.
const STALL_TIMEOUT: Duration = Duration::from_secs(45);
/// What the supervisor needs after the agents, to stop the other processes.
const SUPERVISOR_MARGIN: Duration = Duration::from_secs(30);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(25);
/// Not taken from `NOTIFY_SOCKET`, which the unit unsets.
const SYSTEMD_SOCKET: &str = "/run/systemd/notify";
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Signals a host shutdown to node agents, and waits while they terminate their pods. From time to time, `report` gets
/// the pods that still run.
pub fn power_off(home: &Home, agents: &[String], report: impl Fn(&str)) -> anyhow::Result<()> {
    for name in agents {
        process::signal(home, name, Signal::SIGPWR)?;
    }
    let files = || agents.iter().map(|name| home.data(name).join(STOPPING_FILE));
    let versions = || -> Vec<SystemTime> { files().filter_map(|file| file.metadata().ok()?.modified().ok()).collect() };
    let started = Instant::now();
    let mut seen = versions();
    let mut progressed_at = started;
    let mut reported_at = started;
    while progressed_at.elapsed() < STALL_TIMEOUT && agents.iter().any(|name| process::running(home, name).is_some()) {
        std::thread::sleep(POLL);
        let current = versions();
        if current != seen {
            seen = current;
            progressed_at = Instant::now();
        }
        if reported_at.elapsed() >= REPORT_INTERVAL {
            reported_at = Instant::now();
            let text: String = files().filter_map(|file| std::fs::read_to_string(file).ok()).collect();
            let pods: Vec<String> = text.lines().map(str::to_owned).collect();
            let awaited = if pods.is_empty() { "the node agents".to_owned() } else { summary(&pods) };
            report(&format!("after {} s, waiting for {awaited}", started.elapsed().as_secs()));
        }
    }
    Ok(())
}

/// Asks systemd not to kill the stopping service yet. It must be repeated while the pods terminate.
pub fn extend_stop_timeout() -> std::io::Result<()> {
    let message = format!("EXTEND_TIMEOUT_USEC={}", (STALL_TIMEOUT + SUPERVISOR_MARGIN).as_micros());
    UnixDatagram::unbound()?.send_to(message.as_bytes(), SYSTEMD_SOCKET).map(drop)
}

/// Moves a process into `kubus.service` if the caller is in it. systemd ends a login session's processes as soon as a
/// shutdown begins, and an agent among them would not stop its pods.
pub fn move_into_service(pid: impl std::fmt::Display) {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    for file in cgroups.lines().filter_map(service_process_list) {
        // The process may have exited.
        _ = std::fs::write(file, pid.to_string());
    }
}

/// The `cgroup.procs` for a line of `/proc/PID/cgroup`, if that names the service.
fn service_process_list(line: &str) -> Option<String> {
    let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
    let hierarchy = match controllers.trim_start_matches("name=") {
        "" if Path::new(CGROUP_ROOT).join("unified").exists() => "unified",
        named => named,
    };
    path.ends_with("/kubus.service").then(|| format!("{CGROUP_ROOT}/{hierarchy}{path}/cgroup.procs"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_service_takes_processes_into_its_cgroup() {
        let list = service_process_list("1:name=systemd:/system.slice/kubus.service");
        assert_eq!(list.as_deref(), Some("/sys/fs/cgroup/systemd/system.slice/kubus.service/cgroup.procs"));
        assert_eq!(service_process_list("0::/user.slice/user-0.slice/session-1.scope"), None);
    }
}
