//! Pauses pods with the cgroup freezer. A watchdog process holds the pause, and ends it when this process dies or hangs.

use crate::command::tool;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

/// The longest pause.
pub const PAUSE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(2);
const CGROUPS: &str = "/sys/fs/cgroup";
/// A pod's cgroup is three levels below the setting `cgroup-root`.
const DEPTH_LIMIT: usize = 8;
/// Freezes after the first line of its input, and thaws at the input's end or after the timeout.
const WATCHDOG: &str = r#"seconds=$1 frozen=$2 thawed=$3; shift 3
trap : HUP INT TERM
read -r _ || exit
for file; do echo "$frozen" >"$file"; done
timeout "$seconds" cat
for file; do echo "$thawed" >"$file"; done"#;

/// The freezer's interface in one version of cgroups.
struct Interface {
    control_file: &'static str,
    frozen: &'static str,
    thawed: &'static str,
    state_file: &'static str,
    /// The line of the state file once every process has stopped.
    frozen_state: &'static str,
}

const V1: Interface = Interface {
    control_file: "freezer.state",
    frozen: "FROZEN",
    thawed: "THAWED",
    state_file: "freezer.state",
    frozen_state: "FROZEN",
};
const V2: Interface = Interface {
    control_file: "cgroup.freeze",
    frozen: "1",
    thawed: "0",
    state_file: "cgroup.events",
    frozen_state: "frozen 1",
};

/// A pod's cgroup. Freezing it also stops the containers that start meanwhile.
pub struct Freezer {
    directory: PathBuf,
    interface: &'static Interface,
}

impl Freezer {
    /// Those of these pods that exist, and that this process may use.
    pub fn of_pods(uids: &BTreeSet<String>) -> Vec<Self> {
        let root = Path::new(CGROUPS);
        let top = match root.join("cgroup.controllers").exists() {
            true => Self { directory: root.to_owned(), interface: &V2 },
            false => Self { directory: root.join("freezer"), interface: &V1 },
        };
        let mut found = Vec::new();
        if !uids.is_empty() {
            top.search(uids, DEPTH_LIMIT, &mut found);
        }
        found.retain(|freezer| File::options().write(true).open(freezer.control()).is_ok());
        found
    }

    fn search(self, uids: &BTreeSet<String>, depth: usize, found: &mut Vec<Self>) {
        if uids.iter().any(|uid| self.is_of_pod(uid)) {
            return found.push(self);
        }
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            if depth > 0 && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                Self { directory: entry.path(), interface: self.interface }.search(uids, depth - 1, found);
            }
        }
    }

    pub fn is_of_pod(&self, uid: &str) -> bool {
        let name = self.directory.file_name().unwrap_or_default().to_string_lossy();
        name == format!("pod{uid}") || name.ends_with(&format!("-pod{}.slice", uid.replace('-', "_")))
    }

    fn control(&self) -> PathBuf {
        self.directory.join(self.interface.control_file)
    }

    /// A cgroup that has been removed has no process left.
    fn is_frozen(&self) -> bool {
        let state = fs::read_to_string(self.directory.join(self.interface.state_file)).unwrap_or_default();
        state.lines().any(|line| line == self.interface.frozen_state) || !self.directory.exists()
    }

    pub fn thaw(&self) {
        // The pod may be gone.
        _ = fs::write(self.control(), self.interface.thawed);
    }
}

/// It ends when it is dropped.
pub struct Pause {
    freezers: Vec<Freezer>,
    watchdog: Child,
}

impl Pause {
    /// Returns once every process has stopped.
    pub fn begin(freezers: Vec<Freezer>, timeout: Duration) -> io::Result<Self> {
        let interface = freezers.first().map_or(&V2, |freezer| freezer.interface);
        let mut shell = tool("sh")?;
        shell.args(["-c", WATCHDOG, "kubus-pause", &timeout.as_secs().to_string(), interface.frozen, interface.thawed]);
        shell.args(freezers.iter().map(Freezer::control));
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut pause = Self { watchdog: shell.spawn()?, freezers };
        // systemd kills all processes of a service when its main process ends.
        let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        for list in cgroups.lines().flat_map(process_lists_outside_service) {
            _ = File::options().write(true).open(list).and_then(|mut list| write!(list, "{}", pause.watchdog.id()));
        }
        pause.watchdog.stdin.iter_mut().try_for_each(|input| input.write_all(b"\n"))?;
        while !pause.holds() {
            if pause.watchdog.try_wait()?.is_some() {
                let advice = "look for a process of theirs that hangs in the kernel, as on a frozen file system";
                return Err(io::Error::other(format!("its pods did not pause within {timeout:?}; {advice}")));
            }
            std::thread::sleep(POLL);
        }
        Ok(pause)
    }

    /// Whether the pods have been paused since it began.
    pub fn holds(&self) -> bool {
        self.freezers.iter().all(Freezer::is_frozen)
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        // The watchdog may have been killed.
        self.freezers.iter().for_each(Freezer::thaw);
        // This closes its input.
        _ = self.watchdog.wait();
    }
}

/// Where the root's `cgroup.procs` may be for a line of `/proc/PID/cgroup`, if systemd tracks Kubus' service there.
fn process_lists_outside_service(line: &str) -> Vec<PathBuf> {
    let mounts: &[&str] = match line.split(':').nth(1).filter(|_| line.ends_with("/kubus.service")) {
        Some("") => &["", "unified"],
        Some("name=systemd") => &["systemd"],
        _ => &[],
    };
    mounts.iter().map(|mount| Path::new(CGROUPS).join(mount).join("cgroup.procs")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchdog_ends_a_pause_whose_owner_dies_or_hangs() {
        let directory = tempfile::tempdir().expect("a directory");
        for (has_died, timeout_s) in [(true, 3_600), (false, 3)] {
            let freezer = Freezer { directory: directory.path().to_owned(), interface: &V1 };
            let mut pause = Pause::begin(vec![freezer], Duration::from_secs(timeout_s)).expect("pauses");
            let _input = pause.watchdog.stdin.take().filter(|_| !has_died);
            pause.watchdog.wait().expect("exits");
            assert!(!pause.holds());
        }
    }

    #[test]
    fn pod_cgroups_are_found_with_both_drivers() {
        let root = tempfile::tempdir().expect("a directory");
        for path in ["kubepods/n/poda-1/c", "kubepods/n/poda-12", "kubepods.slice/kubepods-n-podb_2.slice"] {
            fs::create_dir_all(root.path().join(path)).expect("created");
        }
        let mut found = Vec::new();
        let uids = ["a-1", "b-2"].map(str::to_owned).into();
        Freezer { directory: root.path().to_owned(), interface: &V2 }.search(&uids, DEPTH_LIMIT, &mut found);
        assert_eq!(found.len(), 2);
        assert_eq!(process_lists_outside_service("0::/system.slice/kubus.service").len(), 2);
        assert!(process_lists_outside_service("0::/user.slice").is_empty());
    }
}
