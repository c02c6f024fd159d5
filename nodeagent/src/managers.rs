//! The parts of the agent that need root.

use crate::csi::Csi;
use crate::devices::Devices;
use crate::mounts::KubeletDir;
use crate::pod_logs::PodLogs;
use std::sync::Arc;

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
