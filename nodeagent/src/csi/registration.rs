//! Registers the drivers whose sockets appear in `plugins_registry`, and reports them in the node's CSINode.

use super::messages::{Capabilities, PluginInfo, RegistrationStatus};
use super::{Csi, Driver, STORAGE_API};
use crate::api::ApiFailure;
use crate::event::Recorder;
use crate::grpc::{QUERY_TIMEOUT, Socket};
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The pause before a socket is tried again.
const RETRY: Duration = Duration::from_secs(3);
/// The node annotation from which older attachers read its id for each driver.
const NODE_ID: &str = "csi.volume.kubernetes.io/nodeid";

/// A socket's creation time and inode, and its path. A restarted plugin creates a new one, which sorts last.
type Identity = (i64, i64, u64, PathBuf);

/// The driver behind each socket, or when to try it again.
#[derive(Default)]
pub struct Sockets(BTreeMap<Identity, Result<(String, Driver), Instant>>);

fn identities(directory: &Path) -> Vec<Identity> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let sockets = entries
        .filter_map(|entry| Some((entry.metadata().ok().filter(|found| found.file_type().is_socket())?, entry.path())));
    sockets.map(|(found, path)| (found.mtime(), found.mtime_nsec(), found.ino(), path)).collect()
}

impl Sockets {
    /// Registers new sockets, forgets removed ones, and returns the drivers by name.
    pub(super) async fn scan(&mut self, csi: &Csi, recorder: &Recorder) -> BTreeMap<String, Driver> {
        let present = identities(&csi.directory.root().join("plugins_registry"));
        self.0.retain(|identity, state| {
            present.contains(identity) && state.as_ref().err().is_none_or(|retry_at| *retry_at > Instant::now())
        });
        for identity in present {
            if let Entry::Vacant(entry) = self.0.entry(identity) {
                let warn = |message| recorder.record_node(&csi.node, true, "PluginRegistrationFailed", message);
                let registered = register(&entry.key().3, warn).await;
                entry.insert(registered.ok_or_else(|| Instant::now() + RETRY));
            }
        }
        self.0.values().flatten().cloned().collect()
    }
}

async fn register(path: &Path, warn: impl FnOnce(String)) -> Option<(String, Driver)> {
    let socket = Socket(path.to_owned());
    let plugin = socket.call::<PluginInfo>("/pluginregistration.Registration/GetInfo", (), QUERY_TIMEOUT).await;
    // A plugin that was killed leaves its socket behind.
    let plugin = plugin.inspect_err(|error| tracing::debug!(%error, "a plugin does not respond")).ok()?;
    let driver = describe(&plugin, path).await;
    let error = driver.as_ref().err().cloned();
    let status = RegistrationStatus { plugin_registered: error.is_none(), error: error.clone().unwrap_or_default() };
    let notified =
        socket.call::<()>("/pluginregistration.Registration/NotifyRegistrationStatus", status, QUERY_TIMEOUT).await;
    if let Some(error) = error.or(notified.err().map(String::from)) {
        warn(format!("cannot register the plugin {:?}: {error}", plugin.name));
        return None;
    }
    Some((plugin.name, driver.ok()?))
}

async fn describe(plugin: &PluginInfo, own_socket: &Path) -> Result<Driver, String> {
    if plugin.kind != "CSIPlugin" {
        return Err(format!(
            "plugins of type {:?} are not supported here; device plugins register at kubelet.sock",
            plugin.kind
        ));
    }
    if !plugin.supported_versions.iter().any(|version| version.trim_start_matches('v').split('.').next() == Some("1")) {
        return Err(format!("it supports CSI {:?}, and the node needs 1.x", plugin.supported_versions));
    }
    let socket = Socket(if plugin.endpoint.is_empty() {
        own_socket.to_owned()
    } else {
        plugin.endpoint.trim_start_matches("unix://").into()
    });
    let info = socket.call("/csi.v1.Node/NodeGetInfo", (), QUERY_TIMEOUT).await?;
    let Capabilities { capabilities } = socket.call("/csi.v1.Node/NodeGetCapabilities", (), QUERY_TIMEOUT).await?;
    Ok(Driver { socket, info, capabilities: capabilities.into_iter().filter_map(|one| Some(one.rpc?.kind)).collect() })
}

fn topology(driver: &Driver) -> impl Iterator<Item = (&String, &String)> {
    driver.info.accessible_topology.iter().flat_map(|topology| &topology.segments)
}

/// A driver's entry in a CSINode.
fn entry((name, driver): (&String, &Driver)) -> Value {
    let mut entry = json!({"name": name, "nodeID": driver.info.node_id, "topologyKeys": topology(driver).map(|(key, _)| key).collect::<Vec<_>>()});
    if driver.info.max_volumes_per_node > 0 {
        entry["allocatable"] = json!({"count": driver.info.max_volumes_per_node.min(i32::MAX.into())});
    }
    entry
}

impl Csi {
    /// Writes the drivers into the CSINode, and their topology and ids into the Node. A node that never had one writes nothing.
    pub(super) async fn publish_drivers(&self, drivers: &BTreeMap<String, Driver>) -> Result<(), ApiFailure> {
        let is_new = self.storage_object("csinodes", &self.node).await?.is_null();
        if is_new && drivers.is_empty() {
            return Ok(());
        }
        let node = self.api.node().await?.ok_or(ApiFailure::Gone)?;
        let labels: BTreeMap<_, _> = drivers.values().flat_map(topology).collect();
        let ids: BTreeMap<_, _> = drivers.iter().map(|(name, driver)| (name, &driver.info.node_id)).collect();
        let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
        self.api.patch_node(json!({"metadata": {"labels": labels, "annotations": {NODE_ID: ids}}})).await?;
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": self.node, "uid": node.metadata.uid});
        let object = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "CSINode",
            "metadata": {"name": self.node, "ownerReferences": [owner]},
            "spec": {"drivers": drivers.iter().map(entry).collect::<Vec<_>>()},
        });
        let (method, name) =
            if is_new { (Method::Post, String::new()) } else { (Method::Patch, format!("/{}", self.node)) };
        self.api.request(method, format!("{STORAGE_API}/csinodes{name}"), object).await?;
        self.report_volumes_in_use().await
    }
}
