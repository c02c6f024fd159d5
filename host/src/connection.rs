//! The administrator's connection to the API, and the questions that many commands ask over it.

use crate::Home;
use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kubus_client::{Api, Bus, Credentials, HasMetadata};
use kubus_proto::request::Method;
use kubus_proto::server_status::{STATUS_PATH, ServerStatus};
use kubus_proto::{ApiRequest, typed};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::Mutex;

pub const SYSTEM_NAMESPACE: &str = "kube-system";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The status of any one API server. The timeout is short, so that callers can check in between that it is still
/// running.
pub async fn status(bus: &Bus) -> anyhow::Result<ServerStatus> {
    let response = bus.request(ApiRequest::new(Method::Get, STATUS_PATH));
    let response = tokio::time::timeout(STATUS_TIMEOUT, response).await.context("no API server responds")??;
    Ok(typed::decode(&response.body)?)
}

/// Names of the nodes that are Ready.
pub async fn ready_nodes(bus: &Bus) -> anyhow::Result<Vec<String>> {
    ready_nodes_since(bus, None).await
}

/// Those that were reported Ready at or after `since`. A restored Node has the status of its backup.
pub async fn ready_nodes_since(bus: &Bus, since: Option<jiff::Timestamp>) -> anyhow::Result<Vec<String>> {
    Ok(ready_names(&Api::<Node>::all(bus).list().await?, since))
}

/// Like [`ready_nodes`] for a worker, which may read only its own Node.
pub async fn own_ready_node(bus: &Bus, name: &str) -> anyhow::Result<Vec<String>> {
    Ok(ready_names(&[Api::<Node>::all(bus).get(name).await?], None))
}

fn ready_names(nodes: &[Node], since: Option<jiff::Timestamp>) -> Vec<String> {
    let is_ready = |node: &&Node| {
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let Some(ready) = conditions.find(|condition| condition.type_ == "Ready") else { return false };
        ready.status == "True" && since <= ready.last_heartbeat_time.as_ref().map(|time| time.0)
    };
    nodes.iter().filter(is_ready).map(|node| node.name().to_owned()).collect()
}

/// Connects as the admin user.
pub async fn connect(home: &Home) -> anyhow::Result<Bus> {
    Ok(Bus::connect(&Credentials::load(&home.credentials("admin"))?).await?)
}

/// Connects as a component, so that history and `kubus undo` do not take the writes for a user's.
pub async fn connect_as_controllers(home: &Home, replica: u64) -> anyhow::Result<Bus> {
    Ok(Bus::connect(&Credentials::load(&home.credentials(&format!("controllers-{replica}")))?).await?)
}

/// Connects as the admin user, retrying for up to `limit` while NATS is down.
pub async fn connect_within(home: &Home, limit: Duration) -> anyhow::Result<Bus> {
    let credentials = Credentials::load(&home.credentials("admin"))?;
    tokio::time::timeout(limit, Bus::connect_retrying(&credentials)).await.context("timed out connecting to NATS")
}

/// The admin's connection that a supervisor's watches share, because each connection receives every bookmark. A caller
/// asks again when it is lost, since the CA or the address may have changed.
pub async fn shared(home: &Home) -> anyhow::Result<Bus> {
    static SHARED: Mutex<Option<(PathBuf, Bus)>> = Mutex::const_new(None);
    let file = home.credentials("admin");
    let mut shared = SHARED.lock().await;
    shared.take_if(|(known, bus)| *known != file || !bus.is_connected());
    if let Some((_, bus)) = &*shared {
        return Ok(bus.clone());
    }
    let credentials = Credentials::load(&file)?;
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, Bus::connect_renewing(&credentials, &file));
    let bus = connecting.await.context("timed out connecting to NATS")?;
    *shared = Some((file, bus.clone()));
    Ok(bus)
}
