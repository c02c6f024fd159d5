//! Resource usage of containers and their host.

use super::{DockerRuntime, cgroup_files, failure, listing};
use crate::{Counters, HostCounters, Layer, RuntimeError, disk_usage, label};
use bollard::Docker;
use bollard::query_parameters::{ListContainersOptions, StatsOptions};
use futures::stream::{self, StreamExt};
use kubus_proto::usage::DiskUsage;
use std::collections::HashMap;
use std::path::Path;

/// Containers that are read concurrently.
const IN_FLIGHT: usize = 8;
/// Length of a tick in `/proc/stat`, which is the same on all Linux systems, in nanoseconds.
pub(super) const TICK_NS: u64 = 10_000_000;

/// Usage of the running containers of every Kubus node on this daemon.
pub(super) async fn counters(runtime: &DockerRuntime) -> Result<Vec<Counters>, RuntimeError> {
    let filters = HashMap::from([("label".to_owned(), vec![label::CLUSTER.to_owned(), label::POD_UID.to_owned()])]);
    let options = ListContainersOptions { filters: Some(filters), ..ListContainersOptions::default() };
    let all = runtime.docker.list_containers(Some(options)).await.map_err(|e| failure("containers", e))?;
    let rows = all.into_iter().filter_map(|container| Some((container.id?, container.labels.unwrap_or_default())));
    let readings = rows.map(|(id, labels)| async move {
        let text = |key| listing::text(&labels, key);
        let node = runtime.settings.cgroups.as_ref().map(|all| all.node(&text(label::CLUSTER), &text(label::NODE)));
        let pod = node.map(|node| node.pod(&text(label::POD_UID)).path());
        let files = cgroup_files::Files::of_container(Path::new(cgroup_files::ROOT), pod.as_deref(), &id);
        let is = |key: &str, value: &str| labels.get(key).is_some_and(|known| known == value);
        let is_own = is(label::CLUSTER, &runtime.cluster) && is(label::NODE, &runtime.node);
        // The agent is not notified when systemd reloads, and this is its only regular visit to each cgroup.
        if is_own && let Some(files) = &files {
            files.apply_memory_policy();
        }
        let reading = match files.and_then(|files| files.reading()) {
            Some(reading) => reading,
            None => query_daemon(&runtime.docker, &id).await?,
        };
        Some(Counters {
            own: is_own,
            owner: listing::owner(&labels),
            name: listing::text(&labels, label::CONTAINER_NAME),
            id,
            cpu_ns: reading.cpu_ns,
            memory_bytes: reading.memory_bytes,
        })
    });
    // Containers that have exited meanwhile are left out.
    Ok(stream::iter(readings).buffer_unordered(IN_FLIGHT).filter_map(std::future::ready).collect().await)
}

/// Reads the daemon's statistics, for an agent that cannot see the cgroups.
pub(super) async fn query_daemon(docker: &Docker, id: &str) -> Option<cgroup_files::Reading> {
    let options = StatsOptions { stream: false, one_shot: true };
    let stats = Box::pin(docker.stats(id, Some(options))).next().await?.ok()?;
    let memory = stats.memory_stats.unwrap_or_default();
    let details = memory.stats.unwrap_or_default();
    let idle = details.get("total_inactive_file").or(details.get("inactive_file")).copied().unwrap_or(0);
    Some(cgroup_files::Reading {
        cpu_ns: stats.cpu_stats?.cpu_usage?.total_usage?,
        memory_bytes: memory.usage?.saturating_sub(idle),
    })
}

/// Disk usage of each container of the node: its writable layer, and its log if the agent can see it. The number
/// beside each is the size of that log.
pub(super) async fn written(runtime: &DockerRuntime) -> Result<Vec<(Layer, u64)>, RuntimeError> {
    let filters = Some(listing::filters(runtime, None));
    let options = ListContainersOptions { all: true, size: true, filters, ..ListContainersOptions::default() };
    let all = runtime.docker.list_containers(Some(options)).await.map_err(|e| failure("containers", e))?;
    let root = runtime.directories.get(&runtime.docker).await?.pop().unwrap_or_default();
    let measure = move || {
        let layers = all.into_iter().filter_map(|container| {
            let (id, labels) = (container.id?, container.labels.unwrap_or_default());
            let own = u64::try_from(container.size_rw.unwrap_or(0)).unwrap_or(0);
            let directory = root.join("containers").join(&id);
            // The log and its rotated files are named after the container.
            let files = std::fs::read_dir(&directory).into_iter().flatten().flatten();
            let logs = files.filter(|file| file.file_name().to_string_lossy().starts_with(&id));
            let log_bytes: u64 = logs.map(|file| disk_usage(&file.path())).sum();
            let layer = Layer {
                uid: listing::text(&labels, label::POD_UID),
                container: listing::text(&labels, label::CONTAINER_NAME),
                bytes: own + disk_usage(&directory),
            };
            Some((layer, log_bytes))
        });
        layers.collect()
    };
    tokio::task::spawn_blocking(measure).await.map_err(|e| RuntimeError::Unreachable(e.to_string()))
}

/// Usage of the host, which the agent and the daemon share, and of the disks for pod files and images.
pub(super) async fn host(runtime: &DockerRuntime) -> Result<HostCounters, RuntimeError> {
    let images = runtime.directories.get(&runtime.docker).await?;
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let (memory_bytes, memory_available_bytes) = memory(&read("/proc/meminfo"));
    let own = disk(&runtime.data_dir).unwrap_or_default();
    let (pids, pids_available) = processes(&read("/proc/sys/kernel/pid_max"), &read("/proc/loadavg"));
    Ok(HostCounters {
        cpu_ns: busy_ns(&read("/proc/stat")),
        memory_bytes,
        memory_available_bytes,
        pids,
        pids_available,
        disk: own,
        image_disk: images.iter().find_map(|directory| disk(directory)).unwrap_or(own),
    })
}

fn disk(path: &Path) -> Option<DiskUsage> {
    let stat = nix::sys::statvfs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
    Some(DiskUsage {
        capacity_bytes: bytes(stat.blocks()),
        available_bytes: bytes(stat.blocks_available()),
        inodes: stat.files(),
        inodes_free: stat.files_available(),
    })
}

/// Total busy time of all CPUs, from `/proc/stat`.
fn busy_ns(stat: &str) -> u64 {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
    let ticks: Vec<u64> = line.split_whitespace().filter_map(|ticks| ticks.parse().ok()).collect();
    // user, nice, system, idle, iowait, irq, softirq, steal; guests are in user already.
    let busy = ticks.iter().take(7).enumerate().filter(|(i, _)| !matches!(i, 3 | 4)).map(|(_, ticks)| ticks);
    busy.sum::<u64>().saturating_mul(TICK_NS)
}

/// The PID limit and the number of unused PIDs, from `pid_max` and `/proc/loadavg`.
fn processes(limit: &str, load: &str) -> (u64, u64) {
    let limit = limit.trim().parse().unwrap_or(0);
    let running = load.split_whitespace().nth(3).and_then(|counts| counts.split_once('/')?.1.parse().ok());
    running.map_or((0, 0), |running: u64| (limit, limit.saturating_sub(running)))
}

/// Total and available memory, from `/proc/meminfo`.
fn memory(meminfo: &str) -> (u64, u64) {
    let bytes = |name| meminfo_bytes(meminfo, name).unwrap_or(0);
    (bytes("MemTotal"), bytes("MemAvailable"))
}

pub(super) fn meminfo_bytes(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_tells_what_the_host_uses() {
        assert_eq!(busy_ns("cpu  10 1 5 900 40 2 3 4 0 0\ncpu0 1 1 1 1\n"), 21 * TICK_NS);
        assert_eq!(busy_ns(""), 0);
        assert_eq!(processes("32768\n", "0.00 0.01 0.05 1/768 12345\n"), (32_768, 32_000));
        assert_eq!(processes("32768", ""), (0, 0));
        let text = "MemTotal:       2048 kB\nMemFree:  1 kB\nMemAvailable:    1024 kB\n";
        assert_eq!(memory(text), (2 << 20, 1 << 20));
    }
}
