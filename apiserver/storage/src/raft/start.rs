//! Starts a replica: `open` provides its store, and `join` assembles the parts.

use super::epoch::InEpoch;
use super::join::Parts;
use super::log::Log;
use super::machine::{Machine, decode_applied};
use super::network::Peers;
use super::open::{self, Damage, Opened};
use super::{BackupError, Replica, config, health, server};
use crate::encryption::{Keyring, UnsealError};
use crate::publish;
use crate::store::disk::DiskError;
use crate::store::layout::LoadError;
use crate::store::writer::Writer;
use crate::store::{Consensus, OpenError};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// How a replica is started.
#[derive(Clone)]
pub struct RaftOptions {
    /// This member.
    pub id: u64,
    /// All members of a new group; a group that exists knows its own. None for one that is to join a group.
    pub members: Vec<u64>,
    /// Folder for everything this member keeps.
    pub data_dir: PathBuf,
    /// What is encrypted on the disk, and with which keys; the same for all members.
    pub keyring: Arc<Keyring>,
    /// A backup that a new group begins with.
    pub restore: Option<PathBuf>,
    /// The bus, for Raft's messages and for events.
    pub nats: async_nats::Client,
    /// The system's clock in milliseconds since 1970.
    pub clock: fn() -> i64,
}

impl RaftOptions {
    /// Options with the system's clock and without encryption.
    pub fn new(id: u64, members: Vec<u64>, data_dir: impl Into<PathBuf>, nats: async_nats::Client) -> Self {
        let clock = || jiff::Timestamp::now().as_millisecond();
        Self { id, members, data_dir: data_dir.into(), keyring: Arc::default(), restore: None, nats, clock }
    }
}

/// What protects a replica from a wrong store and from wrong peers.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Safeguards {
    /// File that records what the store has acknowledged [default: DIR/watermark]. Outside --data-dir, it also detects a
    /// missing or rolled-back data directory.
    #[arg(long, value_name = "FILE")]
    pub watermark: Option<PathBuf>,
    /// The same on all members, and higher after each restore. Members of another epoch are refused.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub epoch: u64,
}

/// A replica cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The folder or file cannot be used.
    #[error(transparent)]
    Open(OpenError),
    /// The store is damaged and was moved. A member that forgot what it promised must not vote.
    #[error(
        "the store of apiserver {id} is damaged ({reason}) and was moved to {moved_to}; {}", open::remedy(*id)
    )]
    Damaged {
        /// This member.
        id: u64,
        /// What was found.
        reason: String,
        /// Where the store is now.
        moved_to: PathBuf,
    },
    /// The store was damaged at an earlier start.
    #[error(
        "the store of apiserver {id} was damaged earlier ({note}); {}", open::remedy(*id)
    )]
    WasDamaged {
        /// This member.
        id: u64,
        /// What was written then.
        note: String,
    },
    /// The store is encrypted with a key that is not there. It is as it was.
    #[error("cannot read the store of apiserver {id}: {source}")]
    Keys {
        /// This member.
        id: u64,
        /// Which key, and where it should be.
        source: UnsealError,
    },
    /// The disk failed, or has no room for what must be written. Nothing is wrong with what the store holds.
    #[error(
        "cannot use the store of apiserver {id}, which stays as it is: {source}; \
         see that its disk works and has enough free space, and start this apiserver again"
    )]
    Disk {
        /// This member.
        id: u64,
        /// What happened.
        source: DiskError,
    },
    /// A damaged store cannot be moved away, or the thread that writes cannot be started.
    #[error("cannot prepare {path}: {source}")]
    Prepare {
        /// What.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The group cannot begin with the backup.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The bus refuses.
    #[error("cannot listen for Raft's messages: {0}")]
    Subscribe(#[from] async_nats::SubscribeError),
    /// openraft does not start.
    #[error("cannot start Raft: {0}")]
    Raft(String),
}

pub(crate) async fn start(options: RaftOptions, safeguards: Safeguards) -> Result<Arc<Replica>, StartError> {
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
    let machine = Machine::new(state, &applied.raft, keyring.clone(), writer, outbox);
    let machine = machine.map_err(|error| refuse(error.into()))?.with_watermark(watermark.clone());
    let config = config::config().map_err(|error| StartError::Raft(error.to_string()))?;
    let random = || rand::random();
    let carrier = Arc::new(InEpoch { nats: nats.clone(), epoch: safeguards.epoch });
    // A restored VM snapshot rolls the watermark back too, but the leader remembers.
    let (last_applied, membership) = decode_applied(&applied.raft).map_err(|error| refuse(error.into()))?;
    let known = membership.membership().voter_ids().chain(options.members.iter().copied());
    let others: Vec<u64> = known.filter(|other| *other != id).collect();
    if health::acknowledged_by(id, &Peers::new(carrier.clone(), keyring.clone()), &others).await
        > log.last().max(last_applied)
    {
        return Err(refuse(
            DiskError::Damaged("it lacks entries that it acknowledged to the leader".to_owned()).into(),
        ));
    }
    // Before the replica speaks, so that it hears every answer.
    let questions = server::subscribe(&nats, id).await?;
    let parts = Parts { id, config, disk, keyring, log, machine, inbox, leading, carrier, clock, random };
    let (mut replica, server) = parts.join().await.map_err(StartError::Raft)?;
    replica.tasks.push(tokio::spawn(server.run(nats, questions, safeguards.epoch)).abort_handle());
    replica.tasks.push(tokio::spawn(watermark.keep_synced()).abort_handle());
    (replica.stop, replica.thread) = (stop, Mutex::new(Some(thread)));
    warn_of_other_members(&replica, &options);
    replica.form_group(&options.members).await.map_err(StartError::Raft)?;
    Ok(Arc::new(replica))
}

/// Membership changes are not made by starting with other members.
fn warn_of_other_members(replica: &Replica, options: &RaftOptions) {
    let known = replica.status().members;
    let asked: std::collections::BTreeSet<u64> = options.members.iter().copied().collect();
    if !known.is_empty() && !asked.is_empty() && !known.iter().copied().eq(asked.iter().copied()) {
        tracing::warn!(?known, ?asked, "the group has other members than asked for; it keeps its own");
    }
}
