//! Finds this host's processes that exist but do not run: frozen, hung, or starved of CPU time or memory.

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::membership::link::{self, Outcome};
use crate::processes::{process, supervise};
use futures::future::join_all;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::sleep;

const CGROUPS: &str = "/sys/fs/cgroup";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const SAMPLES: u32 = 8;
/// A thread on a busy host waits for tens of milliseconds. After this wait, it misses Raft's timeouts.
const STARVED_WAIT: Duration = Duration::from_millis(400);
/// The most that a starved process runs during all samples.
const STARVED_CPU_TIME: Duration = Duration::from_millis(40);
/// The part of the time in which a starved cgroup has used up its quota.
const THROTTLED_PERCENT: u64 = 70;
/// The part of the last 10 s in which all tasks of a starved host waited for memory.
const MEMORY_STALL_PERCENT: f64 = 50.0;

/// A file that is missing shows no problem: the process has ended, or the kernel lacks the feature.
fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn processes(home: &Home) -> Vec<(String, i32)> {
    let running = |name: String| process::running(home, &name).map(|pid| (name, pid));
    let foreground = supervise::pid(home).ok().filter(|_| supervise::is_running(home));
    let foreground = foreground.map(|pid| (supervise::BACKGROUND.to_owned(), pid));
    process::known(home).into_iter().filter_map(running).chain(foreground).collect()
}

/// The state's letter in a `stat` file. The name before it may contain anything.
fn state(stat: &str) -> Option<char> {
    stat.rsplit_once(") ")?.1.chars().next()
}

/// The directories of a process's cgroups for a controller, in both versions of cgroups.
fn cgroups(pid: i32, controller: &str) -> Vec<PathBuf> {
    let mut directories = Vec::new();
    for line in read(format!("/proc/{pid}/cgroup")).lines() {
        let mounts = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => vec![path.to_owned(), format!("/unified{path}")],
            [_, names, path] if names.split(',').any(|name| name == controller) => vec![format!("/{names}{path}")],
            _ => Vec::new(),
        };
        directories.extend(mounts.iter().map(|path| PathBuf::from(format!("{CGROUPS}{path}"))));
    }
    directories
}

/// How to resume the process, if it is frozen.
pub fn freeze_remedy(pid: i32) -> Option<String> {
    if state(&read(format!("/proc/{pid}/stat"))) == Some('T') {
        return Some(format!("to resume it: kill -CONT {pid}"));
    }
    let is_frozen = |cgroup: &PathBuf| {
        read(cgroup.join("freezer.state")).starts_with("FROZEN")
            || read(cgroup.join("cgroup.events")).contains("frozen 1")
    };
    cgroups(pid, "freezer").into_iter().find(is_frozen).map(|cgroup| format!("thaw the cgroup {}", cgroup.display()))
}

/// The frozen processes among those whose name `is_included`.
pub fn frozen(home: &Home, is_included: impl Fn(&str) -> bool) -> Vec<String> {
    processes(home)
        .into_iter()
        .filter(|(name, _)| is_included(name))
        .filter_map(|(name, pid)| Some(format!("{name} is frozen; {}", freeze_remedy(pid)?)))
        .collect()
}

/// This host's servers that accept a connection and then ignore it.
pub async fn hung_servers(spec: &ClusterSpec) -> Vec<String> {
    let mut servers = spec.gateway_names();
    servers.extend(spec.local().map(|member| (format!("nats-{}", member.id), member.client)));
    let probe = |(name, port): (String, u16)| async move {
        (link::exchange((spec.address, port).into()).await == Outcome::Hung).then(|| {
            format!("{name} is frozen: it accepts connections on port {port}, but does not respond; see its log")
        })
    };
    join_all(servers.into_iter().map(probe)).await.into_iter().flatten().collect()
}

/// It returns at once unless a process has a low quota or waits for a CPU.
pub async fn starvation(home: &Home) -> Option<String> {
    if memory_stall_percent(&read("/proc/pressure/memory")).is_some_and(|percent| percent > MEMORY_STALL_PERCENT) {
        return Some("the host is starved of memory; free some, or raise --system-reserved".to_owned());
    }
    let check = |(name, pid): (String, i32)| async move {
        let (throttling, contention) = tokio::join!(throttling(pid), contention(pid));
        Some(format!("the host is starved of CPU time: {name} {}", throttling.or(contention)?))
    };
    join_all(processes(home).into_iter().map(check)).await.into_iter().flatten().next()
}

fn memory_stall_percent(pressure: &str) -> Option<f64> {
    pressure.split_once("full avg10=")?.1.split(' ').next()?.parse().ok()
}

/// A cgroup's CPU limit. With a core or more, a host that reaches it is only busy.
struct LowQuota {
    percent: u64,
    period_us: u64,
}

impl LowQuota {
    /// From the quota and the period.
    fn from_text(text: &str) -> Option<Self> {
        let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok());
        let quota_us = numbers.next()??;
        let period_us = numbers.next()??;
        (quota_us < period_us).then(|| Self { percent: quota_us * 100 / period_us, period_us })
    }

    fn is_exhausted(&self, throttled_periods: u64, window: Duration) -> bool {
        throttled_periods * self.period_us * 100 >= window.as_micros() as u64 * THROTTLED_PERCENT
    }
}

async fn throttling(pid: i32) -> Option<String> {
    let mut limits = Vec::new();
    for cgroup in cgroups(pid, "cpu") {
        for directory in cgroup.ancestors().take_while(|directory| directory.starts_with(CGROUPS)) {
            let text = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|file| read(directory.join(file)));
            limits.extend(LowQuota::from_text(&text.join(" ")).map(|quota| (directory.to_owned(), quota)));
        }
    }
    let (cgroup, quota) = limits.into_iter().min_by_key(|(_, quota)| quota.percent)?;
    let throttled = || {
        read(cgroup.join("cpu.stat")).lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse::<u64>().ok())
    };
    let before = throttled()?;
    let window = SAMPLE_INTERVAL * SAMPLES;
    sleep(window).await;
    quota
        .is_exhausted(throttled()?.saturating_sub(before), window)
        .then(|| format!("is limited to {}% of a core; raise the limit of {}", quota.percent, cgroup.display()))
}

/// The scheduler's statistics of a process's threads.
#[derive(Clone, Copy, Default)]
struct Sample {
    is_runnable: bool,
    ran_ns: u64,
    waited_ns: u64,
    time_slices: u64,
}

impl Sample {
    fn take(pid: i32) -> Self {
        let mut sample = Self::default();
        for thread in std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let text = read(thread.path().join("schedstat"));
            let numbers: Vec<u64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
            // A kernel without these statistics has zeros.
            if let [ran_ns, waited_ns, time_slices @ 1..=u64::MAX] = numbers[..] {
                sample.is_runnable |= state(&read(thread.path().join("stat"))) == Some('R');
                sample.ran_ns += ran_ns;
                sample.waited_ns += waited_ns;
                sample.time_slices += time_slices;
            }
        }
        sample
    }

    fn has_run_since(self, first: Self) -> bool {
        Duration::from_nanos(self.ran_ns.saturating_sub(first.ran_ns)) > STARVED_CPU_TIME
    }

    /// Whether it has been waiting since `first`, with few time slices or none. The sums drop when a thread ends.
    fn is_starved_since(self, first: Self) -> bool {
        let growth = self.waited_ns.checked_sub(first.waited_ns).zip(self.time_slices.checked_sub(first.time_slices));
        self.is_runnable
            && !self.has_run_since(first)
            && growth.is_some_and(|(waited_ns, slices)| waited_ns >= slices * STARVED_WAIT.as_nanos() as u64)
    }
}

async fn contention(pid: i32) -> Option<String> {
    let first = Sample::take(pid);
    let mut last = first;
    for _ in 0..SAMPLES {
        if !last.is_starved_since(first) {
            return None;
        }
        sleep(SAMPLE_INTERVAL).await;
        last = Sample::take(pid);
    }
    last.is_starved_since(first).then(|| "hardly gets a CPU; stop or limit the host's other load".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_process_is_not_starved() {
        let is_starved = |waited_ms: u64, time_slices| {
            Sample { is_runnable: true, waited_ns: waited_ms * 1_000_000, time_slices, ran_ns: 0 }
                .is_starved_since(Sample::default())
        };
        assert!(is_starved(0, 0) && is_starved(1_900, 2));
        assert!(!is_starved(1_950, 15));
        let spinning = Sample { is_runnable: true, ran_ns: 2_000_000_000, ..Sample::default() };
        assert!(!spinning.is_starved_since(Sample::default()));
    }

    #[test]
    fn only_an_exhausted_quota_below_one_core_is_starvation() {
        for text in ["", "max 100000", " -1\n 100000\n", "200000 100000"] {
            assert!(LowQuota::from_text(text).is_none(), "{text}");
        }
        let quota = LowQuota::from_text("5000 100000\n").expect("a quota");
        assert!(quota.is_exhausted(19, Duration::from_secs(2)) && !quota.is_exhausted(5, Duration::from_secs(2)));
    }

    #[test]
    fn kernel_files_are_read() {
        assert_eq!(state("7 (a) R b) T 1 7"), Some('T'));
        assert_eq!(memory_stall_percent("some avg10=90.00 avg60=1\nfull avg10=61.50 avg60=1"), Some(61.5));
    }
}
