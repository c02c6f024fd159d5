//! A simulated runtime, for thousands of nodes in one process. Operations are only delays, and containers run forever
//! unless their command contains `sleep N` or `exit N`.

use crate::{Exit, HostCounters, ImageInfo, Observed, RunState, RuntimeEvent};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::broadcast;

pub(crate) mod program;
mod runtime;
mod session;

pub use program::Program;

pub use program::stated_program;

/// Events that a slow reader may lag behind before it must relist.
const EVENT_LAG_LIMIT: usize = 1_024;

/// How the simulation behaves.
#[derive(Clone, Debug, Default)]
pub struct SimConfig {
    /// Time a start takes.
    pub start_delay: Duration,
    /// Time between a container's start and the response that reports it.
    pub answer_delay: Duration,
    /// Time from SIGTERM to the exit.
    pub stop_delay: Duration,
    /// Seed for container ids and IP addresses.
    pub seed: u64,
    /// Logical CPUs of the simulated host.
    pub cpus: i64,
    /// Memory of the simulated host in bytes.
    pub memory_bytes: i64,
}

/// A simulated daemon. Clones share its state, so a restarted agent finds its containers.
#[derive(Clone)]
pub struct SimRuntime {
    config: SimConfig,
    state: Arc<Mutex<State>>,
    events: broadcast::Sender<RuntimeEvent>,
}

#[derive(Default)]
struct State {
    containers: BTreeMap<String, Observed>,
    count: u64,
    starts: BTreeMap<String, u64>,
    /// Exit codes that have not been collected yet, by session.
    sessions: BTreeMap<String, i32>,
    /// Host counters set by a test.
    host: Option<HostCounters>,
    /// Memory that containers use, by pod and container.
    memory: BTreeMap<(String, String), u64>,
    /// Remote images that were pulled.
    pulled: BTreeSet<String>,
}

impl SimRuntime {
    /// A runtime without containers.
    pub fn new(config: SimConfig) -> Self {
        Self { config, state: Arc::default(), events: broadcast::channel(EVENT_LAG_LIMIT).0 }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How often each container was started, so that tests can detect a double start.
    pub fn starts(&self) -> BTreeMap<String, u64> {
        self.state().starts.clone()
    }

    /// The number of open exec sessions, so that tests can detect leaks.
    pub fn sessions(&self) -> usize {
        self.state().sessions.len()
    }

    /// Overrides the host's counters.
    pub fn set_host(&self, host: HostCounters) {
        self.state().host = Some(host);
    }

    /// Sets a container's memory usage in bytes.
    pub fn set_memory(&self, pod: &str, container: &str, bytes: u64) {
        self.state().memory.insert((pod.to_owned(), container.to_owned()), bytes);
    }

    /// Remote images that are on the host.
    pub fn pulled(&self) -> BTreeSet<String> {
        self.state().pulled.clone()
    }

    fn unique(&self) -> (String, String) {
        let mut state = self.state();
        state.count += 1;
        let n = state.count;
        let mixed = (self.config.seed ^ n).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let ip = format!("10.{}.{}.{}", self.config.seed % 250, n / 250 % 250, n % 250 + 1);
        (format!("{mixed:016x}{n:048x}"), ip)
    }

    /// Finds or creates a container; the flag is true if it is new. Names are unique as in Docker, so the later of two
    /// concurrent starts finds the earlier one's container.
    async fn create(
        &self,
        owner: &super::Owner,
        name: &str,
        attempt: u32,
        image: ImageInfo,
        hash: &str,
    ) -> (Observed, bool) {
        let known = |state: &State| {
            let same = |o: &&Observed| o.owner.uid == owner.uid && o.name == name && o.attempt == attempt;
            state.containers.values().find(same).cloned()
        };
        if let Some(old) = known(&self.state()) {
            return (old, false);
        }
        let (id, ip) = self.unique();
        tokio::time::sleep(self.config.start_delay).await;
        let mut all = self.state();
        if let Some(old) = known(&all) {
            return (old, false);
        }
        let state = RunState::Running { started_at: Timestamp::now() };
        let made = Observed {
            id: id.clone(),
            owner: owner.clone(),
            name: name.to_owned(),
            attempt,
            state,
            ip,
            ipv6: String::new(),
            image,
            hash: hash.to_owned(),
        };
        *all.starts.entry(format!("{}/{name}/{attempt}", owner.uid)).or_default() += 1;
        all.containers.insert(id, made.clone());
        (made, true)
    }

    /// Makes a container exit after `delay`, if it is still running.
    fn end_later(&self, id: &str, delay: Duration, code: i32) {
        let (runtime, id) = (self.clone(), id.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            runtime.end(&id, code);
        });
    }

    /// Makes a running container exit with `code`.
    pub fn end(&self, id: &str, code: i32) {
        let uid = {
            let mut state = self.state();
            let Some(container) = state.containers.get_mut(id) else { return };
            let RunState::Running { started_at } = container.state else { return };
            container.state = RunState::Exited(Exit {
                code,
                oom: false,
                error: String::new(),
                started_at: Some(started_at),
                finished_at: Timestamp::now(),
            });
            container.owner.uid.clone()
        };
        // There is no receiver while the agent is down; it relists when it restarts.
        let _ = self.events.send(RuntimeEvent::Changed { uid, id: id.to_owned() });
    }
}
