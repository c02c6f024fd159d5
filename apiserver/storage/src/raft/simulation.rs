//! The entry point for deterministic simulations: a replica on a disk, a transport and a clock that the caller provides.
//!
//! It runs the production Raft code, log, state machine and writer, but the writer is a task instead of a thread, and
//! there is no watermark, epoch or encryption.

use super::assemble::Components;
use super::log::Log;
use super::server::Server;
use super::state_machine::StateMachine;
use super::{Replica, Transport, config};
use crate::encryption::Keyring;
use crate::publish;
use crate::state::Limits;
use crate::store::disk::Disk;
use crate::store::layout;
use crate::store::writer::Writer;
use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, EmptyNode, EntryPayload, Membership, SnapshotPolicy};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// What a simulated replica runs on.
pub struct Environment {
    /// The member's id.
    pub id: u64,
    /// The disk, empty or as an earlier run of this member left it.
    pub disk: Arc<dyn Disk>,
    /// Sends RPCs and events. The simulation delivers RPCs to the target's [`SimulatedReplica::handle_frame`].
    pub transport: Arc<dyn Transport>,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub clock: fn() -> i64,
    /// Returns how long the next disk commit takes.
    pub commit_latency: Box<dyn FnMut() -> Duration + Send>,
    /// Log entries between two snapshots.
    pub snapshot_entries: u64,
    /// Log entries kept behind a snapshot.
    pub kept_entries: u64,
}

/// A replica with the hooks that a simulation needs. Clones share it.
#[derive(Clone)]
pub struct SimulatedReplica {
    replica: Arc<Replica>,
    server: Arc<Server>,
}

impl SimulatedReplica {
    /// Starts a replica from what its disk holds.
    pub async fn start(environment: Environment) -> Result<Self, String> {
        let Environment { id, disk, transport, clock, commit_latency, snapshot_entries, kept_entries } = environment;
        let keyring: Arc<Keyring> = Arc::default();
        let (state, applied) = layout::load(&*disk, Limits::default(), &keyring).map_err(text)?;
        layout::remove_other_generations(&*disk, applied.generation).map_err(text)?;
        let writer =
            Writer::start_task(disk.clone(), keyring.clone(), applied.generation, state.log_first(), commit_latency);
        let log = Log::open(disk.clone(), keyring.clone(), writer.clone()).map_err(text)?;
        let leading = Arc::new(AtomicBool::new(false));
        let (outbox, inbox) = publish::outbox(leading.clone());
        let state_machine = StateMachine::new(state, &applied.raft, keyring.clone(), writer, outbox).map_err(text)?;
        let config = Config {
            snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
            replication_lag_threshold: snapshot_entries,
            max_in_snapshot_log_to_keep: kept_entries,
            ..config::config().map_err(text)?
        };
        let components = Components {
            id,
            config,
            disk,
            keyring,
            log,
            state_machine,
            inbox,
            leading,
            nats: transport,
            direct: None,
            clock,
        };
        let (replica, server) = components.assemble().await?;
        Ok(Self { replica: Arc::new(replica), server })
    }

    /// The replica, as production code sees it.
    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Handles one frame of an RPC from another member and returns the response.
    pub async fn handle_frame(&self, rpc: &str, frame: &Bytes) -> Bytes {
        self.server.handle_from_nats(rpc, frame).await
    }

    /// Writes the initial membership if this replica is new and has the lowest id in `members`.
    pub async fn bootstrap(&self, members: &[u64]) -> Result<(), String> {
        self.replica.bootstrap(members).await
    }

    /// Transfers leadership to another voter.
    pub async fn transfer_leadership(&self) {
        self.replica.transfer().await;
    }

    /// The effective membership.
    pub fn membership(&self) -> Membership<u64, EmptyNode> {
        self.replica.raft.metrics().borrow_watched().membership_config.membership().clone()
    }

    /// Commits `membership` as given, to reproduce what a leader leaves when it dies during a membership change.
    pub async fn force_membership(&self, membership: Membership<u64, EmptyNode>) -> Result<(), String> {
        self.replica.raft.append_membership(membership, EntryPayload::Blank, []).await.map(drop).map_err(text)
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
