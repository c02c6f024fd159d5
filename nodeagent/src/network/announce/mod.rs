//! Announces the load balancer pool's addresses by ARP and NDP. The agent responds itself and adds no address to the
//! host, so the host's own ports are not exposed, and an agent that dies holds nothing.

mod candidate;
mod check_frames;
mod election;
mod frames;
mod handover;
mod reachability;
mod segment;
#[cfg(test)]
mod tests;

pub use election::Standing;
pub use handover::Handover;

use super::cache::Cache;
use super::status::{Fault, Status};
use crate::api::{ApiFailure, NodeApi};
use kubus_proto::POOL_CONDITION;
use kubus_proto::request::Method;
use segment::Segment;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_secs(5);

/// Addresses, each with a TCP port at which other nodes can check its holder.
pub type Served = BTreeMap<IpAddr, Option<u16>>;

/// The pool addresses that this node's rules serve.
pub fn served(cache: &Cache, node: &str) -> Served {
    let mut found = Served::new();
    for (key, service) in cache.services.read().iter().filter(|_| !cache.is_excluded) {
        let (Some(spec), Some(status)) = (&service.spec, &service.status) else { continue };
        if !status.conditions.iter().flatten().any(|condition| condition.type_ == POOL_CONDITION) {
            continue;
        }
        let endpoints = cache.slices.of(key).into_iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let mut ready = endpoints.filter(|endpoint| kubus_proto::endpoints::is_ready(endpoint)).peekable();
        let mut ports = spec.ports.iter().flatten();
        let port = ports.find(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
        let port = port.filter(|_| ready.peek().is_some()).and_then(|port| u16::try_from(port.port).ok());
        let is_served = spec.external_traffic_policy.as_deref() != Some("Local")
            || ready.any(|endpoint| endpoint.node_name.as_deref() == Some(node));
        let given = status.load_balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
        for address in given.filter(|_| is_served).filter_map(|given| given.ip.as_ref()?.parse::<IpAddr>().ok()) {
            let known = found.entry(address).or_default();
            *known = known.or(port);
        }
    }
    found
}

/// A handle on the task. The default one does nothing.
#[derive(Clone, Debug, Default)]
pub struct Announcer(Option<mpsc::Sender<(Standing, oneshot::Sender<()>)>>);

impl Announcer {
    /// Announces the addresses in `served`.
    pub fn start(served: watch::Receiver<Served>, handover: Handover, api: Arc<dyn NodeApi>, status: Status) -> Self {
        let (stops, stop) = mpsc::channel(1);
        tokio::spawn(run(served, handover, stop, api, status));
        Self(Some(stops))
    }

    /// Ends the task with a last heartbeat.
    pub async fn stop(&self, standing: Standing) {
        let (done, stopped) = oneshot::channel();
        if self.0.as_ref().is_some_and(|stops| stops.try_send((standing, done)).is_ok()) {
            _ = stopped.await;
        }
    }
}

async fn run(
    mut served: watch::Receiver<Served>,
    handover: Handover,
    mut stop: mpsc::Receiver<(Standing, oneshot::Sender<()>)>,
    api: Arc<dyn NodeApi>,
    status: Status,
) {
    let mut segment = None;
    let work = async {
        while served.wait_for(|served| !served.is_empty()).await.is_ok() {
            let opened = Segment::open(handover.clone(), status.clone());
            status.report(Fault::AnnouncementFailed, &opened);
            let Ok(opened) = opened else {
                tokio::time::sleep(RETRY).await;
                continue;
            };
            let (contact, last_contact) = watch::channel(Instant::now());
            tokio::select! {
                () = segment.insert(opened).announce(&served, &last_contact) => {}
                () = probe(&*api, contact) => {}
            }
            segment = None;
        }
    };
    let stopped = tokio::select! {
        () = work => None,
        stopped = stop.recv() => stopped,
    };
    if let Some((segment, (standing, _done))) = segment.zip(stopped) {
        segment.close(standing);
    }
}

async fn probe(api: &dyn NodeApi, contact: watch::Sender<Instant>) {
    loop {
        let request = api.request(Method::Get, "/livez".to_owned(), serde_json::Value::Null);
        if !matches!(tokio::time::timeout(PROBE_INTERVAL, request).await, Err(_) | Ok(Err(ApiFailure::Unavailable(_))))
        {
            contact.send_replace(Instant::now());
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
