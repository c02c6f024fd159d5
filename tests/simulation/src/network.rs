//! A network that loses, duplicates, delays and reorders messages, between hosts that can be partitioned.

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_storage::raft::simulation::SimulatedReplica;
use kubus_storage::raft::{CallError, Transport};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Probabilities of network faults.
#[derive(Clone, Copy, Debug)]
pub struct FaultRates {
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that it is duplicated.
    pub repeat: f64,
    /// Probability that it is delayed and overtaken by others.
    pub late: f64,
}

impl FaultRates {
    /// A reliable network.
    pub const NONE: Self = Self { loss: 0.0, repeat: 0.0, late: 0.0 };
}

/// Maximum latency of a normal message, in microseconds.
const USUAL_US: u64 = 2_000;
/// Maximum latency of a delayed message.
const LATE_US: u64 = 900_000;

/// A published message: subject and payload.
pub type Published = (String, Bytes);

/// The network between all hosts.
pub struct Network {
    state: Mutex<State>,
}

struct State {
    random: StdRng,
    rates: FaultRates,
    /// Partitioned pairs of sender and receiver.
    partitions: BTreeSet<(u64, u64)>,
    /// Hosts that can neither send nor receive.
    isolated: BTreeSet<u64>,
    servers: BTreeMap<u64, (SimulatedReplica, CancellationToken)>,
    listeners: Vec<(u64, mpsc::UnboundedSender<Published>)>,
    /// The next RPC with this name is dropped.
    lost: Option<String>,
    /// A hash of all deliveries, equal for identical runs.
    trace: DefaultHasher,
}

impl Network {
    /// Creates a network without faults.
    pub fn new(seed: u64) -> Arc<Self> {
        let state = State {
            random: StdRng::seed_from_u64(seed),
            rates: FaultRates::NONE,
            partitions: BTreeSet::new(),
            isolated: BTreeSet::new(),
            servers: BTreeMap::new(),
            listeners: Vec::new(),
            lost: None,
            trace: DefaultHasher::new(),
        };
        Arc::new(Self { state: Mutex::new(state) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the fault probabilities.
    pub fn set_fault_rates(&self, rates: FaultRates) {
        self.state().rates = rates;
    }

    /// Blocks or unblocks messages from one host to another.
    pub fn set_partitioned(&self, from: u64, to: u64, is_partitioned: bool) {
        let mut state = self.state();
        if is_partitioned {
            state.partitions.insert((from, to))
        } else {
            state.partitions.remove(&(from, to))
        };
    }

    /// Isolates a host from all others, or reconnects it.
    pub fn set_isolated(&self, host: u64, is_isolated: bool) {
        let mut state = self.state();
        if is_isolated {
            state.isolated.insert(host)
        } else {
            state.isolated.remove(&host)
        };
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        let mut state = self.state();
        state.partitions.clear();
        state.isolated.clear();
    }

    /// Drops the next RPC named `rpc`, from any sender.
    pub fn lose(&self, rpc: &str) {
        self.state().lost = Some(rpc.to_owned());
    }

    /// Whether that RPC has been dropped.
    pub fn has_lost(&self) -> bool {
        self.state().lost.is_none()
    }

    /// Delivers RPCs to a replica until `power` is cancelled.
    pub fn serve(&self, id: u64, server: SimulatedReplica, power: CancellationToken) {
        self.state().servers.insert(id, (server, power));
    }

    /// Subscribes `host` to all published messages.
    pub fn listen(&self, host: u64) -> mpsc::UnboundedReceiver<Published> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.state().listeners.push((host, sender));
        receiver
    }

    /// A hash that is equal for two runs that delivered the same messages at the same times.
    pub fn trace(&self) -> u64 {
        self.state().trace.finish()
    }

    /// Waits while a message travels from one host to another. Returns `false` if it is lost.
    pub async fn transmit(&self, from: u64, to: u64) -> bool {
        let delay = {
            let mut state = self.state();
            let rates = state.rates;
            let most_us = if state.random.random_bool(rates.late) { LATE_US } else { USUAL_US };
            let delay = Duration::from_micros(state.random.random_range(50..most_us));
            (!state.random.random_bool(rates.loss)).then_some(delay)
        };
        let Some(delay) = delay else { return false };
        tokio::time::sleep(delay).await;
        let mut state = self.state();
        (from, to, super::runtime::elapsed()).hash(&mut state.trace);
        tracing::trace!(from, to, "message delivered");
        !state.partitions.contains(&(from, to)) && !state.isolated.contains(&from) && !state.isolated.contains(&to)
    }

    /// Whether to duplicate the next message.
    pub fn repeats(&self) -> bool {
        let mut state = self.state();
        let repeat = state.rates.repeat;
        state.random.random_bool(repeat)
    }

    async fn deliver_rpc(
        self: Arc<Self>,
        from: u64,
        to: u64,
        rpc: String,
        frame: Bytes,
        responder: Option<oneshot::Sender<Result<Bytes, CallError>>>,
    ) {
        let is_lost = self.state().lost.take_if(|lost| **lost == rpc).is_some();
        if is_lost || !self.transmit(from, to).await {
            return;
        }
        let server = self.state().servers.get(&to).cloned();
        let response = match server.filter(|(_, power)| !power.is_cancelled()) {
            Some((server, power)) => match power.run_until_cancelled(server.handle_frame(&rpc, &frame)).await {
                Some(response) => Ok(response),
                None => return,
            },
            None => Err(CallError::Absent(to)),
        };
        if let Some(responder) = responder
            && self.transmit(to, from).await
        {
            // The caller may have timed out.
            _ = responder.send(response);
        }
    }
}

/// One host's link to the network.
pub struct Link {
    pub network: Arc<Network>,
    pub host: u64,
    /// Cancelled when the host loses power, after which it sends nothing.
    pub power: CancellationToken,
}

impl Transport for Link {
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let (sender, response) = oneshot::channel();
        if !self.power.is_cancelled() {
            let deliver_rpc = |responder| {
                self.network.clone().deliver_rpc(self.host, target, rpc.to_owned(), frame.clone(), responder)
            };
            if self.network.repeats() {
                tokio::spawn(deliver_rpc(None));
            }
            tokio::spawn(deliver_rpc(Some(sender)));
        }
        async move {
            let response =
                async { if let Ok(response) = response.await { response } else { std::future::pending().await } };
            tokio::time::timeout(timeout, response).await.unwrap_or(Err(CallError::Timeout(target)))
        }
        .boxed()
    }

    fn publish(&self, subject: String, message: Bytes) -> BoxFuture<'_, Result<(), String>> {
        if !self.power.is_cancelled() {
            let listeners = {
                let mut state = self.network.state();
                state.listeners.retain(|(_, listener)| !listener.is_closed());
                state.listeners.clone()
            };
            for (host, listener) in listeners {
                for _ in 0..1 + usize::from(self.network.repeats()) {
                    let (network, from, listener) = (self.network.clone(), self.host, listener.clone());
                    let message = (subject.clone(), message.clone());
                    tokio::spawn(async move {
                        if network.transmit(from, host).await {
                            // The subscriber may be gone at the end of a run.
                            _ = listener.send(message);
                        }
                    });
                }
            }
        }
        async { Ok(()) }.boxed()
    }

    fn max_payload(&self) -> usize {
        1 << 20
    }
}
