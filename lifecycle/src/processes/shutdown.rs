//! How long a graceful shutdown waits for the node agents, and how it keeps systemd waiting too.

use super::process;
use crate::Home;
use jiff::SignedDuration;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// The agent's default for `--shutdown-grace-period`.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// What an agent needs beyond that period, to report its pods and exit.
const AGENT_MARGIN: Duration = Duration::from_secs(15);
/// What the supervisor needs after the agents, to stop the other processes.
const SUPERVISOR_MARGIN: Duration = Duration::from_secs(30);
/// Keeps a deadline from overflowing.
const LONGEST_GRACE_PERIOD: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Not taken from `NOTIFY_SOCKET`, which the unit unsets.
const SYSTEMD_SOCKET: &str = "/run/systemd/notify";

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

fn grace_period(command_line: &str) -> Duration {
    let words: Vec<&str> = command_line.split(['\0', '=']).collect();
    let flag = words.windows(2).rfind(|pair| pair[0] == "--shutdown-grace-period");
    let period = flag.and_then(|pair| pair[1].parse::<SignedDuration>().ok());
    period.map_or(DEFAULT_GRACE_PERIOD, SignedDuration::unsigned_abs).min(LONGEST_GRACE_PERIOD)
}

#[cfg(test)]
mod tests {
    use super::*;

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
