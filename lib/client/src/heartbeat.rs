//! Publishes and receives node heartbeats, and the disconnect events that show at once that a node agent has exited.

pub(crate) mod inquiry;
pub(crate) mod report;

use crate::{Bus, BusError, bus_token};
use futures::StreamExt;
use kubus_proto::heartbeat::Heartbeat;
use kubus_proto::{codec, subject, typed};
use serde::Deserialize;

pub use inquiry::{Closed, Probe, closed_connections, inquire, probes, reports, witness};
pub use report::{Report, report};

/// The condition of a node whose heartbeats arrive, but which does not receive the changes of its pods.
pub const POD_SYNC_STALLED: &str = "PodSyncStalled";
/// The condition of a node for which two agents send heartbeats.
pub const DUPLICATE_AGENT: &str = "DuplicateAgent";

/// Disconnect reasons that mean the client's process or host is gone. Other reasons are the server's own, or timeouts
/// that the network may have caused.
const CLIENT_GONE_REASONS: [&str; 2] = ["Client Closed", "Read Error"];

/// Publishes one heartbeat. `Ok` does not mean that it was delivered.
pub async fn publish(bus: &Bus, heartbeat: &Heartbeat) -> Result<(), BusError> {
    let payload = codec::encode(heartbeat)?;
    bus.publish(subject::heartbeat(&heartbeat.node), payload.into()).await
}

/// Subscribes to all heartbeats. The stream survives reconnects.
pub async fn subscribe(bus: &Bus) -> Result<impl futures::Stream<Item = Heartbeat> + Send + Unpin + use<>, BusError> {
    let messages = bus.subscribe(subject::HEARTBEATS.to_owned()).await?;
    Ok(messages.filter_map(|message| {
        std::future::ready(read(&message.subject, &message.payload, subject::heartbeat).map(Heartbeat::from))
    }))
}

/// The relevant part of a NATS disconnect event.
/// <https://docs.nats.io/running-a-nats-service/configuration/sys_accounts>
#[derive(Deserialize)]
struct Disconnect {
    client: Client,
    reason: String,
}

#[derive(Deserialize)]
struct Client {
    /// The token, which the server verified. The event's `name` is chosen by the client and cannot be trusted.
    #[serde(default)]
    jwt: String,
    #[serde(default)]
    name: String,
    id: Option<u64>,
}

fn closed(payload: &[u8]) -> Option<Closed> {
    let event: Disconnect = serde_json::from_slice(payload)
        .inspect_err(|error| tracing::warn!(%error, "failed to decode a NATS disconnect event"))
        .ok()?;
    let identity = bus_token::identity(&event.client.jwt)?;
    let node = subject::node_of(&identity).filter(|_| CLIENT_GONE_REASONS.contains(&event.reason.as_str()))?;
    Some(Closed {
        node: node.to_owned(),
        connection: event.client.id,
        was_test: event.client.name == crate::bus::manager::PROBE_NAME,
    })
}

/// Only the subject authenticates the sender, so a heartbeat for another node is dropped.
fn read(subject: &str, payload: &[u8], subject_of: fn(&str) -> String) -> Option<Report> {
    match typed::decode::<Report>(payload) {
        Ok(heartbeat) if subject_of(&heartbeat.node) == subject => Some(heartbeat),
        Ok(heartbeat) => {
            tracing::warn!(subject, node = %heartbeat.node, "dropped a heartbeat whose node does not match its subject");
            None
        }
        Err(error) => {
            tracing::warn!(subject, %error, "failed to decode a heartbeat");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Role;

    #[test]
    fn only_a_node_itself_says_that_it_lives() {
        let heartbeat = Heartbeat {
            node: "n1".into(),
            boot_id: uuid::Uuid::nil(),
            sequence: 3,
            ready: true,
            message: String::new(),
            leaving: false,
        };
        let payload = codec::encode(&heartbeat).expect("encode");
        let read = |on: &str, payload: &[u8]| read(on, payload, subject::heartbeat).map(Heartbeat::from);
        let with_progress = codec::encode(&Report::new(heartbeat.clone(), Some(7))).expect("encode");
        assert_eq!(typed::decode::<Heartbeat>(&with_progress).expect("earlier releases read it"), heartbeat);
        assert_eq!(read("kubus.hb.n1", &payload), Some(heartbeat));
        assert_eq!(read("kubus.hb.n2", &payload), None);
        assert_eq!(read("kubus.hb.n1", b"x"), None);
    }

    #[test]
    fn only_the_end_of_an_agent_is_one() {
        let authority = bus_token::OperatorKeys::new().expect("keys");
        let event = |identity: &str, reason: &str| {
            let token = authority.issue_token(identity, &Role::Scheduler, "U", None).expect("a token");
            let client = serde_json::json!({"id": 7, "name": "node:other", "jwt": token});
            let payload = serde_json::json!({"client": client, "reason": reason}).to_string();
            closed(payload.as_bytes()).map(|closed| closed.node)
        };
        assert_eq!(event("node:n1", "Client Closed").as_deref(), Some("n1"));
        assert_eq!(event("node:n1", "Stale Connection"), None, "its cable may be cut");
        assert_eq!(event("admin", "Client Closed"), None);
        assert_eq!(closed(b"x").map(|closed| closed.node), None);
    }
}
