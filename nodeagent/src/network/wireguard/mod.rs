//! The WireGuard interface for pod traffic. Its private key exists only in the interface, and the Node has the public one.

mod commands;
mod health;
mod peers;

pub use peers::Mesh;

use super::host::has_device;
use super::kernel::{self, KernelError};
use super::route_listing;
use super::routes::{self, ClusterRoutes};
use crate::api::{ApiFailure, NodeApi};
use commands::PROTOCOL;
use health::Silences;
use ipnet::IpNet;
use jiff::Timestamp;
use kubus_proto::time::timestamp;
use peers::Peers;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// The names of these interfaces, as an nftables pattern.
pub const DEVICES: &str = "kubus-wg*";
/// Not 51820, which the host's own VPN may have.
pub const PORT: u16 = 51_875;
/// How many more bytes than VXLAN it adds to a packet.
pub const EXTRA_BYTES: u32 = 10;
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum WireGuardError {
    #[error("pod traffic cannot be encrypted; install wireguard-tools, and the kernel module or wireguard-go: {0}")]
    Missing(KernelError),
    #[error("cannot configure WireGuard: {0}")]
    Failed(#[from] KernelError),
}

/// The interface of the agent with one nftables table.
pub struct Device {
    name: String,
    /// The metric of its routes. Those that take over without the interface have the next one.
    metric: u32,
    applied: Peers,
    silences: Silences,
    /// The public key that was published last, which the cached Node may not have yet.
    published: Option<(String, tokio::time::Instant)>,
}

impl Device {
    pub fn new(table: &str) -> Self {
        let metric = routes::metric(table) & !1;
        Self {
            name: format!("kubus-wg{:06x}", metric >> 8),
            metric,
            applied: Peers::new(),
            silences: Silences::default(),
            published: None,
        }
    }

    /// Brings the interface, its key, its peers and the routes up to date. Returns a description of the nodes that it does
    /// not reach.
    pub async fn sync(
        &mut self,
        cluster: &ClusterRoutes,
        mesh: &Mesh,
        mtu: u32,
        api: &dyn NodeApi,
    ) -> Result<Option<String>, WireGuardError> {
        // First, so that pod traffic never takes the default route, whatever fails.
        sync_routes(&mesh.pod_cidrs, None, self.metric + 1).await?;
        if !has_device(&self.name) {
            self.applied.clear();
            self.create().await.map_err(WireGuardError::Missing)?;
        }
        let name = self.name.clone();
        let current =
            kernel::filter("wg", &["show", &name, "public-key"], "").await.map_err(WireGuardError::Missing)?;
        self.sync_key(current, mesh, mtu, api).await?;
        let mtu = super::mtu::of_interface(mtu.min(mesh.peer_mtu.unwrap_or(mtu)), &cluster.own);
        let address = cluster.own_ipv4().map(|own| format!("address replace {}/32 dev {name}\n", own.network()));
        let script = format!("link set {name} mtu {mtu} up\n{}", address.unwrap_or_default());
        kernel::run("ip", &["-batch", "-"], &script).await?;
        let sessions = commands::sessions(&kernel::output("wg", &["show", &name, "dump"]).await?);
        for gone in sessions.keys().filter(|key| !mesh.peers.contains_key(*key)) {
            kernel::run("wg", &["set", &name, "peer", gone, "remove"], "").await?;
        }
        let changed = commands::configuration(&mesh.peers, &std::mem::take(&mut self.applied));
        if !changed.is_empty() {
            kernel::run("wg", &["addconf", &name, "/dev/stdin"], &changed).await?;
        }
        self.applied.clone_from(&mesh.peers);
        // If a host's own address arrives untranslated, a route to it would lead the tunnel into itself.
        let hosts = mesh.hosts.iter().filter(|host| sessions.values().all(|session| session.source != Some(**host)));
        let mut remote = mesh.pod_cidrs.clone();
        if !mesh.hosts.is_empty() {
            let networks = commands::routed_networks(&route_listing::read_family("-4", &[]).await?);
            let unrouted = hosts.filter(|host| !networks.iter().any(|network| network.contains(*host)));
            remote.extend(unrouted.copied().map(IpNet::from));
        }
        sync_routes(&remote, Some(&name), self.metric).await?;
        Ok(self.silences.step(mesh, &sessions, Timestamp::now()))
    }

    async fn create(&self) -> Result<(), KernelError> {
        if let Err(error) = kernel::run("ip", &["link", "add", &self.name, "type", "wireguard"], "").await {
            kernel::run("wireguard-go", &[&self.name], "").await?;
            tracing::warn!(%error, "the kernel has no WireGuard; using wireguard-go, which is slower");
        }
        Ok(())
    }

    /// Replaces a key that is missing, old or not the published one. The old key stays while the API is unavailable.
    async fn sync_key(&mut self, current: String, mesh: &Mesh, mtu: u32, api: &dyn NodeApi) -> Result<(), KernelError> {
        let is_fresh =
            self.published.as_ref().is_some_and(|(key, at)| *key == current && at.elapsed() < PUBLISH_TIMEOUT);
        if is_fresh || (mesh.own_key.as_ref() == Some(&current) && !mesh.is_rotation_due(Timestamp::now())) {
            if !is_fresh && mesh.own_mtu != Some(mtu) {
                publish(api, json!({peers::MTU: mtu.to_string()})).await;
            }
            return Ok(());
        }
        let private = kernel::filter("wg", &["genkey"], "").await?;
        let public = kernel::filter("wg", &["pubkey"], &private).await?;
        let created = timestamp(Timestamp::now());
        if !publish(api, json!({peers::KEY: public, peers::CREATED: created, peers::MTU: mtu.to_string()})).await {
            return Ok(());
        }
        self.published = Some((public, tokio::time::Instant::now()));
        let arguments = ["set", &self.name, "listen-port", &PORT.to_string(), "private-key", "/dev/stdin"];
        kernel::run("wg", &arguments, &private).await
    }
}

/// Writes annotations of the Node, and returns whether that succeeded.
async fn publish(api: &dyn NodeApi, annotations: Value) -> bool {
    let patch = api.patch_node(json!({"metadata": {"annotations": annotations}}));
    let result = tokio::time::timeout(PUBLISH_TIMEOUT, patch).await;
    let result = result.unwrap_or_else(|timeout| Err(ApiFailure::Unavailable(timeout.to_string())));
    result.inspect_err(|error| tracing::warn!(%error, "cannot publish the WireGuard key or MTU; retrying")).is_ok()
}

async fn sync_routes(wanted: &BTreeSet<IpNet>, device: Option<&str>, metric: u32) -> Result<(), KernelError> {
    let listing = route_listing::read(&["proto", PROTOCOL]).await?;
    match commands::route_script(&listing, wanted, device, metric) {
        script if script.is_empty() => Ok(()),
        script => kernel::run("ip", &["-force", "-batch", "-"], &script).await,
    }
}

/// Removes the interface and the routes of the agent with this table, if it has any.
pub async fn remove(table: &str) -> Result<(), KernelError> {
    let Device { name, metric, .. } = Device::new(table);
    if has_device(&name) {
        kernel::run("ip", &["link", "delete", &name], "").await?;
    }
    sync_routes(&BTreeSet::new(), None, metric + 1).await
}
