//! Resource usage of a node and its pods. Reports are NATS messages and never go through Raft.

use serde::{Deserialize, Serialize};

/// How often a node agent publishes it, in milliseconds.
pub const USAGE_INTERVAL_MS: u64 = 10_000;

/// Published on [`crate::subject::usage`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUsage {
    /// Name of the Node object.
    pub node: String,
    /// The end of the measurement window, in Unix milliseconds.
    pub at_ms: i64,
    /// The length of the window in milliseconds.
    pub window_ms: u64,
    /// The whole node, including processes outside pods.
    pub total: Usage,
    /// The disk that holds pods' files.
    #[serde(default)]
    pub disk: DiskUsage,
    /// The disk that holds images and containers.
    #[serde(default)]
    pub image_disk: DiskUsage,
    /// The pods that ran for the whole window.
    pub pods: Vec<PodUsage>,
}

/// CPU and memory in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Average CPU usage over the window, in nanocores.
    pub cpu_nano: u64,
    /// The working set in bytes: memory in use minus inactive file pages.
    pub memory_bytes: u64,
}

/// The capacity and free space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// Its size in bytes.
    pub capacity_bytes: u64,
    /// Bytes that can still be written.
    pub available_bytes: u64,
    /// The total number of inodes.
    pub inodes: u64,
    /// The number of free inodes.
    pub inodes_free: u64,
}

/// What a pod uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodUsage {
    /// Pod's uid.
    pub uid: String,
    /// Its running containers.
    pub containers: Vec<ContainerUsage>,
}

/// What a container uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerUsage {
    /// Its name in the pod.
    pub name: String,
    /// What it uses.
    pub usage: Usage,
}
