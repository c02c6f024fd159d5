//! Chooses the way to each member: straight, or through a third member when only the link between the two is down.
//!
//! A relayed message is a delayed message to Raft, so safety does not depend on the route. Routes are probed only
//! after a request has gone without a response.

use super::hedge::Hedge;
use super::wire::{self, rpc};
use super::{CallError, Transport};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use kubus_os::starvation::stretch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};

/// A member's routes are probed when a request to it, and every other, has had no response for this long.
const SUSPICION: Duration = Duration::from_millis(250);
/// The pings of one route.
const PINGS: Hedge = Hedge { interval: Duration::from_millis(400), copies: 4 };
/// How much sooner the straight route is pinged than a relay, and the current relay than another.
const HEAD_START: Duration = Duration::from_millis(150);
/// The shortest time between the starts of two probes of a member.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of requests that this member relays at once.
const RELAY_LIMIT: usize = 4_096;

/// The membership without this member.
#[derive(Default)]
pub(super) struct Others {
    pub members: Vec<u64>,
    pub voters: Vec<u64>,
}

type ReadOthers = Box<dyn Fn() -> Others + Send + Sync>;

/// What is known of the way to one member.
#[derive(Clone, Copy, Default)]
struct Route {
    via: Option<u64>,
    /// The last probe timed out on every route, and the member has not responded since.
    is_silent: bool,
    is_probed: bool,
    responded: Option<Instant>,
}

/// The request of [`rpc::RELAY`].
#[derive(Serialize, Deserialize)]
pub(super) struct Relay {
    target: u64,
    rpc: String,
    frame: Bytes,
    timeout_ms: u32,
}

/// The response of [`rpc::RELAY`].
#[derive(Serialize, Deserialize)]
pub(super) enum Relayed {
    Response(Bytes),
    Absent,
    Timeout,
}

pub(super) struct Router {
    transport: Arc<dyn Transport>,
    others: OnceLock<ReadOthers>,
    routes: Mutex<BTreeMap<u64, watch::Sender<Route>>>,
    relaying: Semaphore,
}

impl Router {
    pub fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        let relaying = Semaphore::new(RELAY_LIMIT);
        Arc::new(Self { transport, others: OnceLock::new(), routes: Mutex::default(), relaying })
    }

    /// Until this is called, every request goes straight.
    pub fn relay_through(&self, others: ReadOthers) {
        _ = self.others.set(others);
    }

    pub fn others(&self) -> Others {
        self.others.get().map(|read| read()).unwrap_or_default()
    }

    pub fn is_relayed(&self, target: u64) -> bool {
        self.route(target).borrow().via.is_some()
    }

    fn route(&self, target: u64) -> watch::Sender<Route> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner).entry(target).or_default().clone()
    }

    /// Fails if `target` responds on no route.
    pub async fn ensure_responds(self: &Arc<Self>, target: u64) -> Result<(), CallError> {
        let route = self.route(target);
        if !route.borrow().is_silent {
            return Ok(());
        }
        self.start_probe(target);
        let mut changes = route.subscribe();
        let responds = changes.wait_for(|route| !route.is_silent).map(drop);
        tokio::time::timeout(stretch(SUSPICION), responds).await.map_err(|_| CallError::Timeout(target))
    }

    /// Sends an empty request without a relay, and waits for any response. The result changes no route.
    pub async fn ping_straight(&self, target: u64, rpc: &str, timeout: Duration) -> Result<(), CallError> {
        let frame = wire::frame(&()).unwrap_or_default();
        self.transport.ask(target, rpc, frame, timeout).await.map(drop)
    }

    /// Like [`Transport::ask`]. If the route changes meanwhile, the frame is sent on the new one too.
    pub fn ask<'a>(
        self: &'a Arc<Self>,
        target: u64,
        rpc: &'a str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let route = self.route(target);
            let via = route.borrow().via;
            let rerouted = async {
                sleep(stretch(SUSPICION)).await;
                if route.borrow().responded.is_none_or(|at| at.elapsed() >= stretch(SUSPICION)) {
                    self.start_probe(target);
                }
                let new = route.subscribe().wait_for(|route| route.via != via).await.ok()?.via;
                self.send(new, target, rpc, frame.clone(), timeout).await.ok()
            };
            let result = tokio::select! {
                biased;
                result = self.send(via, target, rpc, frame.clone(), timeout) => result,
                Some(response) = rerouted => Ok(response),
            };
            if result.is_ok() {
                route.send_if_modified(|route| {
                    route.responded = Some(Instant::now());
                    std::mem::take(&mut route.is_silent)
                });
            }
            if result.is_err() || via.is_some() {
                self.start_probe(target);
            }
            result
        })
    }

    async fn send(
        &self,
        via: Option<u64>,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let Some(via) = via else { return self.transport.ask(target, rpc, frame, timeout).await };
        // A relay that is absent or refuses must not make the target look so: that starts an early election.
        let failed = |cause: String| CallError::Bus(target, format!("apiserver {via} did not relay it: {cause}"));
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let request = wire::frame(&Relay { target, rpc: rpc.to_owned(), frame, timeout_ms });
        let request = request.map_err(|error| failed(error.to_string()))?;
        let response = self.transport.ask(via, rpc::RELAY, request, timeout).await.map_err(|error| match error {
            CallError::Timeout(_) => CallError::Timeout(target),
            error => failed(error.to_string()),
        })?;
        match wire::decode(&response).unwrap_or_else(|error| Err(error.to_string())).map_err(failed)? {
            Relayed::Response(response) => Ok(response),
            Relayed::Absent => Err(CallError::Absent(target)),
            Relayed::Timeout => Err(CallError::Timeout(target)),
        }
    }

    /// Passes another member's request on. It goes straight, so no request can circle.
    pub async fn relay(&self, request: Relay) -> Result<Relayed, String> {
        let _permit = self.relaying.try_acquire().map_err(|_| "it relays too many requests")?;
        let timeout = Duration::from_millis(request.timeout_ms.into());
        match self.transport.ask(request.target, &request.rpc, request.frame, timeout).await {
            Ok(response) => Ok(Relayed::Response(response)),
            Err(CallError::Absent(_)) => Ok(Relayed::Absent),
            Err(CallError::Timeout(_)) => Ok(Relayed::Timeout),
            Err(error) => Err(error.to_string()),
        }
    }

    fn start_probe(self: &Arc<Self>, target: u64) {
        let route = self.route(target);
        let mut is_running = false;
        route.send_if_modified(|route| {
            is_running = std::mem::replace(&mut route.is_probed, true);
            false
        });
        if is_running {
            return;
        }
        let router = self.clone();
        tokio::spawn(async move {
            let started = Instant::now();
            let current = route.borrow().via;
            let found = router.probe(target, current).await;
            let via = found.clone().unwrap_or_default();
            route.send_modify(|route| {
                route.via = via;
                route.is_silent = matches!(found, Err(CallError::Timeout(_))) && route.responded < Some(started);
            });
            match via {
                _ if via == current => {}
                Some(via) => tracing::warn!(member = target, via, "no link to a member; relaying through another"),
                None => tracing::info!(member = target, "no longer relaying to a member"),
            }
            tokio::time::sleep_until(started + stretch(PROBE_INTERVAL)).await;
            route.send_modify(|route| route.is_probed = false);
        });
    }

    /// Returns the route that responds first. The error is that of the straight one.
    async fn probe(&self, target: u64, current: Option<u64>) -> Result<Option<u64>, CallError> {
        let others = self.others().members;
        if !others.contains(&target) {
            return Ok(None);
        }
        let frame = &wire::frame(&()).unwrap_or_default();
        let mut pings = FuturesUnordered::new();
        for other in others {
            let via = Some(other).filter(|other| *other != target);
            let rank = if via.is_none() { 0 } else { 1 + u32::from(current.is_some() && via != current) };
            pings.push(async move {
                sleep(stretch(HEAD_START) * rank).await;
                (via, PINGS.run(|timeout| self.send(via, target, rpc::PING, frame.clone(), timeout).boxed()).await)
            });
        }
        let mut straight = CallError::Timeout(target);
        while let Some((via, result)) = pings.next().await {
            match result {
                Ok(_) => return Ok(via),
                Err(error) if via.is_none() => straight = error,
                Err(_) => {}
            }
        }
        Err(straight)
    }
}
