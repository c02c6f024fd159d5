//! Joins the parts of a replica, whatever disk and bus they stand on, and forms a new group.

use super::barrier::Barrier;
use super::campaign;
use super::carrier::Carrier;
use super::compact;
use super::config::LEASE_MS;
use super::handover;
use super::health::Reporter;
use super::leadership::Leadership;
use super::log::Log;
use super::machine::Machine;
use super::network::Peers;
use super::propose::Proposer;
use super::server::Server;
use super::types::TypeConfig;
use super::{Replica, types};
use crate::encryption::Keyring;
use crate::publish::{Inbox, Publisher};
use crate::store::disk::Disk;
use openraft::errors::{InitializeError, RaftError};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// What a replica is made of.
pub(super) struct Parts {
    pub id: u64,
    pub config: openraft::Config,
    pub disk: Arc<dyn Disk>,
    pub keyring: Arc<Keyring>,
    pub log: Log,
    pub machine: Machine,
    /// Where the machine puts what it applied.
    pub inbox: Inbox,
    /// Tells the machine whether this replica leads.
    pub leading: Arc<AtomicBool>,
    pub carrier: Arc<dyn Carrier>,
    /// Milliseconds since 1970.
    pub clock: fn() -> i64,
    pub random: fn() -> u64,
}

impl Parts {
    /// A replica that runs, and the server that must be given what the others ask of it.
    pub async fn join(self) -> Result<(Replica, Arc<Server>), String> {
        let Self { id, config, disk, keyring, log, machine, inbox, leading, carrier, clock, random } = self;
        let shown = machine.shown();
        let peers = Peers::new(carrier.clone(), keyring.clone());
        let raft = types::Raft::build(id, Arc::new(config), peers.clone(), log.clone(), machine);
        let raft = raft.await.map_err(|error| error.to_string())?;
        raft.run();

        let (sender, leadership) = watch::channel(false);
        let term = Arc::new(AtomicU64::new(0));
        let publisher =
            Publisher { carrier, shown: shown.clone(), leadership: leadership.clone(), term: term.clone(), clock };
        let position = shown.position.subscribe();
        let (heard, last_heard) = watch::channel(Instant::now());
        let is_new = shown.state.load().revision() == 0;
        let silence = if is_new { Duration::ZERO } else { Duration::from_millis(LEASE_MS) };
        let reporter =
            Reporter { raft: raft.clone(), shown: shown.clone(), disk: disk.clone(), leadership: leadership.clone() };
        let server = Arc::new(Server::new(reporter, keyring.clone(), heard, silence));
        let tasks = vec![
            tokio::spawn(campaign::run(raft.clone(), last_heard, log.clone(), peers.clone(), random)).abort_handle(),
            tokio::spawn(Leadership { sender, leading, term }.run(raft.clone(), position.clone())).abort_handle(),
            tokio::spawn(publisher.run(inbox)).abort_handle(),
            tokio::spawn(compact::run(raft.clone(), log, position.clone())).abort_handle(),
            tokio::spawn(handover::run(id, raft.clone(), disk.clone(), peers.clone(), leadership.clone()))
                .abort_handle(),
        ];
        let replica = Replica {
            id,
            proposer: Proposer::start(raft.clone(), disk.clone(), keyring.clone(), clock),
            keyring,
            barrier: Barrier::start(raft.clone(), peers.clone(), position),
            peers,
            raft,
            shown,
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
    /// The member with the lowest id, if it is new, writes the first membership; the others hear of it. Done before, it
    /// does nothing.
    pub(super) async fn form_group(&self, members: &[u64]) -> Result<(), String> {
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
