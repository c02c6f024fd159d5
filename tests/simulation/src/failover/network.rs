//! Messages between the hosts, the API and the controller. They are lost, delayed and reordered.

use super::api::{Pod, Write};
use super::host::Data;
use kubus_api::lineage::Lineage;
use kubus_api::standby::{Round, VolumeStandby, VolumeStandbyStatus};
use kubus_failover::Renewal;
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;

const USUAL_DELAY: Duration = Duration::from_millis(300);
const CONGESTED_DELAY: Duration = Duration::from_secs(8);
const CONGESTED_LOSS: f64 = 0.2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    Host(usize),
    Api,
    Controller,
}

/// What an agent's watches have shown it.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// When the API had this state.
    pub time: Duration,
    /// Of each VolumeStandby.
    pub versions: Vec<Option<String>>,
    pub pod: Option<Pod>,
    pub down_nodes: Vec<String>,
    pub fenced_addresses: Vec<String>,
    pub are_claims_deleted: bool,
}

/// A round of some volumes.
#[derive(Clone, Debug)]
pub struct Stream {
    pub round: Round,
    pub snapshots: Vec<(usize, Data)>,
    /// For each snapshot: its lineage, and whether it is a full copy. It is empty until the standby's inventory has arrived.
    pub lineages: Vec<(Lineage, bool)>,
}

#[derive(Clone, Debug)]
pub enum Message {
    /// `stopped` is a pod that is being deleted and does not run.
    Heartbeat {
        stopped: Option<u64>,
    },
    View(View),
    /// A read, after a write of the status if the object still has that version.
    Request {
        volume: usize,
        id: u64,
        write: Option<Box<(Option<String>, VolumeStandbyStatus)>>,
    },
    Response {
        volume: usize,
        id: u64,
        object: Option<Box<VolumeStandby>>,
    },
    /// `agent` tells the sender from its successors.
    Renew {
        volume: usize,
        renewal: Renewal,
        agent: u64,
        requested_at: Duration,
    },
    Renewed {
        volume: usize,
        agent: u64,
        requested_at: Duration,
    },
    Offer(Stream),
    /// For each snapshot of the offer, what the replica has.
    Inventory(Round, Vec<Option<(Round, Lineage)>>),
    Round(Stream),
    Committed(Round),
    Write(Write),
}

pub struct Envelope {
    pub due: Duration,
    pub from: Peer,
    pub to: Peer,
    pub message: Message,
}

#[derive(Default)]
pub struct Network {
    pub in_flight: Vec<Envelope>,
    /// Each is one direction. An entry is repeated for each fault that cuts it.
    pub cuts: Vec<(Peer, Peer)>,
    pub is_congested: bool,
}

impl Network {
    pub fn send(&mut self, from: Peer, to: Peer, message: Message, now: Duration, random: &mut StdRng) {
        if self.cuts.contains(&(from, to)) || (self.is_congested && random.random_bool(CONGESTED_LOSS)) {
            return;
        }
        let longest = if self.is_congested && random.random() { CONGESTED_DELAY } else { USUAL_DELAY };
        self.in_flight.push(Envelope { due: now + random.random_range(Duration::ZERO..longest), from, to, message });
    }
}
