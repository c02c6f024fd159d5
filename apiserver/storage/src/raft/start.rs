//! Starts a replica: `open` provides its store, and `assemble` starts its tasks.

use super::assemble::Components;
use super::direct::Direct;
use super::epoch::InEpoch;
use super::log::Log;
use super::network::Peers;
use super::open::{self, Damage, Opened};
use super::state_machine::{StateMachine, decode_applied};
use super::types::Raft;
use super::{BackupError, Replica, config, health, server, spawn};
use crate::encryption::{Keyring, UnsealError};
use crate::publish;
use crate::store::disk::DiskError;
use crate::store::layout::LoadError;
use crate::store::writer::Writer;
use crate::store::{Consensus, OpenError};
use futures::future::BoxFuture;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// Options for starting a replica.
#[derive(Clone)]
pub struct RaftOptions {
    /// This member's id.
    pub id: u64,
    /// The initial members of a new cluster. Ignored by an existing cluster, and empty for a member that joins one.
    pub members: Vec<u64>,
    /// This member's data directory.
    pub data_dir: PathBuf,
    /// The encryption configuration, which must be the same on all members.
    pub keyring: Arc<Keyring>,
    /// A backup to restore into a new cluster.
    pub restore: Option<PathBuf>,
    /// The NATS client for Raft RPCs and events.
    pub nats: async_nats::Client,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub clock: fn() -> i64,
}

impl RaftOptions {
    /// Options with the system clock and without encryption.
    pub fn new(id: u64, members: Vec<u64>, data_dir: impl Into<PathBuf>, nats: async_nats::Client) -> Self {
        let clock = || jiff::Timestamp::now().as_millisecond();
        Self { id, members, data_dir: data_dir.into(), keyring: Arc::default(), restore: None, nats, clock }
    }
}

/// Settings that protect a replica from a stale store and from members of a cluster that was replaced by a restore.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Safeguards {
    /// File that records what the store has acknowledged [default: DIR/watermark]. Outside --data-dir, it also detects a
    /// missing or rolled-back data directory.
    #[arg(long, value_name = "FILE")]
    pub watermark: Option<PathBuf>,
    /// Restore epoch: the same on all members, and higher after each restore. Members of another epoch are refused.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub epoch: u64,
}

/// A replica cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store cannot be opened.
    #[error(transparent)]
    Open(OpenError),
    /// The store is damaged and was moved aside. A member that has lost votes or acknowledged entries must not vote.
    #[error(
        "the store of apiserver {id} is damaged ({reason}) and was moved to {moved_to}; {}", open::remedy(*id)
    )]
    Damaged {
        /// This member's id.
        id: u64,
        /// The damage.
        reason: String,
        /// The store's new location.
        moved_to: PathBuf,
    },
    /// An earlier start found the store damaged.
    #[error(
        "the store of apiserver {id} was damaged earlier ({note}); {}", open::remedy(*id)
    )]
    WasDamaged {
        /// This member's id.
        id: u64,
        /// The content of the marker file.
        note: String,
    },
    /// The store is encrypted with a key that is not configured. It was not modified.
    #[error("cannot read the store of apiserver {id}: {source}")]
    Keys {
        /// This member's id.
        id: u64,
        /// The missing key and the configuration file.
        source: UnsealError,
    },
    /// The disk failed or is full. The store's content is intact.
    #[error(
        "cannot use the store of apiserver {id}, which was left unchanged: {source}; \
         check that its disk works and has enough free space, then restart this apiserver"
    )]
    Disk {
        /// This member's id.
        id: u64,
        /// The cause.
        source: DiskError,
    },
    /// A file or directory cannot be prepared, or the writer thread cannot be started.
    #[error("cannot prepare {path}: {source}")]
    Prepare {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The backup cannot be restored.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The NATS subscription failed.
    #[error("cannot subscribe to Raft messages: {0}")]
    Subscribe(#[from] async_nats::SubscribeError),
    /// openraft failed to start.
    #[error("cannot start Raft: {0}")]
    Raft(String),
}

/// Starts a replica like [`Replica::start`], with explicit safeguards.
pub async fn start(options: RaftOptions, safeguards: Safeguards) -> Result<Arc<Replica>, StartError> {
    start_with(options, safeguards, None).await
}

/// Like [`start`], with direct connections to the other members.
// The crate that awaits an `async fn` compiles it. Without the box, each caller would compile all of Raft again.
#[inline(never)]
pub fn start_with(
    options: RaftOptions,
    safeguards: Safeguards,
    direct: Option<Arc<Direct>>,
) -> BoxFuture<'static, Result<Arc<Replica>, StartError>> {
    Box::pin(open_and_assemble(options, safeguards, direct))
}

async fn open_and_assemble(
    options: RaftOptions,
    safeguards: Safeguards,
    direct: Option<Arc<Direct>>,
) -> Result<Arc<Replica>, StartError> {
    let RaftOptions { id, nats, clock, keyring, .. } = options.clone();
    let watermark = safeguards.watermark.unwrap_or_else(|| options.data_dir.join("watermark"));
    let Opened { disk, state, applied, watermark } = open::run(&options, watermark).await?;
    tracing::info!(id, revision = state.revision(), objects = state.len(), "store opened");
    let refuse = |error: LoadError| open::refuse(&options, Damage::Load(error));

    let stop = Arc::new(AtomicBool::new(false));
    let (writer, thread) =
        Writer::start(disk.clone(), keyring.clone(), applied.generation, state.log_first(), stop.clone())
            .map_err(|source| StartError::Prepare { path: options.data_dir.clone(), source })?;
    let log = Log::open(disk.clone(), keyring.clone(), writer.clone());
    let log = log.map_err(refuse)?.with_watermark(watermark.clone());
    let leading = Arc::new(AtomicBool::new(false));
    let (outbox, inbox) = publish::outbox(leading.clone());
    let state_machine = StateMachine::new(state, &applied.raft, keyring.clone(), writer, outbox);
    let state_machine = state_machine.map_err(|error| refuse(error.into()))?.with_watermark(watermark.clone());
    let config = config::config().map_err(|error| StartError::Raft(error.to_string()))?;
    let over_nats = Arc::new(InEpoch { nats: nats.clone(), epoch: safeguards.epoch });
    // A restored VM snapshot rolls the watermark back too, but the leader remembers. If no leader responds now,
    // `rollback.rs` takes over.
    let (last_applied, membership) = decode_applied(&applied.raft).map_err(|error| refuse(error.into()))?;
    let known = membership.membership().voter_ids().chain(options.members.iter().copied());
    let others: Vec<u64> = known.filter(|other| *other != id).collect();
    if health::acknowledged_by(id, &Peers::new(id, over_nats.clone(), disk.clone(), keyring.clone()), &others).await
        > log.last().max(last_applied)
    {
        return Err(refuse_rolled_back(&options));
    }
    // Subscribe before Raft starts, so that no message from a peer is missed.
    let requests = server::subscribe(&nats, id).await?;
    let components = Components {
        id,
        config,
        disk,
        keyring,
        log,
        state_machine,
        inbox,
        leading,
        nats: over_nats,
        direct: direct.clone(),
        clock,
    };
    let (mut replica, server) = components.assemble().await.map_err(StartError::Raft)?;
    replica.tasks.push(spawn(stop_if_rolled_back(server.clone(), replica.raft.clone(), options.clone())));
    replica.tasks.push(spawn(server.clone().run(nats, requests, safeguards.epoch)));
    if let Some(direct) = direct {
        replica.tasks.push(spawn(direct.listener.clone().run(Arc::new(move |rpc, frame| {
            let server = server.clone();
            Box::pin(async move { server.handle_frame(&rpc, &frame).await })
        }))));
    }
    replica.tasks.push(spawn(watermark.keep_synced()));
    (replica.stop, replica.thread) = (stop, Mutex::new(Some(thread)));
    warn_if_members_differ(&replica, &options);
    replica.bootstrap(&options.members).await.map_err(StartError::Raft)?;
    Ok(Arc::new(replica))
}

fn refuse_rolled_back(options: &RaftOptions) -> StartError {
    let damage = DiskError::Damaged("it lacks entries that it acknowledged to the leader".to_owned());
    open::refuse(options, Damage::Load(damage.into()))
}

/// The store is marked as damaged first, because the leader that knows of the rollback may be gone at the next start.
async fn stop_if_rolled_back(server: Arc<server::Server>, raft: Raft, options: RaftOptions) {
    server.rollback().detected().await;
    let refusal = refuse_rolled_back(&options);
    tracing::error!("{refusal}");
    _ = raft.shutdown().await;
}

/// Restarting with another member list does not change the membership.
fn warn_if_members_differ(replica: &Replica, options: &RaftOptions) {
    let known = replica.status().members;
    let configured: std::collections::BTreeSet<u64> = options.members.iter().copied().collect();
    if !known.is_empty() && !configured.is_empty() && !known.iter().copied().eq(configured.iter().copied()) {
        tracing::warn!(?known, ?configured, "the configured members differ from the Raft membership and are ignored");
    }
}
