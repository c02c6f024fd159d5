//! Finds the programs that a reboot must not interrupt.
//!
//! Before version 257, `systemctl reboot` as root ignores systemd's inhibitors. With `--check-inhibitors=yes` it would also
//! refuse while another user is logged in, as the administrator often is. And dpkg by itself takes no inhibitor.

use anyhow::Context;
use kubus_os::subprocess;
use rustix::process::{FlockType, fcntl_getlk};
use serde::Deserialize;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::Command;

/// APT holds the first between its runs of dpkg too.
const DPKG_LOCKS: [&str; 2] = ["/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock"];
const LIST_INHIBITORS: [&str; 6] = [
    "--json=short",
    "call",
    "org.freedesktop.login1",
    "/org/freedesktop/login1",
    "org.freedesktop.login1.Manager",
    "ListInhibitors",
];

/// What it inhibits, who has taken it, why, its mode, and the user and process IDs.
type Inhibitor = (String, String, String, String, u32, u32);

#[derive(Deserialize)]
struct Response {
    data: [Vec<Inhibitor>; 1],
}

/// The name of one such program.
pub fn find() -> anyhow::Result<Option<String>> {
    for lock in DPKG_LOCKS {
        if is_locked(Path::new(lock)).with_context(|| format!("cannot check {lock}"))? {
            return Ok(Some("dpkg".to_owned()));
        }
    }
    let mut command = Command::new("busctl");
    command.args(LIST_INHIBITORS);
    // The supervisor would otherwise reap the child.
    let _waiting = crate::pipe::waiting();
    match subprocess::output(command, subprocess::QUERY_TIMEOUT) {
        Ok(output) if output.status.success() => blocker(&output.stdout).context("cannot read systemd's inhibitors"),
        // Without logind there are none.
        _ => Ok(None),
    }
}

fn is_locked(path: &Path) -> io::Result<bool> {
    match File::open(path) {
        Ok(file) => Ok(fcntl_getlk(&file, &FlockType::WriteLock.into())?.is_some()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn blocker(response: &[u8]) -> serde_json::Result<Option<String>> {
    let Response { data: [inhibitors] } = serde_json::from_slice(response)?;
    let blocks = |(what, _, _, mode, ..): &Inhibitor| mode == "block" && what.split(':').any(|one| one == "shutdown");
    Ok(inhibitors.into_iter().find(blocks).map(|(_, who, ..)| who))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_an_inhibitor_that_blocks_the_shutdown_is_awaited() {
        for (what, mode, expected) in
            [("sleep:shutdown", "block", Some("APT")), ("shutdown", "delay", None), ("sleep", "block", None)]
        {
            let response = json!({"type": "a(ssssuu)", "data": [[[what, "APT", "installing", mode, 0, 7]]]});
            let found = blocker(response.to_string().as_bytes()).expect("valid");
            assert_eq!(found.as_deref(), expected, "{what} {mode}");
        }
    }
}
