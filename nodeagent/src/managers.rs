//! The part of [`AgentContext`](crate::pod::context::AgentContext) that the released context lacks.

use crate::csi::Csi;
use crate::devices::Devices;
use crate::mounts::KubeletDir;
use crate::node::register::Registration;
use crate::pod::accounts::Accounts;
use crate::pod::admission::Policy;
use crate::pod::allocation::Allocations;
use crate::pod_logs::PodLogs;
use crate::stats::Operations;
use crate::telemetry::{LazyLogStore, StoppedRuns};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The default admits pods by their resources alone and has no access to the host.
#[derive(Default)]
pub struct Managers {
    /// What the node requires of new pods.
    pub policy: Policy,
    /// What its pods occupy.
    pub allocations: Mutex<Allocations>,
    /// Its memory with what is reserved; `None` outside a running agent.
    pub memory_capacity_bytes: Option<i64>,
    /// The users of its images.
    pub accounts: Accounts,
    /// `None` for simulated nodes and for an agent that may not mount.
    pub host: Option<HostManagers>,
    /// `None` for simulated nodes, and if logs are not kept.
    pub log_store: Option<Arc<LazyLogStore>>,
    /// `None` for the default.
    pub heartbeat_interval: Option<std::time::Duration>,
    /// Time between samples of resource usage; `None` for the default.
    pub usage_interval: Option<std::time::Duration>,
    /// How long deleted local volumes are kept; `None` for the default.
    pub volume_retention: Option<std::time::Duration>,
    /// False for simulated nodes, which need no registry settings.
    pub pulls_images: bool,
    /// Whether its containers are simulated, and end with this process.
    pub is_simulated: bool,
    /// What the Node object says beyond its facts.
    pub registration: Registration,
    /// Counts and times what is done for pods.
    pub operations: Arc<Operations>,
    /// Where pods listened before their containers were restarted.
    pub stopped_runs: Arc<StoppedRuns>,
}

/// What needs root on the host of the Docker daemon.
pub struct HostManagers {
    /// Mounted volumes.
    pub kubelet_dir: KubeletDir,
    /// CSI drivers.
    pub csi: Arc<Csi>,
    /// Device plugins.
    pub devices: Arc<Devices>,
    /// Log files for collectors.
    pub logs: PodLogs,
}

impl Managers {
    /// Locks the allocations.
    pub fn allocations(&self) -> MutexGuard<'_, Allocations> {
        self.allocations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
