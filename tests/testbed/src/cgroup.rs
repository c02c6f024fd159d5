//! A host's cgroup, which freezes or kills all its processes at once.
//! <https://docs.kernel.org/admin-guide/cgroup-v1/freezer-subsystem.html>

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Candidate hierarchies: the cgroup v1 freezer, then the cgroup v2 root.
const ROOTS: [&str; 2] = ["/sys/fs/cgroup/freezer", "/sys/fs/cgroup"];
/// How long killing all processes may take.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// The cgroup of one host.
#[derive(Clone, Debug)]
pub struct Cgroup {
    directory: PathBuf,
}

impl Cgroup {
    /// Opens the cgroup `name`, creating it if necessary.
    pub fn named(name: &str) -> anyhow::Result<Self> {
        let root = ROOTS.iter().find(|root| Path::new(root).exists()).context("no cgroup file system is mounted")?;
        let directory = Path::new(root).join(name);
        fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        Ok(Self { directory })
    }

    /// Whether a group of that name has processes or child groups, in any PID namespace. An unused one is removed.
    pub fn is_in_use(name: &str) -> bool {
        Self::named(name).is_ok_and(|group| {
            remove(&group.directory);
            group.directory.exists()
        })
    }

    /// The cgroup's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The `cgroup.procs` file. A process joins by writing its PID there.
    pub fn entry(&self) -> PathBuf {
        self.directory.join("cgroup.procs")
    }

    /// Freezes or thaws all processes.
    pub fn freeze(&self, frozen: bool) -> anyhow::Result<()> {
        let second = self.directory.join("cgroup.freeze");
        let (file, text) = match second.exists() {
            true => (second, if frozen { "1" } else { "0" }),
            false => (self.directory.join("freezer.state"), if frozen { "FROZEN" } else { "THAWED" }),
        };
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))
    }

    /// The PIDs in this cgroup and its descendants.
    pub fn processes(&self) -> Vec<i32> {
        let mut found = Vec::new();
        collect(&self.directory, &mut found);
        found
    }

    /// Kills all processes, like a power failure. They are frozen first, so that none can fork.
    pub fn kill(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + KILL_TIMEOUT;
        loop {
            self.freeze(true)?;
            let processes = self.processes();
            for id in &processes {
                // The process may already have exited.
                _ = kill(Pid::from_raw(*id), Signal::SIGKILL);
            }
            self.freeze(false)?;
            if processes.is_empty() {
                return Ok(());
            }
            anyhow::ensure!(Instant::now() < deadline, "processes that cannot be killed: {processes:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills all processes and removes the cgroup. Under cgroup v1, also removes those of the same name that Docker
    /// created in other hierarchies.
    pub fn remove(&self) -> anyhow::Result<()> {
        self.kill()?;
        let name = self.directory.file_name().unwrap_or_default();
        let top = Path::new("/sys/fs/cgroup");
        subdirectories(top).chain([top.to_owned()]).for_each(|root| remove(&root.join(name)));
        Ok(())
    }
}

fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

fn collect(directory: &Path, found: &mut Vec<i32>) {
    let text = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    found.extend(text.lines().filter_map(|id| id.parse::<i32>().ok()));
    subdirectories(directory).for_each(|inner| collect(&inner, found));
}

/// Removes a cgroup tree, children first. A container's cgroup may still be busy; the next testbed removes it.
fn remove(directory: &Path) {
    subdirectories(directory).for_each(|inner| remove(&inner));
    _ = fs::remove_dir(directory);
}
