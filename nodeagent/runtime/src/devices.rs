//! The devices of a container.

use serde::{Deserialize, Serialize};

/// A device file of the host in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceNode {
    /// Its path on the host.
    pub host_path: String,
    /// Its path in the container.
    pub container_path: String,
    /// Any of `r`, `w` and `m`.
    pub permissions: String,
}

/// What device plugins allocated to a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Devices {
    /// Device files.
    pub nodes: Vec<DeviceNode>,
    /// Names of the Container Device Interface.
    pub cdi: Vec<String>,
}
