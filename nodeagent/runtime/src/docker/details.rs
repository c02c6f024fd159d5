//! The kernel's counters of a cgroup or of the machine that only the kubelet API reports.

use super::cgroup_files::{Files, ROOT, field};
use super::statistics::interfaces;
use super::usage::{TICK_NS, meminfo_bytes};
use crate::{HostCounters, Statistics};
use std::path::Path;

const PRESSURES: [&str; 3] = ["cpu", "memory", "io"];

/// Those that the kernel does not keep are `None`.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// CPU time in user mode.
    pub user_ns: Option<u64>,
    /// CPU time in the kernel.
    pub system_ns: Option<u64>,
    /// All page faults.
    pub page_faults: Option<u64>,
    /// Those that read from a disk.
    pub major_page_faults: Option<u64>,
    /// Memory-mapped files.
    pub mapped_bytes: Option<u64>,
    /// The most memory ever used.
    pub peak_bytes: Option<u64>,
    /// How often memory reached its limit.
    pub limit_hits: Option<u64>,
    /// Swap in use.
    pub swap_bytes: Option<u64>,
    /// The machine's unused swap.
    pub swap_free_bytes: Option<u64>,
    /// The number of threads.
    pub threads: Option<u64>,
    /// Pressure stall information: <https://docs.kernel.org/accounting/psi.html>.
    pub stalls: Vec<Stall>,
}

/// How long tasks waited for a resource.
#[derive(Clone, Debug, PartialEq)]
pub struct Stall {
    /// `cpu`, `memory` or `io`.
    pub resource: &'static str,
    /// `some` tasks waited, or the `full` set.
    pub extent: &'static str,
    /// Percentages of the last 10, 60 and 300 seconds.
    pub averages: [f64; 3],
    /// The whole time.
    pub total_us: u64,
}

impl Details {
    /// Reads the cgroup with the path of a [`Statistics`] row.
    pub fn of_cgroup(path: &str) -> Self {
        let files = Files::open(Path::new(ROOT), path.trim_start_matches('/').to_owned());
        files.map(|files| Self::read(&files)).unwrap_or_default()
    }

    fn read(files: &Files) -> Self {
        let text = |name: &str| files.text(name).unwrap_or_default();
        let memory = text("memory.stat");
        let common = Self { threads: files.number("pids.current"), ..Self::default() };
        if files.is_unified {
            let cpu = text("cpu.stat");
            Self {
                user_ns: field(&cpu, "user_usec").map(|us| us.saturating_mul(1_000)),
                system_ns: field(&cpu, "system_usec").map(|us| us.saturating_mul(1_000)),
                page_faults: field(&memory, "pgfault"),
                major_page_faults: field(&memory, "pgmajfault"),
                mapped_bytes: field(&memory, "file_mapped"),
                peak_bytes: files.number("memory.peak"),
                limit_hits: field(&text("memory.events"), "max"),
                swap_bytes: files.number("memory.swap.current"),
                stalls: stalls(|resource| text(&format!("{resource}.pressure"))),
                ..common
            }
        } else {
            let cpu = text("cpuacct.stat");
            Self {
                user_ns: field(&cpu, "user").map(|ticks| ticks.saturating_mul(TICK_NS)),
                system_ns: field(&cpu, "system").map(|ticks| ticks.saturating_mul(TICK_NS)),
                page_faults: field(&memory, "total_pgfault"),
                major_page_faults: field(&memory, "total_pgmajfault"),
                mapped_bytes: field(&memory, "total_mapped_file"),
                peak_bytes: files.number("memory.max_usage_in_bytes"),
                limit_hits: files.number("memory.failcnt"),
                swap_bytes: field(&memory, "total_swap"),
                ..common
            }
        }
    }
}

/// The machine as the root cgroup. It is read from `/proc`, because that cgroup lacks most files in cgroup v2.
pub fn machine(host: &HostCounters) -> (Statistics, Details) {
    let text = |name: &str| std::fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
    let meminfo = text("meminfo");
    let stat = text("stat");
    let events = text("vmstat");
    let bytes = |name| meminfo_bytes(&meminfo, name);
    let cpu_ns = |column| Some(stat.split_whitespace().nth(column)?.parse::<u64>().ok()?.saturating_mul(TICK_NS));
    let working_set_bytes = host.memory_bytes.saturating_sub(host.memory_available_bytes);
    let row = Statistics {
        cgroup: "/".to_owned(),
        created_s: field(&stat, "btime"),
        cpu_ns: host.cpu_ns,
        working_set_bytes,
        usage_bytes: bytes("Inactive(file)").map(|inactive| (working_set_bytes + inactive).min(host.memory_bytes)),
        rss_bytes: bytes("AnonPages"),
        cache_bytes: bytes("Cached"),
        limit_bytes: Some(host.memory_bytes),
        oom_kills: field(&events, "oom_kill"),
        interfaces: interfaces(&text("net/dev")),
        ..Statistics::default()
    };
    let details = Details {
        user_ns: cpu_ns(1).zip(cpu_ns(2)).map(|(user, nice)| user.saturating_add(nice)),
        system_ns: cpu_ns(3),
        page_faults: field(&events, "pgfault"),
        major_page_faults: field(&events, "pgmajfault"),
        mapped_bytes: bytes("Mapped"),
        swap_bytes: bytes("SwapTotal").zip(bytes("SwapFree")).map(|(total, free)| total.saturating_sub(free)),
        swap_free_bytes: bytes("SwapFree"),
        threads: Some(host.pids.saturating_sub(host.pids_available)),
        stalls: stalls(|resource| text(&format!("pressure/{resource}"))),
        ..Details::default()
    };
    (row, details)
}

/// Parses each resource's lines, such as `some avg10=0.00 avg60=0.00 avg300=0.00 total=0`.
fn stalls(read: impl Fn(&str) -> String) -> Vec<Stall> {
    let mut stalls = Vec::new();
    for resource in PRESSURES {
        let text = read(resource);
        stalls.extend(["some", "full"].into_iter().filter_map(|extent| {
            let line = text.lines().find_map(|line| line.strip_prefix(extent))?;
            let value = |key: &str| line.split(' ').find_map(|word| word.strip_prefix(key));
            let average = |key| value(key)?.parse().ok();
            let averages = [average("avg10=")?, average("avg60=")?, average("avg300=")?];
            Some(Stall { resource, extent, averages, total_us: value("total=")?.parse().ok()? })
        }));
    }
    stalls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_v2_has_times_faults_and_stalls() {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in [
            ("cpu.stat", "user_usec 5\n"),
            ("memory.stat", "pgfault 7\n"),
            ("io.pressure", "full avg10=1.50 avg60=2.00 avg300=3.00 total=4\n"),
        ] {
            std::fs::write(root.path().join(name), text).expect("written");
        }
        let details = Details::read(&Files::open(root.path(), String::new()).expect("a cgroup"));
        assert_eq!([details.user_ns, details.page_faults, details.swap_bytes], [Some(5_000), Some(7), None]);
        assert_eq!(details.stalls, [Stall { resource: "io", extent: "full", averages: [1.5, 2.0, 3.0], total_us: 4 }]);
    }
}
