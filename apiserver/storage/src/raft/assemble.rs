//! Assembles a replica from its components, on any disk and transport, and bootstraps a new cluster.

use super::barrier::Barrier;
use super::bulk::EventCarrier;
use super::clock::StoreClock;
use super::config::LEASE_MS;
use super::direct::{Direct, DirectFirst};
use super::health::Reporter;
use super::leadership::Leadership;
use super::liveness::heartbeat::Heartbeats;
use super::liveness::own_row;
use super::log::Log;
use super::network::Peers;
use super::propose::Proposer;
use super::readiness::Readiness;
use super::rollback::RollbackGuard;
use super::server::Server;
use super::state_machine::StateMachine;
use super::transport::Transport;
use super::types::TypeConfig;
use super::{Replica, campaign, compact, leadership_transfer, spawn, types};
use crate::encryption::Keyring;
use crate::publish::{Inbox, Publisher};
use crate::quota::Budget;
use crate::store::disk::Disk;
use openraft::errors::{InitializeError, RaftError};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The components of a replica.
pub(super) struct Components {
    pub id: u64,
    pub config: openraft::Config,
    pub disk: Arc<dyn Disk>,
    pub keyring: Arc<Keyring>,
    pub log: Log,
    pub state_machine: StateMachine,
    /// Receives the changes that the state machine applies.
    pub inbox: Inbox,
    /// Tells the state machine whether this replica is the leader.
    pub leading: Arc<AtomicBool>,
    pub nats: Arc<dyn Transport>,
    pub direct: Option<Arc<Direct>>,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub clock: fn() -> i64,
}

impl Components {
    /// Starts the replica's tasks. The caller must deliver incoming RPCs to the returned server.
    pub async fn assemble(self) -> Result<(Replica, Arc<Server>), String> {
        let Self { id, config, disk, keyring, log, state_machine, inbox, leading, nats, direct, clock } = self;
        let transport: Arc<dyn Transport> = match direct.clone() {
            Some(direct) => Arc::new(DirectFirst { direct, nats: nats.clone() }),
            None => nats.clone(),
        };
        let shared = state_machine.shared();
        let budget = Budget::new(disk.clone());
        let peers = Peers::new(id, transport.clone(), disk.clone(), keyring.clone());
        let raft = types::Raft::build(id, Arc::new(config), peers.clone(), log.clone(), state_machine);
        let raft = raft.await.map_err(|error| error.to_string())?;
        peers.follow(id, &raft);
        raft.run();

        let (sender, leadership) = watch::channel(false);
        let term = Arc::new(AtomicU64::new(0));
        let publisher = Publisher {
            carrier: Arc::new(EventCarrier { transport, transfers: peers.transfers.clone() }),
            shown: shared.clone(),
            leadership: leadership.clone(),
            term: term.clone(),
        };
        let position = shared.position.subscribe();
        let (leader_contact, last_leader_contact) = watch::channel(Instant::now());
        let is_new = shared.state.load().revision() == 0;
        let vote_delay = if is_new { Duration::ZERO } else { Duration::from_millis(LEASE_MS) };
        let readiness = Arc::new(Readiness::new(disk.clone()));
        let barrier = Barrier::start(raft.clone(), peers.clone(), position.clone());
        let rollback = Arc::new(RollbackGuard::new(raft.clone(), log.clone(), is_new));
        let reporter = Reporter {
            raft: raft.clone(),
            shared: shared.clone(),
            disk: disk.clone(),
            leadership: leadership.clone(),
            readiness: readiness.clone(),
            rollback: rollback.clone(),
        };
        let heartbeats = Heartbeats { id, liveness: peers.liveness.clone(), nats, direct };
        let server = Arc::new(Server::new(
            reporter.clone(),
            peers.clone(),
            &log,
            leader_contact,
            vote_delay,
            heartbeats.clone(),
            budget.clone(),
        ));
        let tasks = vec![
            spawn(campaign::run(raft.clone(), last_leader_contact, log.clone(), peers.clone(), rollback)),
            spawn(Leadership { sender, leading, term }.run(raft.clone(), position.clone())),
            spawn(publisher.run(inbox)),
            spawn(readiness.clone().check_reads(raft.clone(), barrier.clone(), position.clone())),
            spawn(readiness.clone().check_writes(log.clone(), peers.liveness.clone())),
            spawn(compact::run(raft.clone(), log, shared.clone(), budget.clone())),
            spawn(heartbeats.run(raft.clone())),
            spawn(own_row::run(reporter, peers.clone(), budget.clone())),
            spawn(leadership_transfer::run(id, raft.clone(), peers.liveness.clone(), leadership.clone())),
        ];
        let clock = StoreClock::new(id, shared.clone(), clock);
        let replica = Replica {
            id,
            proposer: Proposer::start(raft.clone(), &peers, shared.clone(), budget, keyring.clone(), clock),
            keyring,
            barrier,
            readiness,
            peers,
            raft,
            shared,
            leadership,
            disk,
            tasks,
            stop: Arc::default(),
            thread: Mutex::default(),
        };
        Ok((replica, server))
    }
}

impl Replica {
    /// Writes the initial membership if this replica is new and has the lowest id. The other members receive it through
    /// replication. Idempotent.
    pub(super) async fn bootstrap(&self, members: &[u64]) -> Result<(), String> {
        let is_initialized = self.raft.is_initialized().await.map_err(|error| error.to_string())?;
        if is_initialized || members.iter().min() != Some(&self.id) {
            return Ok(());
        }
        let members: BTreeMap<u64, openraft::EmptyNode> =
            members.iter().map(|id| (*id, openraft::EmptyNode::new())).collect();
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::<TypeConfig, _>::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}
