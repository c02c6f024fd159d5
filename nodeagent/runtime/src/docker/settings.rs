//! What the node's flags and the daemon's own configuration add to every container.

use super::cgroups::{Cgroup, Hierarchy};
use super::{DockerRuntime, binds, failure, node_sandbox, resolver};
use crate::host::can_mount;
use crate::{ContainerSpec, Devices, Limits, RuntimeError, SandboxSpec};
use bollard::models::{ContainerCreateBody, DeviceMapping, DeviceRequest, HostConfigLogConfig};
use std::net::Ipv4Addr;
use std::time::Duration;

/// Runtimes whose containers use the host's kernel, and so see an interface that is added later.
const PLAIN_RUNTIMES: [&str; 4] = ["runc", "io.containerd.runc.v2", "crun", "nvidia"];

/// The node's flags that concern the Docker runtime.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The cgroup that `kubepods` is created in.
    pub cgroup_root: String,
    /// Host memory that the node's pods may not use.
    pub reserved_memory_bytes: i64,
    /// The size at which a container's log is rotated.
    pub log_max_bytes: u64,
    /// Log files to keep for each container.
    pub log_max_files: u32,
    /// How long an image pull may make no progress.
    pub pull_progress_deadline: Duration,
    /// Give the node an IP address and a host network of its own.
    pub own_address: bool,
}

/// Settings that hold for all containers of a node.
#[derive(Clone)]
pub struct Settings {
    /// The daemon confines containers with AppArmor.
    pub has_app_armor: bool,
    /// It labels them for SELinux.
    pub has_se_linux: bool,
    pub(super) has_recursive_read_only: bool,
    /// The agent may create the interfaces of pods; see `network/veth.rs`.
    pub(super) attaches_pods: bool,
    /// The address of a node that has its own.
    pub node_address: Option<Ipv4Addr>,
    /// The id of the container that holds that address.
    pub(super) node_sandbox: Option<String>,
    /// `None` if the agent may not create cgroups.
    pub(super) cgroups: Option<Hierarchy>,
    /// The size and number of a container's log files; `None` if the daemon sends logs elsewhere.
    pub(super) log_rotation: Option<(u64, u32)>,
    pub(super) pull_progress_deadline: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            has_app_armor: false,
            has_se_linux: false,
            has_recursive_read_only: false,
            attaches_pods: false,
            node_address: None,
            node_sandbox: None,
            cgroups: None,
            log_rotation: None,
            pull_progress_deadline: Duration::from_secs(120),
        }
    }
}

impl DockerRuntime {
    /// Prepares the daemon for the node's pods, and limits them to the host's memory less the reservation.
    pub async fn configure(mut self, config: &NodeConfig) -> Result<Self, RuntimeError> {
        let reserved_bytes = config.reserved_memory_bytes;
        self.prepare().await?;
        let info = self.docker.info().await.map_err(|error| failure("daemon", error))?;
        let has = |name: &str| info.security_options.iter().flatten().any(|option| option.starts_with(name));
        let logs_to_files = matches!(info.logging_driver.as_deref(), Some("json-file" | "local"));
        self.settings = Settings {
            has_app_armor: has("name=apparmor"),
            has_se_linux: has("name=selinux"),
            has_recursive_read_only: binds::has_recursive_read_only(
                self.docker.client_version(),
                info.kernel_version.as_deref().unwrap_or_default(),
            ),
            attaches_pods: can_mount()
                && info.default_runtime.as_deref().is_some_and(|name| PLAIN_RUNTIMES.contains(&name)),
            cgroups: Hierarchy::of(&info, &config.cgroup_root),
            log_rotation: logs_to_files.then_some((config.log_max_bytes, config.log_max_files)),
            pull_progress_deadline: config.pull_progress_deadline,
            ..Settings::default()
        };
        if let Some(hierarchy) = &self.settings.cgroups {
            if let Err(error) = hierarchy.exempt_from_shutdown() {
                tracing::warn!(%error, "cannot configure systemd; a shutdown of the host will skip the pods' preStop hooks");
            }
            let memory_bytes = if reserved_bytes > 0 { info.mem_total.unwrap_or(0) - reserved_bytes } else { 0 };
            let limits = Limits { memory_bytes, ..Limits::default() };
            if let Err(error) = hierarchy.node(&self.cluster, &self.node).limit(&limits).await {
                tracing::warn!(%error, "cannot create the node's cgroup; pods get none of their own");
                self.settings.cgroups = None;
            }
        }
        if config.own_address && can_mount() {
            let (id, address) = node_sandbox::ensure(&self).await?;
            (self.settings.node_sandbox, self.settings.node_address) = (Some(id), Some(address));
        } else if config.own_address {
            tracing::warn!("--own-address needs root; the node uses the machine's address");
        }
        Ok(self)
    }

    /// What [`configure`](Self::configure) found out about the daemon and the node.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(super) fn pod_cgroup(&self, uid: &str) -> Option<Cgroup> {
        Some(self.settings.cgroups.as_ref()?.node(&self.cluster, &self.node).pod(uid))
    }

    /// Completes the request for a sandbox.
    pub(super) fn complete_sandbox(&self, spec: &SandboxSpec, body: &mut ContainerCreateBody) {
        let labels = body.labels.get_or_insert_default();
        labels.insert(crate::label::DATA_DIRECTORY.to_owned(), self.data_dir.display().to_string());
        let host = body.host_config.get_or_insert_default();
        host.cgroup_parent = self.pod_cgroup(&spec.owner.uid).map(|group| group.name());
        let Some(node) = &self.settings.node_sandbox else { return };
        if spec.host_network {
            host.network_mode = Some(format!("container:{node}"));
            (host.dns, host.dns_search, host.dns_options, host.extra_hosts) = (None, None, None, None);
        }
    }

    /// Completes the request for a container.
    pub(super) fn complete_container(&self, spec: &ContainerSpec, devices: &Devices, body: &mut ContainerCreateBody) {
        let host = body.host_config.get_or_insert_default();
        host.cgroup_parent = self.pod_cgroup(&spec.owner.uid).map(|group| group.name());
        host.log_config = self.settings.log_rotation.map(|(size, files)| {
            let config =
                [("max-size", size.to_string()), ("max-file", files.to_string()), ("compress", false.to_string())];
            // `json-file` damages characters where it splits a long line. A terminal's output has no frames to rejoin by.
            let driver = if spec.tty { "json-file" } else { "local" };
            HostConfigLogConfig {
                typ: Some(driver.to_owned()),
                config: Some(config.map(|(key, value)| (key.to_owned(), value)).into()),
            }
        });
        let Settings { has_se_linux, has_recursive_read_only, .. } = self.settings;
        binds::Daemon { has_se_linux, has_recursive_read_only, data_dir: &self.data_dir }.complete(spec, host);
        let resolver = resolver::binds(self, spec);
        host.binds.get_or_insert_default().extend(resolver.map(|bind| if has_se_linux { bind + ",z" } else { bind }));
        let mapping = |node: &crate::DeviceNode| DeviceMapping {
            path_on_host: Some(node.host_path.clone()),
            path_in_container: Some(node.container_path.clone()),
            cgroup_permissions: Some(node.permissions.clone()),
        };
        host.devices = Some(devices.nodes.iter().map(mapping).collect());
        if !devices.cdi.is_empty() {
            let request = DeviceRequest {
                driver: Some("cdi".to_owned()),
                device_ids: Some(devices.cdi.clone()),
                ..DeviceRequest::default()
            };
            host.device_requests = Some(vec![request]);
        }
    }
}
