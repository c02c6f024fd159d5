//! A host's control group: everything that runs on it can be frozen, and killed, at once.
//! <https://docs.kernel.org/admin-guide/cgroup-v1/freezer-subsystem.html>

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Hierarchies that a host's group is in; the last is version 2's only one.
const ROOTS: [&str; 2] = ["/sys/fs/cgroup/freezer", "/sys/fs/cgroup"];
/// How long processes may take to freeze and to end.
const PATIENCE: Duration = Duration::from_secs(10);

/// The group of one host.
#[derive(Clone, Debug)]
pub struct Group {
    folder: PathBuf,
}

impl Group {
    /// The group of that name; made where there is none.
    pub fn named(name: &str) -> anyhow::Result<Self> {
        let root = ROOTS.iter().find(|root| Path::new(root).exists()).context("this system has no control groups")?;
        let folder = Path::new(root).join(name);
        fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
        Ok(Self { folder })
    }

    /// Whether a group of that name has processes or child groups, in any PID namespace. An unused one is removed.
    pub fn is_in_use(name: &str) -> bool {
        Self::named(name).is_ok_and(|group| {
            remove(&group.folder);
            group.folder.exists()
        })
    }

    /// Where it is.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The file that a process writes its id into to become a part of the group.
    pub fn entry(&self) -> PathBuf {
        self.folder.join("cgroup.procs")
    }

    /// Everything in the group stands still, or goes on.
    pub fn freeze(&self, frozen: bool) -> anyhow::Result<()> {
        let second = self.folder.join("cgroup.freeze");
        let (file, text) = match second.exists() {
            true => (second, if frozen { "1" } else { "0" }),
            false => (self.folder.join("freezer.state"), if frozen { "FROZEN" } else { "THAWED" }),
        };
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Ids of all processes in the group and the groups within.
    pub fn processes(&self) -> Vec<i32> {
        let mut found = Vec::new();
        collect(&self.folder, &mut found);
        found
    }

    /// Kills everything, as a power cut does: nothing can start anything any more.
    pub fn kill(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.freeze(true)?;
            let processes = self.processes();
            for id in &processes {
                // It may have ended by itself.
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

    /// Kills everything and removes the group; in version 1 also those of its name that the host's engine made in the other
    /// hierarchies.
    pub fn remove(&self) -> anyhow::Result<()> {
        self.kill()?;
        let name = self.folder.file_name().unwrap_or_default();
        let top = Path::new("/sys/fs/cgroup");
        folders(top).chain([top.to_owned()]).for_each(|root| remove(&root.join(name)));
        Ok(())
    }
}

fn folders(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

fn collect(folder: &Path, found: &mut Vec<i32>) {
    let text = fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
    found.extend(text.lines().filter_map(|id| id.parse::<i32>().ok()));
    folders(folder).for_each(|inner| collect(&inner, found));
}

/// Groups within go first. Those of containers may still be in use for a moment; the next testbed removes them.
fn remove(folder: &Path) {
    folders(folder).for_each(|inner| remove(&inner));
    _ = fs::remove_dir(folder);
}
