//! A control plane with a runtime of its own. While that is not run, the host's timers are late, as on a real host.

use super::fault::Kind;
use super::network::{Port, Request};
use super::supervisor::{self, Address, PROBE_RPC};
use crate::disk::FaultyDisk;
use bytes::Bytes;
use kubus_os::starvation::{self, Score};
use kubus_proto::kinds::config_map;
use kubus_proto::rng::{self, random};
use kubus_storage::raft::Replica;
use kubus_storage::raft::simulation::{Environment, SimulatedReplica};
use kubus_storage::state::{Action, Draft, Key, Op, RequestId, Require, Transaction};
use kubus_storage::store::Consensus;
use serde_json::json;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, advance, sleep, sleep_until};

/// How long a host runs at a time, which is also the least latency of a message.
pub const TICK: Duration = Duration::from_millis(5);
/// The pause of the clients.
const CLIENT_INTERVAL: Duration = Duration::from_millis(250);

/// When a client last succeeded.
#[derive(Default)]
pub struct Progress {
    pub written: Duration,
    /// With a linearizable read at the API address.
    pub read: Duration,
}

/// What the hosts share besides the network.
#[derive(Clone, Default)]
pub struct Shared {
    pub address: Arc<Mutex<Address>>,
    pub progress: Arc<Mutex<Progress>>,
}

pub struct Host {
    pub replica: Arc<Replica>,
    pub disk: Arc<FaultyDisk>,
    port: Port,
    score: watch::Receiver<Score>,
    /// A time on its own clock, and the same on the world's.
    started: (Instant, Duration),
    /// When a starved host gets to run again.
    runs_at: Duration,
    runtime: Runtime,
}

impl Host {
    pub fn start(port: Port, members: &[u64], disk: FaultyDisk, shared: &Shared) -> Self {
        let runtime = crate::paused_runtime(random());
        let disk = Arc::new(disk);
        let (inbox, requests) = mpsc::unbounded_channel();
        port.network.state().inboxes.insert(port.host, inbox);
        let (publisher, score) = watch::channel(Score::NORMAL);
        starvation::simulate(Score::NORMAL);
        runtime.spawn(starvation::measure(Duration::default, move |score| {
            starvation::simulate(score);
            publisher.send_replace(score);
        }));
        let latency_port = port.clone();
        let environment = Environment {
            id: port.host,
            disk: disk.clone(),
            transport: Arc::new(port.clone()),
            clock: super::clock,
            commit_latency: Box::new(move || commit_latency(&latency_port)),
            snapshot_entries: 5_000,
            kept_entries: 2_000,
        };
        let (simulated, started) = runtime.block_on(async {
            let simulated = SimulatedReplica::start(environment).await.expect("starts");
            simulated.bootstrap(members).await.expect("bootstraps");
            (simulated, Instant::now())
        });
        let replica = simulated.replica().clone();
        runtime.spawn(serve(port.clone(), requests, simulated, shared.clone()));
        runtime.spawn(supervisor::run(port.clone(), replica.clone(), shared.address.clone()));
        runtime.spawn(keep_writing(port.clone(), replica.clone(), shared.clone()));
        runtime.spawn(keep_reading(port.clone(), replica.clone(), shared.clone()));
        let now = port.network.state().now;
        Self { replica, disk, port, score, started: (started, now), runs_at: now, runtime }
    }

    /// Runs the tick that begins at `now`, unless a fault keeps the host from it.
    pub fn run(&mut self, now: Duration) {
        let faults: Vec<Kind> = self.port.network.state().faults_of(self.port.host).collect();
        self.disk.fill(faults.contains(&Kind::FullDisk));
        if now < self.runs_at || faults.contains(&Kind::Paused) {
            return;
        }
        for fault in faults {
            if let Kind::Starved(ms) = fault {
                self.runs_at = now + Duration::from_millis(ms / 2 + random() % ms);
            }
        }
        starvation::simulate(*self.score.borrow());
        let begin = self.started.0 + (now - self.started.1);
        self.runtime.block_on(async {
            if Instant::now() < begin {
                advance(begin - Instant::now()).await;
            }
            sleep_until(begin + TICK).await;
        });
    }
}

fn commit_latency(port: &Port) -> Duration {
    let state = port.network.state();
    let latency = state.faults_of(port.host).find_map(|kind| match kind {
        Kind::SlowDisk(ms) => Some(Duration::from_millis(ms)),
        Kind::StalledDisk => Some(state.faults_until.saturating_sub(state.now)),
        _ => None,
    });
    latency.unwrap_or(Duration::from_millis(1))
}

async fn serve(port: Port, mut requests: mpsc::UnboundedReceiver<Request>, replica: SimulatedReplica, shared: Shared) {
    while let Some(request) = requests.recv().await {
        if request.rpc == PROBE_RPC {
            if supervisor::is_served_by(&port, &shared.address) {
                port.respond(request, Bytes::new());
            }
            continue;
        }
        let port = port.clone();
        let replica = replica.clone();
        tokio::spawn(async move {
            let response = replica.handle_frame(&request.rpc, &request.frame).await;
            port.respond(request, response);
        });
    }
}

/// Writes one object while this member leads.
async fn keep_writing(port: Port, replica: Arc<Replica>, shared: Shared) {
    loop {
        sleep(CLIENT_INTERVAL).await;
        let id = RequestId { request: rng::uuid(), part: 0 };
        let object = json!({"metadata": {"name": "n", "namespace": "d", "uid": id.request}, "data": {}});
        let action = Action::Put(Draft::encode(&config_map::ROW, &object).expect("encodes"));
        let key = Key::new(config_map::ROW.resource_key(), "d", "n");
        let transaction = Transaction { id, ops: vec![Op { key, require: Require::default(), action }] };
        if replica.is_leader() && replica.propose(vec![transaction]).await.is_ok() {
            shared.progress.lock().expect("the progress").written = port.network.state().now;
        }
    }
}

/// Reads while this host serves the API address.
async fn keep_reading(port: Port, replica: Arc<Replica>, shared: Shared) {
    loop {
        sleep(CLIENT_INTERVAL).await;
        if supervisor::is_served_by(&port, &shared.address) && replica.barrier().await.is_ok() {
            shared.progress.lock().expect("the progress").read = port.network.state().now;
        }
    }
}
