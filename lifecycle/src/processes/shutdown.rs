//! How long a graceful shutdown waits for the node agents, and how it keeps systemd from ending them sooner.

use super::process;
use crate::Home;
use kubus_proto::internal::SHUTDOWN_GRACE_PERIOD;
use kubus_proto::internal::time_span::TimeSpan;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

/// What an agent needs beyond that period, to report its pods and exit.
const AGENT_MARGIN: Duration = Duration::from_secs(15);
/// What the supervisor needs after the agents, to stop the other processes.
const SUPERVISOR_MARGIN: Duration = Duration::from_secs(30);
/// Keeps a deadline from overflowing.
const LONGEST_GRACE_PERIOD: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Not taken from `NOTIFY_SOCKET`, which the unit unsets.
const SYSTEMD_SOCKET: &str = "/run/systemd/notify";
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The time that the slowest of `agents` may take. It follows their command lines, since the saved settings may be newer.
pub fn timeout(home: &Home, agents: &[String]) -> Duration {
    let pids = agents.iter().filter_map(|name| process::running(home, name));
    let command_lines = pids.map(|pid| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default());
    let periods = command_lines.map(|line| grace_period(&String::from_utf8_lossy(&line)));
    periods.max().unwrap_or_default() + AGENT_MARGIN
}

/// Asks systemd not to kill the stopping service before `agents` have had their time.
pub fn extend_stop_timeout(home: &Home, agents: &[String]) -> std::io::Result<()> {
    let message = format!("EXTEND_TIMEOUT_USEC={}", (timeout(home, agents) + SUPERVISOR_MARGIN).as_micros());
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

fn grace_period(command_line: &str) -> Duration {
    let words: Vec<&str> = command_line.split(['\0', '=']).collect();
    let flag = words.windows(2).rfind(|pair| pair[0] == "--shutdown-grace-period");
    let period = flag.map_or(SHUTDOWN_GRACE_PERIOD, |pair| pair[1]);
    // An agent does not start with a malformed one.
    period.parse().map_or(Duration::ZERO, |period: TimeSpan| period.length.min(LONGEST_GRACE_PERIOD))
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

    #[test]
    fn the_grace_period_is_the_last_on_the_command_line() {
        for (arguments, seconds) in [
            ("--shutdown-grace-period-critical-pods=5s", 30),
            ("--shutdown-grace-period=2m --node=a", 120),
            ("--shutdown-grace-period=2m --shutdown-grace-period 1m30s", 90),
        ] {
            assert_eq!(grace_period(&arguments.replace(' ', "\0")).as_secs(), seconds, "{arguments}");
        }
    }
}
