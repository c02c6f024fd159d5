//! Inquiries about nodes whose heartbeats do not reach the controller manager. NATS relays over only one route, so each
//! API server probes those nodes and forwards their next heartbeats. A healthy cluster sends none of these messages.

use super::{Report, closed, read};
use crate::watch::Progress;
use crate::{Bus, BusError};
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use kubus_proto::{codec, subject};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;
use tokio::time::Instant;

/// From the leading controller manager to all API servers.
pub(crate) const INQUIRIES: &str = "kubus.inquiry";
/// The heartbeats that API servers forward. The last token is the node.
pub(crate) const RELAYED: &str = "kubus.relayed.*";
/// The most nodes in one message.
const BATCH_COUNT: usize = 1_000;
/// The most nodes that an API server waits for at a time.
const AWAITED_LIMIT: usize = 20_000;
/// How long an API server waits for a heartbeat. Agents up to 0.4.0 ignore probes, and send one at their interval.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(30);
/// Probes within this time get one heartbeat, since every API server sends one.
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// A request for a node's heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Name of the Node object.
    pub node: String,
    /// The revision of the last change of the node's pods.
    pub pods_revision: u64,
}

/// A closed connection of a node agent.
#[derive(Debug)]
pub struct Closed {
    /// Name of the Node object.
    pub node: String,
    /// Its NATS client ID.
    pub connection: Option<u64>,
    /// It only tested a server, to which the agent may now move.
    pub was_test: bool,
}

fn relay_subject(node: &str) -> String {
    RELAYED.replace('*', &subject::token(node))
}

/// Part of the inbox, which the tokens of all releases permit.
fn probe_subject(identity: &str) -> String {
    format!("{}.heartbeat", subject::inbox(identity))
}

/// Asks all API servers to send these probes.
pub async fn inquire(bus: &Bus, probes: &[Probe]) -> Result<(), BusError> {
    for batch in probes.chunks(BATCH_COUNT) {
        bus.publish(INQUIRIES.to_owned(), codec::encode(batch)?.into()).await?;
    }
    Ok(())
}

/// Subscribes to all heartbeats, including those that API servers forward.
pub async fn reports(bus: &Bus) -> Result<BoxStream<'static, Report>, BusError> {
    let direct = bus.subscribe(subject::HEARTBEATS.to_owned()).await?;
    let relayed = bus.subscribe(RELAYED.to_owned()).await?;
    let direct = direct.filter_map(|message| ready(read(&message.subject, &message.payload, subject::heartbeat)));
    let relayed = relayed.filter_map(|message| ready(read(&message.subject, &message.payload, relay_subject)));
    Ok(futures::stream::select(direct, relayed).boxed())
}

/// Subscribes to the disconnects of node agents, including those of their test connections.
pub async fn closed_connections(bus: &Bus) -> Result<BoxStream<'static, Closed>, BusError> {
    let messages = bus.subscribe(subject::DISCONNECTS.to_owned()).await?;
    Ok(messages.filter_map(|message| ready(closed(&message.payload))).boxed())
}

/// Notifies a node agent when it should send a heartbeat at once. A pod watch that is behind replays what it missed.
pub async fn probes(bus: &Bus, pods: Progress) -> Result<BoxStream<'static, ()>, BusError> {
    let messages = bus.subscribe(probe_subject(bus.identity())).await?;
    let mut last: Option<Instant> = None;
    let mut accept = move |payload: &[u8]| {
        let probe: Probe = codec::decode(payload).ok()?;
        // The first poll starts the replay, and later heartbeats report its result.
        pods.reach(probe.pods_revision).now_or_never();
        let is_due = last.is_none_or(|last| last.elapsed() >= PROBE_PAUSE);
        is_due.then(|| last = Some(Instant::now()))
    };
    Ok(messages.filter_map(move |message| ready(accept(&message.payload))).boxed())
}

/// Serves inquiries in an API server until the connection is closed.
pub async fn witness(bus: Bus) {
    if let Err(error) = serve(&bus).await {
        tracing::error!(%error, "cannot forward node heartbeats");
    }
}

async fn serve(bus: &Bus) -> Result<(), BusError> {
    let mut inquiries = bus.subscribe(INQUIRIES.to_owned()).await?;
    // `awaited` names the nodes of the futures in `heartbeats`.
    let mut awaited = BTreeSet::<String>::new();
    let mut heartbeats = FuturesUnordered::new();
    loop {
        let inquiry = tokio::select! {
            biased;
            Some(result) = heartbeats.next() => {
                let (node, heartbeat): (String, Option<async_nats::Message>) = result;
                awaited.remove(&node);
                if let Some(heartbeat) = heartbeat {
                    // The controller manager repeats its inquiry.
                    _ = bus.publish(relay_subject(&node), heartbeat.payload).await;
                }
                continue;
            }
            inquiry = inquiries.next() => inquiry,
        };
        let Some(inquiry) = inquiry else { return Ok(()) };
        let probes = codec::decode::<Vec<Probe>>(&inquiry.payload)
            .inspect_err(|error| tracing::warn!(%error, "failed to decode an inquiry about nodes"));
        for probe in probes.unwrap_or_default() {
            if awaited.len() < AWAITED_LIMIT && awaited.insert(probe.node.clone()) {
                let mut messages = bus.subscribe(subject::heartbeat(&probe.node)).await?;
                let node = probe.node.clone();
                heartbeats.push(async move {
                    (node, tokio::time::timeout(HEARTBEAT_TIMEOUT, messages.next()).await.ok().flatten())
                });
            }
            _ = bus.publish(probe_subject(&subject::node_identity(&probe.node)), codec::encode(&probe)?.into()).await;
        }
    }
}
