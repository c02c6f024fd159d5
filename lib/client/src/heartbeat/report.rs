//! A heartbeat with the progress of the node's pod watch. Earlier releases read it as a plain heartbeat.

use crate::watch::Progress;
use crate::{Bus, BusError};
use kubus_proto::heartbeat::Heartbeat;
use kubus_proto::{codec, subject};
use serde::{Deserialize, Serialize};

/// The fields of a [`Heartbeat`], and the node's progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// Name of the Node object.
    pub node: String,
    boot_id: uuid::Uuid,
    sequence: u64,
    ready: bool,
    #[serde(default)]
    message: String,
    #[serde(default)]
    leaving: bool,
    /// The agent has received all changes of its pods up to this revision. Agents up to 0.4.0 report none.
    #[serde(default)]
    pub pods_revision: Option<u64>,
    /// The NATS client ID of the connection that carries it. Agents up to 0.4.0 report none.
    #[serde(default)]
    pub connection: Option<u64>,
}

impl Report {
    /// Adds the progress to a heartbeat.
    pub fn new(heartbeat: Heartbeat, pods_revision: Option<u64>) -> Self {
        let Heartbeat { node, boot_id, sequence, ready, message, leaving } = heartbeat;
        Self { node, boot_id, sequence, ready, message, leaving, pods_revision, connection: None }
    }
}

impl From<Report> for Heartbeat {
    fn from(Report { node, boot_id, sequence, ready, message, leaving, .. }: Report) -> Self {
        Self { node, boot_id, sequence, ready, message, leaving }
    }
}

/// Publishes one heartbeat with the position of the watch `pods`.
pub async fn report(bus: &Bus, heartbeat: &Heartbeat, pods: &Progress) -> Result<(), BusError> {
    send(bus, heartbeat, Some(pods.reached())).await
}

pub(crate) async fn send(bus: &Bus, heartbeat: &Heartbeat, pods_revision: Option<u64>) -> Result<(), BusError> {
    let connection = bus.nats().map(|nats| nats.server_info().client_id).filter(|id| *id != 0);
    let payload = codec::encode(&Report { connection, ..Report::new(heartbeat.clone(), pods_revision) })?;
    bus.publish(subject::heartbeat(&heartbeat.node), payload.into()).await
}
