//! Reads a container's usage from its cgroup, v1 or v2: <https://docs.kernel.org/admin-guide/cgroup-v2.html>.

use super::DockerRuntime;
use std::path::{Path, PathBuf};

/// The cgroup mount point.
pub(super) const ROOT: &str = "/sys/fs/cgroup";

/// Cumulative CPU time and current memory usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reading {
    /// Nanoseconds.
    pub cpu_ns: u64,
    /// The working set: bytes without inactive file pages.
    pub memory_bytes: u64,
}

/// The files of one cgroup.
pub(super) struct Files {
    root: PathBuf,
    /// The cgroup's path in each hierarchy.
    pub path: String,
    /// It is in a cgroup v2 hierarchy.
    pub is_unified: bool,
}

impl Files {
    /// The cgroup with this path, if this process sees it.
    pub fn open(root: &Path, path: String) -> Option<Self> {
        let is_unified = root.join(&path).is_dir();
        (is_unified || root.join("memory").join(&path).is_dir()).then(|| Self {
            root: root.to_owned(),
            path,
            is_unified,
        })
    }

    /// The cgroup of a container: below its pod's, or at Docker's default places.
    pub fn of_container(root: &Path, pod: Option<&str>, id: &str) -> Option<Self> {
        let in_pod = pod.into_iter().flat_map(|pod| [format!("{pod}/{id}"), format!("{pod}/docker-{id}.scope")]);
        in_pod
            .chain([format!("docker/{id}"), format!("system.slice/docker-{id}.scope")])
            .find_map(|path| Self::open(root, path))
    }

    fn file(&self, name: &str) -> PathBuf {
        let controller = match name.split('.').next() {
            _ if self.is_unified => "",
            Some("cgroup") | None => "memory",
            Some(controller) => controller,
        };
        self.root.join(controller).join(&self.path).join(name)
    }

    pub fn text(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.file(name)).ok()
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.trim().parse().ok()
    }

    /// All memory in use, in bytes.
    pub fn memory_usage(&self) -> Option<u64> {
        self.number(if self.is_unified { "memory.current" } else { "memory.usage_in_bytes" })
    }

    pub fn reading(&self) -> Option<Reading> {
        let (cpu_ns, idle) = match self.is_unified {
            true => (field(&self.text("cpu.stat")?, "usage_usec")?.saturating_mul(1_000), "inactive_file"),
            false => (self.number("cpuacct.usage")?, "total_inactive_file"),
        };
        Some(Reading {
            cpu_ns,
            memory_bytes: self.memory_usage()?.saturating_sub(field(&self.text("memory.stat")?, idle)?),
        })
    }

    /// Gives a container on cgroup v2 the settings of Kubernetes that Docker has no option for: the OOM killer ends all
    /// its processes at once, and it never swaps. systemd resets both when it reloads, and the first in a resize.
    pub fn apply_memory_policy(&self) {
        if self.is_unified {
            // The container may have exited, or the agent may not be root.
            let _ = std::fs::write(self.file("memory.oom.group"), "1");
            let _ = std::fs::write(self.file("memory.swap.max"), "0");
        }
    }
}

/// The cgroup of a container of this node.
pub(super) fn find(runtime: &DockerRuntime, uid: &str, id: &str) -> Option<Files> {
    Files::of_container(Path::new(ROOT), runtime.pod_cgroup(uid).map(|pod| pod.path()).as_deref(), id)
}

/// The value of `name` in a file of `key value` lines.
pub(super) fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(key, _)| *key == name).and_then(|(_, value)| value.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(root: &Path, id: &str) -> Option<Reading> {
        Files::of_container(root, None, id)?.reading()
    }

    #[test]
    fn both_versions_are_read() {
        let folder = tempfile::tempdir().expect("folder");
        let write = |path: &str, text: &str| {
            let path = folder.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
            std::fs::write(path, text).expect("written");
        };
        write("system.slice/docker-new.scope/cpu.stat", "usage_usec 7\nuser_usec 5\n");
        write("system.slice/docker-new.scope/memory.current", "900\n");
        write("system.slice/docker-new.scope/memory.stat", "anon 1\ninactive_file 300\n");
        write("cpuacct/docker/old/cpuacct.usage", "7000\n");
        write("memory/docker/old/memory.usage_in_bytes", "900\n");
        write("memory/docker/old/memory.stat", "inactive_file 1\ntotal_inactive_file 300\n");
        let expected = Some(Reading { cpu_ns: 7_000, memory_bytes: 600 });
        assert_eq!(read(folder.path(), "new"), expected);
        assert_eq!(read(folder.path(), "old"), expected);
        assert_eq!(read(folder.path(), "gone"), None);
    }
}
