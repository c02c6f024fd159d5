//! Resource usage reports, which nodes publish and API servers receive.

use crate::{Bus, BusError};
use futures::StreamExt;
use kubus_proto::usage::NodeUsage;
use kubus_proto::{codec, subject, typed};

/// Publishes a node's usage. `Ok` does not mean that it was delivered.
pub async fn publish(bus: &Bus, usage: &NodeUsage) -> Result<(), BusError> {
    let payload = codec::encode(usage)?;
    bus.publish(subject::usage(&usage.node), payload.into()).await
}

/// Subscribes to the usage of all nodes. The stream survives reconnects.
pub async fn subscribe(bus: &Bus) -> Result<impl futures::Stream<Item = NodeUsage> + Send + Unpin + use<>, BusError> {
    let messages = bus.subscribe(subject::USAGES.to_owned()).await?;
    Ok(messages.filter_map(|message| std::future::ready(read(&message.subject, &message.payload))))
}

/// Only the subject authenticates the sender, so a report for another node is dropped.
fn read(subject: &str, payload: &[u8]) -> Option<NodeUsage> {
    match typed::decode::<NodeUsage>(payload) {
        Ok(usage) if subject::usage(&usage.node) == subject => Some(usage),
        Ok(usage) => {
            tracing::warn!(subject, node = %usage.node, "dropped a usage report whose node does not match its subject");
            None
        }
        Err(error) => {
            tracing::warn!(subject, %error, "failed to decode a usage report");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_itself_says_what_it_uses() {
        let usage = NodeUsage { node: "n1".into(), at_ms: 7, ..NodeUsage::default() };
        let payload = codec::encode(&usage).expect("encode");
        assert_eq!(read("kubus.usage.n1", &payload), Some(usage));
        assert_eq!(read("kubus.usage.n2", &payload), None);
        assert_eq!(read("kubus.usage.n1", b"x"), None);
    }
}
