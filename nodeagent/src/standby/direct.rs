//! A second path for leases: UDP over the pod network. Without it, pods would be fenced while no NATS server runs.
//!
//! Each agent introduces its port and a key over NATS. Both sides keep sending, which keeps stateful firewalls open.

use super::Message;
use kubus_proto::codec;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;
use uuid::Uuid;

const DATAGRAM_LIMIT_BYTES: usize = 64 << 10;

/// How the receiver of this reaches its sender.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Introduction {
    port: u16,
    key: [u8; blake3::KEY_LEN],
}

#[derive(Serialize, Deserialize)]
struct Datagram {
    sender: String,
    message: ByteBuf,
    tag: [u8; blake3::OUT_LEN],
}

struct Peer {
    address: SocketAddr,
    key: [u8; blake3::KEY_LEN],
    /// That of its newest renewal. A repeated one must not show a dead primary as alive.
    requested_at: Duration,
}

pub struct Direct {
    node: String,
    /// The keys that this agent gives out derive from it.
    secret: [u8; blake3::KEY_LEN],
    socket: Option<(UdpSocket, Vec<u8>)>,
    peers: BTreeMap<String, Peer>,
}

impl Direct {
    pub fn new(node: &str) -> Self {
        let secret = blake3::hash(&[Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat()).into();
        Self { node: node.to_owned(), secret, socket: None, peers: BTreeMap::new() }
    }

    fn key_for(&self, peer: &str) -> [u8; blake3::KEY_LEN] {
        blake3::keyed_hash(&self.secret, peer.as_bytes()).into()
    }

    /// It listens from the first call on. `None` while this node does not have its `address` on the pod network.
    pub async fn introduce(&mut self, peer: &str, address: Option<IpAddr>) -> Option<Introduction> {
        if self.socket.is_none() {
            self.socket = Some((UdpSocket::bind((address?, 0)).await.ok()?, vec![0; DATAGRAM_LIMIT_BYTES]));
        }
        Some(Introduction { port: self.socket.as_ref()?.0.local_addr().ok()?.port(), key: self.key_for(peer) })
    }

    /// `peer` has introduced itself over NATS. Its clock may have restarted with its machine.
    pub fn meet(&mut self, peer: &str, address: IpAddr, Introduction { port, key }: Introduction) {
        if self.peers.get(peer).is_none_or(|known| known.key != key) {
            let address = SocketAddr::new(address, port);
            self.peers.insert(peer.to_owned(), Peer { address, key, requested_at: Duration::ZERO });
        }
    }

    /// It may be lost.
    pub fn send(&self, peer: &str, message: &Message) {
        let (Some((socket, _)), Some(peer), Ok(message)) = (&self.socket, self.peers.get(peer), codec::encode(message))
        else {
            return;
        };
        let tag = blake3::keyed_hash(&peer.key, &message).into();
        if let Ok(bytes) = codec::encode(&Datagram { sender: self.node.clone(), message: message.into(), tag }) {
            _ = socket.try_send_to(&bytes, peer.address);
        }
    }

    /// Returns the next message that a peer has sent, and that peer.
    pub async fn receive(&mut self) -> (String, Message) {
        loop {
            let Some((socket, buffer)) = &mut self.socket else { return std::future::pending().await };
            let Ok(length) = socket.recv(buffer).await else { continue };
            if let Ok(datagram) = codec::decode(&buffer[..length])
                && let Some(received) = self.verify(datagram)
            {
                return received;
            }
        }
    }

    fn verify(&mut self, Datagram { sender, message, tag }: Datagram) -> Option<(String, Message)> {
        // This comparison takes constant time.
        if blake3::keyed_hash(&self.key_for(&sender), &message) != tag {
            return None;
        }
        let peer = self.peers.get_mut(&sender)?;
        let message = codec::decode(&message).ok()?;
        match &message {
            Message::Renew { requested_at, .. } if *requested_at > peer.requested_at => {
                peer.requested_at = *requested_at
            }
            Message::Grant { .. } => {}
            _ => return None,
        }
        Some((sender, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn renewal(second: u64) -> Message {
        Message::Renew { requested_at: Duration::from_secs(second), volumes: BTreeMap::new(), fenced: [].into() }
    }

    #[tokio::test]
    async fn a_repeated_renewal_and_one_with_the_key_of_another_node_are_dropped() {
        let [mut primary, mut standby, mut impostor] = ["a", "b", "a"].map(Direct::new);
        standby.meet("a", LOOPBACK, primary.introduce("b", Some(LOOPBACK)).await.expect("a socket"));
        primary.meet("b", LOOPBACK, standby.introduce("a", Some(LOOPBACK)).await.expect("a socket"));
        impostor.introduce("b", Some(LOOPBACK)).await;
        impostor.meet("b", LOOPBACK, standby.introduce("c", Some(LOOPBACK)).await.expect("a socket"));
        for sender in [&primary, &impostor] {
            sender.socket.as_ref().expect("a socket").0.writable().await.expect("writable");
        }
        for (sender, second) in [(&primary, 1), (&primary, 1), (&impostor, 2), (&primary, 3)] {
            sender.send("b", &renewal(second));
        }
        for second in [1, 3] {
            let received = tokio::time::timeout(Duration::from_secs(10), standby.receive()).await.expect("a message");
            assert_eq!(received, ("a".to_owned(), renewal(second)));
        }
    }
}
