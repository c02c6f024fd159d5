//! A simulated runtime, for thousands of nodes in one process. Operations are only delays, and containers run forever
//! unless their command contains `sleep N` or `exit N`.

use crate::{
    Connection, ContainerSpec, Counters, DialError, ExecSpec, Exit, HostCounters, HostFacts, ImageInfo, Layer, Limits,
    Listed, LogQuery, Login, Observed, Output, PullError, RunState, Runtime, RuntimeError, RuntimeEvent, SANDBOX,
    SandboxInfo, SandboxSpec, Session, SessionId, StartError,
};
use futures::future::BoxFuture;
use futures::stream::{
    BoxStream, {self},
};
use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use kubus_proto::usage::DiskUsage;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::broadcast;

pub(crate) mod program;
mod session;

pub use program::Program;

pub use program::stated_program;

/// Events that a slow reader may lag behind before it must relist.
const EVENT_LAG_LIMIT: usize = 1_024;
/// Pulls of images with this in their name fail, like those of a mistyped name.
const MISSING_IMAGE: &str = "missing";
/// Images with this in their name must be pulled; all others are already present.
const REMOTE_IMAGE: &str = "remote";
/// Size of the simulated disk.
const DISK_BYTES: u64 = 100 << 30;
/// Its inodes.
const DISK_INODES: u64 = 1 << 20;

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

impl Runtime for SimRuntime {
    fn facts(&self) -> BoxFuture<'_, Result<HostFacts, RuntimeError>> {
        let facts = HostFacts {
            runtime_version: "sim://0.1.0".to_owned(),
            os_image: "Kubus simulation".to_owned(),
            kernel_version: "0.0.0-sim".to_owned(),
            architecture: "amd64".to_owned(),
            cpus: self.config.cpus,
            memory_bytes: self.config.memory_bytes,
            storage_bytes: 100 << 30,
        };
        async move { Ok(facts) }.boxed()
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), RuntimeError>> {
        async { Ok(()) }.boxed()
    }

    fn counters(&self) -> BoxFuture<'_, Result<Vec<Counters>, RuntimeError>> {
        let state = self.state();
        let running = |o: &&Observed| matches!(o.state, RunState::Running { .. });
        let counters = |o: &Observed| Counters {
            id: o.id.clone(),
            own: true,
            owner: o.owner.clone(),
            name: o.name.clone(),
            cpu_ns: 0,
            memory_bytes: state.memory.get(&(o.owner.pod.clone(), o.name.clone())).copied().unwrap_or(0),
        };
        let all = state.containers.values().filter(running).map(counters).collect();
        async move { Ok(all) }.boxed()
    }

    fn host(&self) -> BoxFuture<'_, Result<HostCounters, RuntimeError>> {
        let memory_bytes = u64::try_from(self.config.memory_bytes).unwrap_or(0);
        let disk = DiskUsage {
            capacity_bytes: DISK_BYTES,
            available_bytes: DISK_BYTES,
            inodes: DISK_INODES,
            inodes_free: DISK_INODES,
        };
        let idle = HostCounters {
            memory_bytes,
            memory_available_bytes: memory_bytes,
            disk,
            image_disk: disk,
            ..HostCounters::default()
        };
        let host = self.state().host.unwrap_or(idle);
        async move { Ok(host) }.boxed()
    }

    fn written(&self) -> BoxFuture<'_, Result<Vec<Layer>, RuntimeError>> {
        async { Ok(Vec::new()) }.boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<Listed>, RuntimeError>> {
        let state = self.state();
        let rows = state.containers.values().map(|o| Listed {
            id: o.id.clone(),
            owner: o.owner.clone(),
            name: o.name.clone(),
            running: matches!(o.state, RunState::Running { .. }),
        });
        let rows: Vec<_> = rows.collect();
        async move { Ok(rows) }.boxed()
    }

    fn inspect<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Observed, RuntimeError>> {
        let found = self.state().containers.get(id).cloned();
        async move { found.ok_or_else(|| RuntimeError::NotFound(id.to_owned())) }.boxed()
    }

    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        let receiver = self.events.subscribe();
        let first = stream::once(std::future::ready(RuntimeEvent::Relist));
        let rest = stream::unfold(receiver, |mut receiver| async move {
            match receiver.recv().await {
                Ok(event) => Some((event, receiver)),
                Err(broadcast::error::RecvError::Lagged(_)) => Some((RuntimeEvent::Relist, receiver)),
                Err(broadcast::error::RecvError::Closed) => None,
            }
        });
        first.chain(rest).boxed()
    }

    fn image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<Option<ImageInfo>, RuntimeError>> {
        let far = reference.contains(REMOTE_IMAGE) && !self.state().pulled.contains(reference);
        let missing = far || reference.contains(MISSING_IMAGE);
        let hash = kubus_proto::names::fnv32a(reference.as_bytes());
        let image = ImageInfo {
            id: format!("sha256:{hash:064x}"),
            reference: reference.to_owned(),
            size: 1 << 20,
            ..ImageInfo::default()
        };
        async move { Ok((!missing).then_some(image)) }.boxed()
    }

    fn pull<'a>(
        &'a self,
        reference: &'a str,
        _login: Option<&'a Login>,
    ) -> BoxFuture<'a, Result<ImageInfo, PullError>> {
        async move {
            if reference.contains(REMOTE_IMAGE) {
                self.state().pulled.insert(reference.to_owned());
            }
            match self.image(reference).await {
                Ok(Some(image)) => Ok(image),
                _ => Err(PullError::Refused(format!("manifest for {reference} not found"))),
            }
        }
        .boxed()
    }

    fn images_in_use(&self) -> BoxFuture<'_, Result<BTreeSet<String>, RuntimeError>> {
        let ids = self.state().containers.values().map(|o| o.image.id.clone()).collect();
        async move { Ok(ids) }.boxed()
    }

    fn remove_image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.state().pulled.remove(reference);
        async { Ok(()) }.boxed()
    }

    fn start_sandbox<'a>(&'a self, spec: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, RuntimeError>> {
        async move {
            let (made, _) = self.create(&spec.owner, SANDBOX, spec.attempt, ImageInfo::default(), "").await;
            Ok(SandboxInfo { id: made.id, ip: made.ip, ipv6: made.ipv6 })
        }
        .boxed()
    }

    fn start_container<'a>(&'a self, spec: &'a ContainerSpec) -> BoxFuture<'a, Result<Observed, StartError>> {
        async move {
            let image = ImageInfo { id: spec.image.clone(), ..ImageInfo::default() };
            let (made, new) = self.create(&spec.owner, &spec.name, spec.attempt, image, &spec.hash).await;
            if new && let Program::Ends { after, code } = Program::of(&spec.command, &spec.args) {
                self.end_later(&made.id, after, code);
            }
            if !self.config.answer_delay.is_zero() {
                tokio::time::sleep(self.config.answer_delay).await;
            }
            Ok(made)
        }
        .boxed()
    }

    fn resize_container<'a>(&'a self, _id: &'a str, _limits: &'a Limits) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async { Ok(()) }.boxed()
    }

    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        match signal {
            "SIGKILL" => self.end_later(id, Duration::ZERO, 137),
            _ => self.end_later(id, self.config.stop_delay, 143),
        }
        async { Ok(()) }.boxed()
    }

    fn remove<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.end(id, 137);
        self.state().containers.remove(id);
        async { Ok(()) }.boxed()
    }

    fn remove_pod<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.state().containers.retain(|_, o| o.owner.uid != uid);
        async { Ok(()) }.boxed()
    }

    fn logs(&self, id: &str, _query: &LogQuery) -> BoxStream<'static, Result<Output, RuntimeError>> {
        let line = format!("simulated container {id}\n");
        stream::once(async move { Ok(Output::Stdout(line.into())) }).boxed()
    }

    fn exec<'a>(&'a self, _id: &'a str, spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>> {
        let (id, _) = self.unique();
        let (session, code) = session::exec(id.clone(), spec);
        self.state().sessions.insert(id, code);
        async move { Ok(session) }.boxed()
    }

    fn attach<'a>(&'a self, id: &'a str, _spec: &'a ExecSpec) -> BoxFuture<'a, Result<Session, RuntimeError>> {
        async move { Ok(session::attach(id)) }.boxed()
    }

    fn resize<'a>(&'a self, _id: &'a SessionId, _w: u16, _h: u16) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async { Ok(()) }.boxed()
    }

    fn exit_code<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<Option<i32>, RuntimeError>> {
        let code = match id {
            SessionId::Exec(id) => self.state().sessions.remove(id),
            SessionId::Attach(_) => None,
        };
        async move { Ok(code) }.boxed()
    }

    fn abandon<'a>(&'a self, id: &'a SessionId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move { self.exit_code(id).await.map(drop) }.boxed()
    }

    fn dial<'a>(
        &'a self,
        _sandbox: &'a SandboxInfo,
        _port: u16,
    ) -> BoxFuture<'a, Result<Box<dyn Connection>, DialError>> {
        async { Ok(session::dial()) }.boxed()
    }

    fn reach<'a>(
        &'a self,
        _sandbox: &'a SandboxInfo,
        _address: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        async { Ok(session::web_server()) }.boxed()
    }
}
