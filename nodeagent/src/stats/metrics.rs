//! `/metrics/cadvisor` and `/metrics/resource` in Prometheus' text format. Pure.

use super::Snapshot;
use super::block_io::Device;
use crate::runtime::statistics::Details;
use crate::runtime::{SANDBOX, Statistics};

type Reading = fn(&Statistics) -> Option<f64>;
type DetailReading = fn(&Details) -> Option<f64>;

fn count(value: Option<u64>) -> Option<f64> {
    value.map(|value| value as f64)
}

fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}

const CPU: Reading = |row| Some(seconds(row.cpu_ns));
const WORKING_SET: Reading = |row| Some(row.working_set_bytes as f64);
const START: Reading = |row| count(row.created_s);

/// The metrics of cAdvisor that each cgroup has, without their prefix `container_`.
const CADVISOR: [(&str, &str, Reading); 15] = [
    ("cpu_usage_seconds_total", "CPU time used.", CPU),
    ("cpu_cfs_periods_total", "Scheduler periods in which the container ran.", |row| {
        count(row.cpu_quota_us.and(row.periods))
    }),
    ("cpu_cfs_throttled_periods_total", "Periods in which it used up its quota.", |row| {
        count(row.cpu_quota_us.and(row.throttled_periods))
    }),
    ("cpu_cfs_throttled_seconds_total", "Time spent throttled.", |row| {
        row.cpu_quota_us.and(row.throttled_ns).map(seconds)
    }),
    ("memory_working_set_bytes", "Memory without inactive file pages.", WORKING_SET),
    ("memory_usage_bytes", "All memory in use.", |row| count(row.usage_bytes)),
    ("memory_rss", "Anonymous memory, in bytes.", |row| count(row.rss_bytes)),
    ("memory_cache", "Page cache, in bytes.", |row| count(row.cache_bytes)),
    ("oom_events_total", "Processes killed for lack of memory.", |row| count(row.oom_kills)),
    ("processes", "Number of processes.", |row| count(row.processes)),
    ("spec_cpu_shares", "CPU weight.", |row| count(row.cpu_shares)),
    ("spec_cpu_quota", "CPU time per period, in microseconds.", |row| count(row.cpu_quota_us)),
    ("spec_cpu_period", "Length of a period, in microseconds.", |row| count(row.cpu_period_us)),
    ("spec_memory_limit_bytes", "Memory limit; 0 for none.", |row| count(row.limit_bytes)),
    ("start_time_seconds", "Start time since the Unix epoch.", START),
];
const DETAILS: [(&str, &str, DetailReading); 7] = [
    ("cpu_user_seconds_total", "CPU time in user mode.", |details| details.user_ns.map(seconds)),
    ("cpu_system_seconds_total", "CPU time in the kernel.", |details| details.system_ns.map(seconds)),
    ("memory_mapped_file", "Memory-mapped files, in bytes.", |details| count(details.mapped_bytes)),
    ("memory_max_usage_bytes", "The most memory ever used.", |details| count(details.peak_bytes)),
    ("memory_failcnt", "How often memory reached its limit.", |details| count(details.limit_hits)),
    ("memory_swap", "Swap in use, in bytes.", |details| count(details.swap_bytes)),
    ("threads", "Number of threads.", |details| count(details.threads)),
];
/// In the order of an interface's counters.
const NETWORK: [&str; 4] = ["bytes", "packets", "errors", "packets_dropped"];

/// In the order of a block device's counters.
const BLOCK_IO: [&str; 4] = ["reads_bytes", "writes_bytes", "reads", "writes"];

fn labels(pairs: &[(&str, &str)]) -> String {
    let escaped = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect::<Vec<_>>().join(",")
}

fn family(name: &str, help: &str, samples: impl IntoIterator<Item = (String, f64)>) -> String {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    let line = |(labels, value): (String, f64)| {
        if labels.is_empty() { format!("{name} {value}\n") } else { format!("{name}{{{labels}}} {value}\n") }
    };
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{}", samples.into_iter().map(line).collect::<String>())
}

/// As with containerd, a sandbox has an image but no container name, and a pod's cgroup has neither.
fn cadvisor_labels(row: &Statistics) -> String {
    let container = if row.name == SANDBOX { "" } else { &row.name };
    labels(&[
        ("container", container),
        ("id", &row.cgroup),
        ("image", &row.image),
        ("name", &row.id),
        ("namespace", &row.owner.namespace),
        ("pod", &row.owner.pod),
    ])
}

/// `io` has the block devices of each of the snapshot's rows.
pub(super) fn cadvisor(snapshot: &Snapshot, io: &[Vec<Device>]) -> String {
    let rows: Vec<(String, &Statistics)> =
        [&snapshot.machine].into_iter().chain(&snapshot.rows).map(|row| (cadvisor_labels(row), row)).collect();
    let mut text =
        family("machine_memory_bytes", "Memory of the machine.", [(String::new(), snapshot.host.memory_bytes as f64)]);
    let cores = std::thread::available_parallelism().map(|cores| (String::new(), cores.get() as f64));
    text += &family("machine_cpu_cores", "Logical CPUs.", cores);
    text += &family(
        "container_last_seen",
        "When the container was last seen.",
        rows.iter().map(|(labels, _)| (labels.clone(), snapshot.at.as_second() as f64)),
    );
    for (name, help, read) in CADVISOR {
        let more = if name == "cpu_usage_seconds_total" { ",cpu=\"total\"" } else { "" };
        text += &family(
            &format!("container_{name}"),
            help,
            rows.iter().filter_map(|(labels, row)| Some((format!("{labels}{more}"), read(row)?))),
        );
    }
    for (direction, (index, unit)) in ["receive", "transmit"]
        .into_iter()
        .flat_map(|direction| NETWORK.into_iter().enumerate().map(move |unit| (direction, unit)))
    {
        let samples = rows.iter().flat_map(|(own, row)| {
            row.interfaces.iter().map(move |interface| {
                let counters = if direction == "receive" { interface.received } else { interface.transmitted };
                (format!("{own},{}", labels(&[("interface", &interface.name)])), counters[index] as f64)
            })
        });
        text += &family(
            &format!("container_network_{direction}_{unit}_total"),
            "A counter of the pod's network interface.",
            samples,
        );
    }
    text + &details(snapshot, &rows) + &file_systems(snapshot, io)
}

/// The metrics from the [`Details`] of rows with these labels.
fn details(snapshot: &Snapshot, rows: &[(String, &Statistics)]) -> String {
    let rows = || rows.iter().filter_map(|(labels, row)| Some((labels, snapshot.details(row)?)));
    let mut text = String::new();
    for (name, help, read) in DETAILS {
        let samples = rows().filter_map(|(labels, details)| Some((labels.clone(), read(details)?)));
        text += &family(&format!("container_{name}"), help, samples);
    }
    let mut faults = Vec::new();
    for (labels, details) in rows() {
        for (kind, value) in [("pgfault", details.page_faults), ("pgmajfault", details.major_page_faults)] {
            // cAdvisor reports the same value in both scopes.
            for scope in ["container", "hierarchy"] {
                let labels = format!("{labels},failure_type=\"{kind}\",scope=\"{scope}\"");
                faults.extend(count(value).map(|value| (labels, value)));
            }
        }
    }
    text += &family("container_memory_failures_total", "Page faults.", faults);
    for resource in ["cpu", "memory", "io"] {
        for (extent, name) in [("some", "waiting"), ("full", "stalled")] {
            let samples = rows().filter_map(|(labels, details)| {
                let stall = details.stalls.iter().find(|stall| stall.resource == resource && stall.extent == extent)?;
                Some((labels.clone(), stall.total_us as f64 / 1e6))
            });
            let name = format!("container_pressure_{resource}_{name}_seconds_total");
            text += &family(&name, "Time that tasks waited for the resource.", samples);
        }
    }
    text
}

/// The block I/O of each cgroup, and the space that the machine and each container use.
fn file_systems(snapshot: &Snapshot, io: &[Vec<Device>]) -> String {
    let mut text = String::new();
    for (index, name) in BLOCK_IO.into_iter().enumerate() {
        let samples = snapshot.rows.iter().zip(io).flat_map(|(row, devices)| {
            devices.iter().map(move |device| {
                (
                    format!("{},{}", cadvisor_labels(row), labels(&[("device", &device.name)])),
                    device.counters[index] as f64,
                )
            })
        });
        text += &family(&format!("container_fs_{name}_total"), "A counter of the cgroup's block I/O.", samples);
    }
    let (disk, root) = (snapshot.host.image_disk, Statistics { cgroup: "/".to_owned(), ..Statistics::default() });
    let containers = snapshot.rows.iter().filter_map(|row| Some((row, snapshot.disks.layer_bytes(row)?)));
    let used: Vec<_> = [(&root, disk.capacity_bytes.saturating_sub(disk.available_bytes))]
        .into_iter()
        .chain(containers)
        .map(|(row, bytes)| (cadvisor_labels(row), bytes as f64))
        .collect();
    let limits = used.iter().map(|(labels, _)| (labels.clone(), disk.capacity_bytes as f64));
    text += &family("container_fs_limit_bytes", "Size of the file system of images and containers.", limits);
    text + &family("container_fs_usage_bytes", "Size of a container's writable layer and logs.", used)
}

pub(super) fn resource(snapshot: &Snapshot) -> String {
    let pod_labels = |row: &Statistics| labels(&[("namespace", &row.owner.namespace), ("pod", &row.owner.pod)]);
    let pods = snapshot.pods();
    let containers = snapshot.rows.iter().filter(|row| !row.name.is_empty() && row.name != SANDBOX);
    let containers: Vec<_> =
        containers.map(|row| (format!("{},{}", labels(&[("container", &row.name)]), pod_labels(row)), row)).collect();
    let levels = [
        ("node", vec![(String::new(), &snapshot.machine)]),
        ("pod", pods.iter().map(|(pod, _)| (pod_labels(pod), pod)).collect()),
        ("container", containers),
    ];
    let mut text = family("resource_scrape_error", "1 if the usage could not be read.", [(String::new(), 0.0)]);
    for (level, rows) in &levels {
        let swap =
            rows.iter().filter_map(|(labels, row)| Some((labels.clone(), count(snapshot.details(row)?.swap_bytes)?)));
        text += &family(&format!("{level}_swap_usage_bytes"), "Swap in use.", swap);
        let own = CADVISOR.iter().filter(|(name, ..)| {
            ["cpu_usage_seconds_total", "memory_working_set_bytes"].contains(name)
                || (*level, *name) == ("container", "start_time_seconds")
        });
        for (name, help, read) in own {
            let lines = family(
                &format!("{level}_{name}"),
                help,
                rows.iter().filter_map(|(labels, row)| Some((labels.clone(), read(row)?))),
            );
            // metrics-server computes rates from the samples' own timestamps.
            let stamp = |line: &str| {
                if line.starts_with('#') {
                    format!("{line}\n")
                } else {
                    format!("{line} {}\n", snapshot.at.as_millisecond())
                }
            };
            text.extend(lines.lines().map(stamp));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_stay_text() {
        assert_eq!(labels(&[("a", "x\"} 1\n\\"), ("b", "")]), r#"a="x\"} 1\n\\",b="""#);
    }
}
