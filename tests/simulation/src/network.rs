//! A bus that loses, repeats, delays and reorders, between hosts that can be cut off.

use crate::raft::carrier::Carrier;
use crate::raft::network::CallError;
use crate::raft::server::Server;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// How messages fare.
#[derive(Clone, Copy, Debug)]
pub struct Weather {
    /// Share of messages that are lost.
    pub loss: f64,
    /// Share that comes twice.
    pub repeat: f64,
    /// Share that takes long, and is overtaken by others.
    pub late: f64,
}

impl Weather {
    /// Nothing is lost.
    pub const CALM: Self = Self { loss: 0.0, repeat: 0.0, late: 0.0 };
}

/// A message takes at most this long, in microseconds.
const USUAL_US: u64 = 2_000;
/// One that is late takes at most this long.
const LATE_US: u64 = 900_000;

/// A message that was published: its subject and what is in it.
pub type Published = (String, Bytes);

/// The bus and all cables.
pub struct Network {
    state: Mutex<State>,
}

struct State {
    random: StdRng,
    weather: Weather,
    /// From whom to whom nothing comes.
    cut: BTreeSet<(u64, u64)>,
    /// Hosts that nothing comes from or to.
    alone: BTreeSet<u64>,
    servers: BTreeMap<u64, (Arc<Server>, CancellationToken)>,
    listeners: Vec<(u64, mpsc::UnboundedSender<Published>)>,
    /// The next request of this name is lost.
    lost: Option<String>,
    /// Of everything that travelled: equal when two runs were.
    trace: DefaultHasher,
}

impl Network {
    /// A calm one.
    pub fn new(seed: u64) -> Arc<Self> {
        let state = State {
            random: StdRng::seed_from_u64(seed),
            weather: Weather::CALM,
            cut: BTreeSet::new(),
            alone: BTreeSet::new(),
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

    /// Sets how messages fare from now on.
    pub fn set_weather(&self, weather: Weather) {
        self.state().weather = weather;
    }

    /// Cuts or mends the way from one host to another.
    pub fn set_cut(&self, from: u64, to: u64, is_cut: bool) {
        let mut state = self.state();
        if is_cut {
            state.cut.insert((from, to))
        } else {
            state.cut.remove(&(from, to))
        };
    }

    /// Cuts a host off from everybody, or mends that.
    pub fn set_alone(&self, host: u64, is_alone: bool) {
        let mut state = self.state();
        if is_alone {
            state.alone.insert(host)
        } else {
            state.alone.remove(&host)
        };
    }

    /// Mends every way.
    pub fn mend(&self) {
        let mut state = self.state();
        state.cut.clear();
        state.alone.clear();
    }

    /// Loses the next request of a name, whoever sends it.
    pub fn lose(&self, rpc: &str) {
        self.state().lost = Some(rpc.to_owned());
    }

    /// Whether it was lost since.
    pub fn has_lost(&self) -> bool {
        self.state().lost.is_none()
    }

    /// Lets a replica be asked for as long as it has `power`.
    pub fn serve(&self, id: u64, server: Arc<Server>, power: CancellationToken) {
        self.state().servers.insert(id, (server, power));
    }

    /// Everything that is published, as it comes to `host`.
    pub fn listen(&self, host: u64) -> mpsc::UnboundedReceiver<Published> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.state().listeners.push((host, sender));
        receiver
    }

    /// A number that is the same for two runs in which the same messages travelled at the same times.
    pub fn trace(&self) -> u64 {
        self.state().trace.finish()
    }

    /// Returns when a message has come from one host to another; `false` if it is lost.
    pub async fn pass(&self, from: u64, to: u64) -> bool {
        let delay = {
            let mut state = self.state();
            let weather = state.weather;
            let most_us = if state.random.random_bool(weather.late) { LATE_US } else { USUAL_US };
            let delay = Duration::from_micros(state.random.random_range(50..most_us));
            (!state.random.random_bool(weather.loss)).then_some(delay)
        };
        let Some(delay) = delay else { return false };
        tokio::time::sleep(delay).await;
        let mut state = self.state();
        (from, to, super::runtime::elapsed()).hash(&mut state.trace);
        tracing::trace!(from, to, "a message comes");
        !state.cut.contains(&(from, to)) && !state.alone.contains(&from) && !state.alone.contains(&to)
    }

    /// Whether the next message comes twice.
    pub fn repeats(&self) -> bool {
        let mut state = self.state();
        let repeat = state.weather.repeat;
        state.random.random_bool(repeat)
    }

    async fn carry(
        self: Arc<Self>,
        from: u64,
        to: u64,
        rpc: String,
        frame: Bytes,
        told: Option<oneshot::Sender<Result<Bytes, CallError>>>,
    ) {
        let is_lost = self.state().lost.take_if(|lost| **lost == rpc).is_some();
        if is_lost || !self.pass(from, to).await {
            return;
        }
        let server = self.state().servers.get(&to).cloned();
        let answer = match server.filter(|(_, power)| !power.is_cancelled()) {
            Some((server, power)) => match power.run_until_cancelled(server.answer(&rpc, &frame)).await {
                Some(answer) => Ok(answer),
                None => return,
            },
            None => Err(CallError::Absent(to)),
        };
        if let Some(told) = told
            && self.pass(to, from).await
        {
            // Whoever asked may have given up.
            _ = told.send(answer);
        }
    }
}

/// One replica's connection.
pub struct Cable {
    pub network: Arc<Network>,
    pub host: u64,
    /// Whoever has no power says nothing.
    pub power: CancellationToken,
}

impl Carrier for Cable {
    fn ask(
        &self,
        target: u64,
        rpc: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let (sender, answer) = oneshot::channel();
        if !self.power.is_cancelled() {
            let carry = |told| self.network.clone().carry(self.host, target, rpc.to_owned(), frame.clone(), told);
            if self.network.repeats() {
                tokio::spawn(carry(None));
            }
            tokio::spawn(carry(Some(sender)));
        }
        async move {
            let answer = async { if let Ok(answer) = answer.await { answer } else { std::future::pending().await } };
            tokio::time::timeout(timeout, answer).await.unwrap_or(Err(CallError::Timeout(target)))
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
                        if network.pass(from, host).await {
                            // Nobody listens any more at the end.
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
