//! The node agent's flags for host directories, logs, image pulls, admission and monitoring.

use kubus_proto::proxy::KUBELET_PORT;
use kubus_proto::quantity::Quantity;
use kubus_proto::time_span;
use std::path::PathBuf;

/// The smallest log file: Docker's own minimum is far below a useful size.
const LOG_MINIMUM_BYTES: i64 = 1 << 20;

// Not a doc comment, which clap would print as the command's summary.
#[derive(Clone, Debug, clap::Args)]
pub struct NodeOptions {
    /// Directory of mounted volumes and of the sockets of CSI drivers and device plugins
    #[arg(long, global = true, env = "KUBUS_KUBELET_DIR", value_name = "DIR", default_value = "/var/lib/kubelet")]
    pub kubelet_dir: PathBuf,
    /// Directory that holds `pods` and `containers`, the log files for collectors
    #[arg(long, global = true, env = "KUBUS_POD_LOGS_DIR", value_name = "DIR", default_value = "/var/log")]
    pub pod_logs_dir: PathBuf,
    /// The cgroup that `kubepods` is created in
    #[arg(long, global = true, env = "KUBUS_CGROUP_ROOT", value_name = "PATH", default_value = "/")]
    pub cgroup_root: String,
    /// Size at which a container's log is rotated
    #[arg(long, value_name = "SIZE", default_value = "10Mi", value_parser = log_size)]
    pub container_log_max_size: u64,
    /// Log files to keep for each container
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(2..))]
    pub container_log_max_files: u32,
    /// How long the data of a deleted local volume is kept for `kubus undo`; 0 keeps none [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = time_span::unsigned)]
    pub deleted_volume_retention: Option<std::time::Duration>,
    /// How long an image pull may make no progress
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = deadline)]
    pub image_pull_progress_deadline: std::time::Duration,
    /// Time between heartbeats; keep it below a quarter of the cluster's --node-grace-ms [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = deadline)]
    pub heartbeat_interval: Option<std::time::Duration>,
    /// Whether containers without a seccomp profile get Docker's; false runs them unconfined, as a kubelet does
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub seccomp_default: bool,
    /// Unsafe sysctls that pods may set, such as net.core.somaxconn,kernel.msg*
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Port of the kubelet API for monitoring; 0 turns it off
    #[arg(long, value_name = "PORT", default_value_t = KUBELET_PORT)]
    pub kubelet_port: u16,
    /// The machine's ID at its cloud provider, such as aws:///us-east-1a/i-0abc; it cannot be changed later
    #[arg(long, value_name = "ID", conflicts_with = "sim_credentials_dir")]
    pub provider_id: Option<String>,
    /// Give the node its own IP address and host network, for a machine that runs several nodes
    #[arg(long, conflicts_with_all = ["node_ip", "pod_cidr_network"])]
    pub own_address: bool,
    #[command(flatten)]
    pub telemetry: crate::telemetry::Options,
}

fn log_size(text: &str) -> Result<u64, String> {
    let bytes = Quantity::parse(text).ok().map(Quantity::value).filter(|bytes| *bytes >= LOG_MINIMUM_BYTES);
    bytes.map(i64::unsigned_abs).ok_or_else(|| "expected a size of at least 1Mi".to_owned())
}

fn deadline(text: &str) -> Result<std::time::Duration, String> {
    let duration = time_span::unsigned(text).ok().filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| "expected a positive duration, such as 90s".to_owned())
}
