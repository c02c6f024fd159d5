//! The command line of `kubus-nodeagent`.

use crate::eviction;
use crate::eviction::threshold::{self, ThresholdError};
use crate::image::collection::Policy;
use crate::node::allocatable::Amounts;
use crate::shutdown::Periods;
use clap::{Parser, ValueEnum};
use jiff::SignedDuration;
use kubus_client::duration_flag;
use kubus_proto::time_span::{self, Unit};
use std::collections::BTreeMap;
use std::net::{SocketAddrV4, UdpSocket};
use std::path::PathBuf;

/// Variable for --eviction-hard.
const EVICTION_HARD: &str = "KUBUS_EVICTION_HARD";

/// Run the pods of a node
#[derive(Clone, Debug, Parser)]
// The last occurrence of a flag wins, so that users can override those of `kubus up`.
#[command(name = "kubus-nodeagent", version, about, args_override_self = true)]
pub struct Arguments {
    /// Credentials file of the node (identity `node:<name>`); not with --sim-credentials-dir
    #[arg(long, value_name = "FILE", required_unless_present = "sim_credentials_dir")]
    pub credentials: Option<PathBuf>,
    /// Node name; defaults to the one in the credentials
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Container runtime
    #[arg(long, value_enum, default_value = "docker")]
    pub runtime: RuntimeKind,
    /// Directory for pod volumes and the agent's state
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Directory of static pod manifests; defaults to `manifests` in --data-dir
    #[arg(long = "static-pods-dir", visible_alias = "manifests-dir", value_name = "DIR")]
    pub manifests_dir: Option<PathBuf>,
    /// URL of static pod manifests
    #[arg(long, value_name = "URL")]
    pub manifest_url: Option<String>,
    /// Disk usage at which unused images are removed; 100 disables image garbage collection
    #[arg(long, value_name = "PERCENT", default_value_t = 85, value_parser = clap::value_parser!(u64).range(1..=100))]
    pub image_gc_high_threshold: u64,
    /// Disk usage that image garbage collection aims for
    #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = clap::value_parser!(u64).range(0..=100))]
    pub image_gc_low_threshold: u64,
    /// Minimum age of an unused image before it is removed
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = time_span::signed)]
    pub minimum_image_ttl_duration: SignedDuration,
    /// Thresholds that evict pods immediately, such as memory.available<100Mi [env: KUBUS_EVICTION_HARD=]
    #[arg(long, value_name = "SIGNAL<VALUE,…")]
    pub eviction_hard: Option<String>,
    /// Thresholds that evict pods after --eviction-soft-grace-period
    #[arg(long, value_name = "SIGNAL<VALUE,…", default_value = "")]
    pub eviction_soft: String,
    /// How long each soft threshold must be met before pods are evicted
    #[arg(long, value_name = "SIGNAL=DURATION,…", default_value = "")]
    pub eviction_soft_grace_period: String,
    /// Maximum termination grace period of pods evicted by a soft threshold
    #[arg(long, value_name = "DURATION", default_value = "0")]
    #[arg(value_parser = duration_flag::<i64>("--eviction-max-pod-grace-period", Unit::SECONDS))]
    pub eviction_max_pod_grace_period: i64,
    /// How long a pressure condition stays set after the pressure ends
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = time_span::signed)]
    pub eviction_pressure_transition_period: SignedDuration,
    /// Resources reserved for the operating system, such as cpu=100m,memory=500Mi
    #[arg(long, value_name = "RESOURCE=AMOUNT,…", default_value = "", value_parser = Amounts::parse)]
    pub system_reserved: Amounts,
    /// Resources reserved for Kubus components
    #[arg(long, value_name = "RESOURCE=AMOUNT,…", default_value = "", value_parser = Amounts::parse)]
    pub kube_reserved: Amounts,
    /// Limit of the time for all pods to terminate when the host shuts down (SIGPWR) [default: each pod's own grace period]
    #[arg(long, value_name = "DURATION", value_parser = time_span::signed)]
    pub shutdown_grace_period: Option<SignedDuration>,
    /// The part of --shutdown-grace-period reserved for critical pods, which terminate last [default: 10s if that is set]
    #[arg(long, value_name = "DURATION", value_parser = time_span::signed)]
    pub shutdown_grace_period_critical_pods: Option<SignedDuration>,
    /// Socket of the Docker daemon; defaults to Docker's own
    #[arg(long, value_name = "PATH")]
    pub docker_socket: Option<PathBuf>,
    /// Cluster name for container labels
    #[arg(long, value_name = "NAME", default_value = "kubus")]
    pub cluster: String,
    /// IP address of the node; defaults to the host's
    #[arg(long, value_name = "ADDR")]
    pub node_ip: Option<String>,
    /// Gateway address, an endpoint of the Service `kubernetes`; may be repeated
    #[arg(long = "gateway", value_name = "ADDR:PORT")]
    pub gateways: Vec<SocketAddrV4>,
    /// Assign pod IPs from the node's podCIDR, routed between hosts, instead of from Docker's default bridge
    #[arg(long)]
    pub pod_cidr_network: bool,
    /// Labels to add to the node
    #[arg(long, value_name = "K=V,…", value_delimiter = ',', value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// Maximum number of pods on the node
    #[arg(long, value_name = "N", default_value_t = 110)]
    pub max_pods: u32,
    /// CPUs to report instead of the host's
    #[arg(long, value_name = "N")]
    pub cpus: Option<i64>,
    /// Memory to report instead of the host's, in bytes
    #[arg(long, value_name = "N")]
    pub memory_bytes: Option<i64>,
    /// Simulate one node for each node credentials file in this directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["credentials", "node"])]
    pub sim_credentials_dir: Option<PathBuf>,
    /// Simulate only the first N nodes, by file name
    #[arg(long, value_name = "N", requires = "sim_credentials_dir", conflicts_with = "credentials")]
    pub sim_nodes: Option<usize>,
    /// Latency of a simulated container start
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = Unit::MILLISECONDS.parser())]
    pub sim_start_delay_ms: u64,
    /// Latency of a simulated container stop
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = Unit::MILLISECONDS.parser())]
    pub sim_stop_delay_ms: u64,
}

/// The container runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RuntimeKind {
    /// Run containers with Docker
    Docker,
    /// Simulate containers without running anything
    Sim,
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("{text:?} is not key=value"))?;
    if key.is_empty() { Err("a label needs a key".to_owned()) } else { Ok((key.to_owned(), value.to_owned())) }
}

impl Arguments {
    /// The image garbage collection policy.
    pub fn image_policy(&self) -> anyhow::Result<Policy> {
        let (high, low) = (self.image_gc_high_threshold, self.image_gc_low_threshold);
        anyhow::ensure!(
            low < high,
            "--image-gc-low-threshold {low} must be lower than --image-gc-high-threshold {high}"
        );
        Ok(Policy { high_percent: high, low_percent: low, min_age_s: self.minimum_image_ttl_duration.as_secs() })
    }

    /// The eviction settings.
    pub fn eviction(&self) -> Result<eviction::Settings, ThresholdError> {
        // Not read by clap, which would treat the variable as an agent flag and reject the `purge` and `halt`
        // subcommands.
        let hard = self.eviction_hard.clone().or_else(|| std::env::var(EVICTION_HARD).ok());
        let hard = hard.as_deref().unwrap_or(threshold::HARD);
        Ok(eviction::Settings {
            thresholds: threshold::parse(hard, &self.eviction_soft, &self.eviction_soft_grace_period)?,
            transition: self.eviction_pressure_transition_period,
            soft_grace_s: self.eviction_max_pod_grace_period,
        })
    }

    /// The grace periods for a host shutdown.
    pub fn shutdown(&self) -> Periods {
        Periods { total: self.shutdown_grace_period, critical: self.shutdown_grace_period_critical_pods }
    }

    /// The labels as a map.
    pub fn label_map(&self) -> BTreeMap<String, String> {
        self.labels.iter().cloned().collect()
    }
}

/// The source address of the host's default route. Sends no packets.
pub fn host_address() -> String {
    let probe = UdpSocket::bind("0.0.0.0:0").and_then(|socket| {
        // A documentation address; connecting a UDP socket only selects a route.
        socket.connect("192.0.2.1:9")?;
        socket.local_addr()
    });
    probe.map_or_else(|_| "127.0.0.1".to_owned(), |address| address.ip().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_read() {
        let base = ["kubus-nodeagent", "--data-dir", "/d"];
        let parse = |more: &[&str]| Arguments::try_parse_from(base.iter().chain(more));
        let one = parse(&["--credentials", "c.json", "--labels", "a=b,c="]).expect("one node");
        assert_eq!(one.label_map(), [("a".to_owned(), "b".to_owned()), ("c".to_owned(), String::new())].into());
        assert_eq!((one.runtime, one.max_pods), (RuntimeKind::Docker, 110));
        parse(&["--runtime", "sim", "--sim-credentials-dir", "d", "--sim-nodes", "3"]).expect("many nodes");
        assert_eq!(one.eviction().expect("thresholds").thresholds.len(), 5);
        assert_eq!(one.system_reserved + one.kube_reserved, Amounts::default());
        assert_eq!(one.shutdown(), Periods::default());
        assert_eq!(one.image_policy().expect("a policy"), Policy::default());
        let wrong = parse(&["--credentials", "c", "--image-gc-high-threshold", "70"]).expect("arguments");
        assert!(
            wrong.image_policy().expect_err("low above high").to_string().starts_with("--image-gc-low-threshold 80")
        );
        let words =
            ["--credentials", "c", "--max-pods=9", "--gateway=1.1.1.1:1", "--max-pods=5", "--gateway=1.1.1.2:1"];
        let twice = parse(&words).expect("the last word counts");
        assert_eq!((twice.max_pods, twice.gateways.len()), (5, 2));
        assert!(parse(&[]).is_err());
        assert!(parse(&["--credentials", "c", "--sim-nodes", "3"]).is_err());
        assert!(parse(&["--credentials", "c", "--labels", "a"]).is_err());
    }
}
