//! Reboots the machine for `kubus host reboot`, and detects that an update waits for a reboot.

use super::{inhibitors, kernels, supervise};
use crate::Home;
use anyhow::{Context, ensure};
use kubus_os::subprocess;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Debian's and Ubuntu's packages create it.
const SENTINEL: &str = "/run/reboot-required";
/// It exists if systemd has booted the machine.
const SYSTEMD_DIRECTORY: &str = "/run/systemd/system";
const NO_SERVICE: &str = "Kubus is not a systemd service there, so it would not start again";

/// Empty if it cannot be read.
pub fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// The paths whose changes can change [`is_required`]. A kernel's last file arrives in `/boot`, after its modules.
pub fn evidence() -> [PathBuf; 3] {
    [SENTINEL.into(), kernels::MODULES.into(), "/boot".into()]
}

/// Whether an installed update takes effect only after a reboot.
pub fn is_required() -> bool {
    Path::new(SENTINEL).exists() || kernels::is_running_one_outdated()
}

/// Fails unless this home's supervisor is the machine's enabled service. Any other cluster is only a guest on the machine.
pub fn check(home: &Home) -> anyhow::Result<()> {
    ensure!(Path::new(SYSTEMD_DIRECTORY).is_dir() && supervise::is_running(home), NO_SERVICE);
    let properties = systemctl(&["show", "--property=MainPID,UnitFileState", "kubus.service"])?;
    check_service(&properties, supervise::pid(home)?)
}

fn check_service(properties: &str, supervisor: i32) -> anyhow::Result<()> {
    let has = |property: &str| properties.lines().any(|line| line == property);
    ensure!(has(&format!("MainPID={supervisor}")), NO_SERVICE);
    ensure!(has("UnitFileState=enabled"), "Kubus would not start again; run there: systemctl enable kubus");
    Ok(())
}

/// Does nothing if the machine has rebooted since it had this boot ID, so the request can be repeated. Returns the
/// program that the reboot must wait for, if there is one.
pub fn start(home: &Home, last_boot_id: &str) -> anyhow::Result<Option<String>> {
    if last_boot_id.is_empty() || last_boot_id != boot_id() {
        return Ok(None);
    }
    check(home)?;
    if let Some(program) = inhibitors::find()? {
        return Ok(Some(program));
    }
    eprintln!("Rebooting the machine for `kubus host reboot`");
    match systemctl(&["reboot"]) {
        Ok(_) => Ok(None),
        // From version 257 on, systemd refuses if an inhibitor has appeared meanwhile.
        Err(error) => inhibitors::find()?.map(Some).ok_or(error),
    }
}

fn systemctl(arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("systemctl");
    command.args(arguments);
    let failure = || format!("`systemctl {}` has failed", arguments.join(" "));
    // The supervisor would otherwise reap the child.
    let _waiting = crate::pipe::waiting();
    let output = subprocess::output(command, subprocess::QUERY_TIMEOUT).with_context(failure)?;
    ensure!(output.status.success(), "{}: {}", failure(), String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_enabled_service_may_reboot() {
        for (properties, is_allowed) in [
            ("MainPID=7\nUnitFileState=enabled\n", true),
            ("MainPID=70\nUnitFileState=enabled\n", false),
            ("MainPID=7\nUnitFileState=disabled\n", false),
            ("MainPID=0\nUnitFileState=\n", false),
        ] {
            assert_eq!(check_service(properties, 7).is_ok(), is_allowed, "{properties}");
        }
    }
}
