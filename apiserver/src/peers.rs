//! The flags and the metric of direct connections to other API servers.

use anyhow::{Context, ensure};
use kubus_storage::{Direct, PeerIdentity};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

/// Where and as whom this API server accepts direct connections.
#[derive(Debug, clap::Args)]
pub struct PeerArguments {
    /// Address for direct connections of other API servers; port 0 picks a free one. If omitted, Raft uses only NATS
    #[arg(long, value_name = "ADDRESS:PORT", requires_all = ["peer_certificate", "peer_key"])]
    peer_listen: Option<SocketAddr>,
    /// Address at which the others reach that port, if it is not that of --peer-listen
    #[arg(long, value_name = "IP", requires = "peer_listen")]
    peer_advertise: Option<IpAddr>,
    /// Client and server certificate for that address, issued by the cluster's CA
    #[arg(long, value_name = "FILE", requires = "peer_listen")]
    peer_certificate: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "peer_listen")]
    peer_key: Option<PathBuf>,
}

impl PeerArguments {
    /// Opens the listener. A port in use must not keep an upgraded member from starting, so it is only logged.
    pub async fn listen(self, ca: &str) -> anyhow::Result<Option<Arc<Direct>>> {
        let (Some(address), Some(certificate), Some(key)) = (self.peer_listen, self.peer_certificate, self.peer_key)
        else {
            return Ok(None);
        };
        let advertised = self.peer_advertise.unwrap_or(address.ip());
        ensure!(!advertised.is_unspecified(), "--peer-listen: name an address that other API servers can reach");
        let identity = PeerIdentity::load(ca, certificate, key).context("invalid --peer-certificate or --peer-key")?;
        let warn = |error: &_| tracing::warn!(%address, %error, "cannot listen for direct connections; using NATS");
        Ok(Direct::bind_advertising(address, advertised, identity).await.inspect_err(warn).ok())
    }
}

/// Reports how many members are connected directly.
pub struct Metrics(pub Option<Arc<Direct>>);

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Number of members to which Raft messages go directly, not over NATS";
        let connected = self.0.as_ref().map_or(0, |direct| direct.connected() as i64);
        encoder.encode_descriptor("kubus_raft_direct_peers", help, None, MetricType::Gauge)?.encode_gauge(&connected)
    }
}
