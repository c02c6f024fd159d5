//! The administrator's connection to the API, and the questions that many commands ask over it.

use crate::Home;
use anyhow::Context;
use kubus_client::{Bus, Credentials};
use kubus_proto::json::items;
use kubus_proto::kinds::node;
use kubus_proto::request::Method;
use kubus_proto::server_status::{STATUS_PATH, ServerStatus};
use kubus_proto::{ApiRequest, typed};
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::Mutex;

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
    let is_current = |node: &&Value| {
        let ready = items(&node["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
        since <= ready.and_then(|ready| ready["lastHeartbeatTime"].as_str()?.parse().ok())
    };
    let response = bus.request(ApiRequest::new(Method::Get, "/api/v1/nodes")).await?;
    let list: Value = typed::decode(&response.body)?;
    Ok(ready_names(items(&list["items"]).filter(is_current)))
}

pub fn ready_names<'a>(nodes: impl Iterator<Item = &'a Value>) -> Vec<String> {
    let ready = nodes.filter(|node| node::is_ready(node) == Some(true));
    ready.filter_map(|node| Some(node["metadata"]["name"].as_str()?.to_owned())).collect()
}

/// Connects as the admin user.
pub async fn connect(home: &Home) -> anyhow::Result<Bus> {
    Ok(Bus::connect(&Credentials::load(&home.credentials("admin"))?).await?)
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
