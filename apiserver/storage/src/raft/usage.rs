//! Memory and CPU usage of this process, and the memory that it may use, from `/proc` and its cgroup.

use std::path::Path;

/// Microseconds per clock tick in `/proc/self/stat`. `USER_HZ` is 100.
const TICK_US: u64 = 10_000;
/// Bytes per `kB`, the unit of `/proc/self/status`.
const KIB: u64 = 1_024;

/// Memory and CPU time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Resident memory in bytes.
    pub memory_bytes: u64,
    /// CPU time since the start in microseconds.
    pub cpu_us: u64,
}

/// Returns the current usage, or zeros if `/proc` is unavailable.
pub fn of_this_process() -> Usage {
    Usage {
        memory_bytes: field(&read("/proc/self/status"), "VmRSS:").unwrap_or_default(),
        cpu_us: cpu_us(&read("/proc/self/stat")),
    }
}

/// The memory of the machine, or the limit of this process' cgroup if that is lower, in bytes.
pub fn memory_limit() -> Option<u64> {
    let limit = cgroup_limit(&read("/proc/self/cgroup"), Path::new("/sys/fs/cgroup"));
    field(&read("/proc/meminfo"), "MemTotal:").into_iter().chain(limit).min()
}

/// The lowest memory limit of the `cgroups` of a process, in version 1 or 2, and of their parents.
fn cgroup_limit(cgroups: &str, root: &Path) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        Path::new(path).ancestors().filter_map(|path| read(root.join(path).join(file)).trim().parse::<u64>().ok()).min()
    };
    cgroups.lines().filter_map(limit).min()
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The size on the line that starts with `name`, in bytes.
fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? * KIB)
}

fn cpu_us(stat: &str) -> u64 {
    // The command name in parentheses may contain anything. User and system time are fields 14 and 15.
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks = after_name.split_whitespace().skip(11).take(2).filter_map(|number| number.parse::<u64>().ok());
    ticks.sum::<u64>() * TICK_US
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_linux_writes() {
        assert_eq!(field("Name:\tx\nVmRSS:\t   2048 kB\nThreads: 3\n", "VmRSS:"), Some(2 << 20));
        let stat = "42 (a) b) S 1 2 3 0 -1 4 100 0 0 0 250 50 0 0 20 0 7 0 1000 1 1";
        assert_eq!(cpu_us(stat), 3_000_000);
        assert_eq!((field("", "VmRSS:"), cpu_us("")), (None, 0));
        assert!(of_this_process().memory_bytes > 0);
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_parents_counts() {
        let root = tempfile::tempdir().expect("a directory");
        for (file, limit) in [
            ("a/b/memory.max", "max\n"),
            ("a/memory.max", "3000\n"),
            ("memory.max", "4000\n"),
            ("memory/memory.limit_in_bytes", "2000\n"),
        ] {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
            std::fs::write(file, limit).expect("writes");
        }
        // A container sees its own cgroup at the root, whatever its path is.
        let limits =
            ["0::/a/b\n", "5:cpu:/a\n4:memory:/docker/c\n", "5:cpu:/a\n"].map(|own| cgroup_limit(own, root.path()));
        assert_eq!(limits, [Some(3_000), Some(2_000), None]);
    }
}
