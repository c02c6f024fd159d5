//! Keeps the node's [`History`] current and saved, and serves it from memory, because the cluster's checks query it often.

mod history;

use super::blocking;
use crate::stats::Stats;
use crate::sync::Pods;
use history::History;
use jiff::Timestamp;
use kubus_proto::pod::statuses;
use kubus_proto::usage::DiskUsage;
use kubus_telemetry::archive::{read_record, write_record};
use kubus_telemetry::{Exit, ExitQuery, KernelState, Space, SpaceQuery, Supply};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const FILE: &str = "journal.json";
/// Volumes are measured at every twelfth sample of usage. The history is saved at every thirtieth, and after an exit.
const VOLUMES_EVERY: u64 = 12;
const SAVE_EVERY: u64 = 30;

#[derive(Default)]
pub(super) struct Journal {
    history: Mutex<History>,
}

impl Journal {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn space(&self, query: &SpaceQuery) -> Vec<Space> {
        let mut items = self.history().space(query, Timestamp::now().as_millisecond());
        if let Some(disk) = items.first_mut().filter(|_| query.is_of_nodes) {
            disk.kernel = Some(kernel_state());
        }
        items
    }

    pub fn exits(&self, query: &ExitQuery, pods: &Pods) -> Vec<Exit> {
        let uid = pods.in_api(&query.uid).and_then(|handle| handle.pod.borrow().metadata.uid.clone());
        self.history().exits(uid.as_ref().unwrap_or(&query.uid))
    }

    /// Runs as long as the agent samples its usage.
    pub async fn record(self: Arc<Self>, directory: PathBuf, node: String, pods: Pods, stats: Arc<Stats>) {
        let path = directory.join(FILE);
        match blocking(move || read_record::<History>(&path)).await {
            Ok(saved) => *self.history() = saved.unwrap_or_default(),
            Err(error) => tracing::warn!(%error, "cannot read the history of space and exits"),
        }
        let mut samples = stats.samples();
        let mut count = 0_u64;
        while samples.changed().await.is_ok() {
            let Some((before, newest)) = samples.borrow().clone() else { continue };
            // A new pod does not wait for the next round.
            let is_new = |uid: &str| !before.containers.iter().any(|container| container.owner.uid == uid);
            let has_new_pod = newest.containers.iter().any(|container| container.own && is_new(&container.owner.uid));
            if has_new_pod || count.is_multiple_of(VOLUMES_EVERY) {
                stats.measure_volumes();
            }
            count += 1;
            let now = Timestamp::now();
            let disk = crate::usage::between(&node, &before, &newest).disk;
            self.history().add_space(measured_space(&node, disk, &stats), now.as_millisecond());
            let has_new_exit = self.history().add_exits(shown_exits(&pods), now.as_second());
            if has_new_exit || count.is_multiple_of(SAVE_EVERY) {
                self.save(directory.clone()).await;
            }
        }
    }

    async fn save(&self, directory: PathBuf) {
        let history = self.history().clone();
        let write =
            move || std::fs::create_dir_all(&directory).and_then(|()| write_record(&directory.join(FILE), &history));
        if let Err(error) = blocking(write).await {
            tracing::warn!(%error, "cannot save the history of space and exits");
        }
    }
}

fn measured_space(node: &str, node_disk: DiskUsage, stats: &Stats) -> Vec<Space> {
    let from_disk = |disk: DiskUsage| Space {
        node: node.to_owned(),
        used_bytes: disk.capacity_bytes.saturating_sub(disk.available_bytes),
        bytes: Supply { total: disk.capacity_bytes, left: disk.available_bytes, used_per_hour: 0 },
        inodes: Supply { total: disk.inodes, left: disk.inodes_free, used_per_hour: 0 },
        ..Space::default()
    };
    let claims = stats.volumes().into_iter().filter_map(|volume| {
        Some(Space {
            namespace: volume.namespace,
            claim: volume.claim?,
            used_bytes: volume.used_bytes,
            is_on_node_disk: volume.is_on_node_disk,
            ..from_disk(volume.disk)
        })
    });
    claims.chain([from_disk(node_disk)]).collect()
}

fn shown_exits(pods: &Pods) -> Vec<(String, Exit)> {
    let mut exits = Vec::new();
    for (uid, handle) in pods.all() {
        let pod = Arc::clone(&handle.pod.borrow());
        exits.extend(statuses(&pod).filter_map(Exit::from_status).map(|exit| (uid.clone(), exit)));
    }
    exits
}

/// The first number in a file of the kernel; 0 without the file.
fn read_number(path: impl AsRef<Path>) -> u64 {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.split_whitespace().next().and_then(|word| word.parse().ok()).unwrap_or(0)
}

fn kernel_state() -> KernelState {
    let supply = |used: &str, limit: &str| {
        let total = read_number(limit);
        Supply { total, left: total.saturating_sub(read_number(used)), used_per_hour: 0 }
    };
    let devices = std::fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let degraded = devices.filter(|device| read_number(device.path().join("md/degraded")) > 0);
    KernelState {
        connections: supply("/proc/sys/net/netfilter/nf_conntrack_count", "/proc/sys/net/netfilter/nf_conntrack_max"),
        open_files: supply("/proc/sys/fs/file-nr", "/proc/sys/fs/file-max"),
        degraded_arrays: degraded.map(|device| device.file_name().to_string_lossy().into_owned()).collect(),
    }
}
