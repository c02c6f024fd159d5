//! Raft's state machine. It decodes and applies commands, makes the new state visible to readers, and passes the
//! changes to the writer and the publisher.

use super::blocking::block_in_place;
use super::types::{LogId, Membership, SnapshotMeta, TypeConfig};
use super::watermark::Watermark;
use crate::encryption::Keyring;
use crate::publish::Outbox;
use crate::state::{Entry, Outcome, State};
use crate::store::layout::Applied;
use crate::store::staging::Staged;
use crate::store::writer::{Done, Write, Writer};
use arc_swap::ArcSwap;
use futures::{Stream, TryStreamExt};
use kubus_proto::typed;
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use std::io;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};

/// Maximum number of log entries applied before the result becomes visible.
const APPLY_COUNT: usize = 256;
/// Maximum size of their changes, in bytes. The writer stores them in one batch.
const APPLY_BYTES: usize = 4 << 20;

/// How far the log is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Term of the last applied entry.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// The applied state, shared with readers.
pub struct SharedState {
    /// The newest state.
    pub state: ArcSwap<State>,
    /// The last applied entry. It is updated after `state`.
    pub position: watch::Sender<Position>,
}

impl SharedState {
    fn publish(&self, state: &State, applied: Option<LogId>) {
        self.state.store(Arc::new(state.clone()));
        self.position.send_replace(position(applied));
    }
}

fn position(applied: Option<LogId>) -> Position {
    applied.map_or_else(Position::default, |id| Position { term: id.committed_leader_id().term, index: id.index })
}

/// Decodes [`Applied::raft`].
pub(super) fn decode_applied(raft: &[u8]) -> Result<(Option<LogId>, Membership), rmp_serde::decode::Error> {
    if raft.is_empty() { Ok(Default::default()) } else { typed::msgpack::from_slice(raft) }
}

/// The state machine of one replica.
pub struct StateMachine {
    shared: Arc<SharedState>,
    state: State,
    applied: Option<LogId>,
    membership: Membership,
    keyring: Arc<Keyring>,
    writer: Writer,
    outbox: Outbox,
    watermark: Option<Arc<Watermark>>,
}

/// Responses that are held back until their changes are visible to readers.
type Responses = Vec<(ApplyResponder<TypeConfig>, Vec<Outcome>)>;

impl StateMachine {
    /// Creates a state machine from the loaded `state` and the matching [`Applied::raft`].
    pub fn new(
        state: State,
        raft: &[u8],
        keyring: Arc<Keyring>,
        writer: Writer,
        outbox: Outbox,
    ) -> Result<Self, rmp_serde::decode::Error> {
        let (applied, membership) = decode_applied(raft)?;
        let shared = SharedState {
            state: ArcSwap::from_pointee(state.clone()),
            position: watch::Sender::new(position(applied)),
        };
        Ok(Self { shared: Arc::new(shared), state, applied, membership, keyring, writer, outbox, watermark: None })
    }

    /// Records installed snapshots in `watermark`.
    pub(super) fn with_watermark(self, watermark: Arc<Watermark>) -> Self {
        Self { watermark: Some(watermark), ..self }
    }

    /// The state that readers see.
    pub fn shared(&self) -> Arc<SharedState> {
        self.shared.clone()
    }

    fn mark(&self) -> io::Result<Applied> {
        let raft = rmp_serde::to_vec(&(&self.applied, &self.membership)).map_err(io::Error::other)?;
        let (revision, now_ms, began) = (self.state.revision(), self.state.now_ms(), self.state.began());
        Ok(Applied { generation: 0, revision, now_ms, raft, began })
    }

    /// Makes the applied state visible, then responds to proposers, then queues the changes for the publisher and the
    /// writer.
    async fn flush(&mut self, responses: &mut Responses, entries: &mut Vec<Arc<Entry>>) -> io::Result<()> {
        self.shared.publish(&self.state, self.applied);
        for (responder, outcomes) in responses.drain(..) {
            responder.send(outcomes);
        }
        let entries = std::mem::take(entries);
        self.outbox.push(&entries);
        let write = Write::Apply { entries, applied: self.mark()?, log_first: self.state.log_first() };
        self.writer.send_state(write, self.state.history().clone()).await.map_err(io::Error::other)
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    fn builder(&self) -> Builder {
        Builder { meta: self.meta(), state: Arc::new(self.state.clone()) }
    }
}

/// The content of a snapshot.
pub struct SnapshotData {
    pub(super) state: Arc<State>,
    /// The rows of a snapshot that this member has received, and stored as they came.
    pub(super) staged: Option<Box<Staged>>,
}

/// A snapshot is the immutable state itself: building one costs nothing, and it is encoded only when a follower needs it.
pub struct Builder {
    meta: SnapshotMeta,
    state: Arc<State>,
}

impl Builder {
    fn snapshot(&self) -> openraft::alias::SnapshotOf<TypeConfig, SnapshotData> {
        Snapshot { meta: self.meta.clone(), snapshot: SnapshotData { state: self.state.clone(), staged: None } }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>> {
        Ok(self.snapshot())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let (mut responses, mut changes, mut count, mut bytes) = (Responses::new(), Vec::new(), 0, 0);
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id());
            let outcomes = match entry.payload {
                EntryPayload::Blank => Vec::new(),
                EntryPayload::Membership(membership) => {
                    self.membership = Membership::new(self.applied, membership);
                    Vec::new()
                }
                EntryPayload::Normal(proposal) => {
                    let (command, origin) = proposal.open_with_origin(&self.keyring).map_err(io::Error::other)?;
                    let applied = self.state.apply_from(command, origin.as_ref());
                    bytes += applied.entries.iter().map(|entry| entry.size()).sum::<usize>();
                    changes.extend(applied.entries);
                    applied.outcomes
                }
            };
            responses.extend(responder.map(|responder| (responder, outcomes)));
            count += 1;
            if count == APPLY_COUNT || bytes >= APPLY_BYTES {
                self.flush(&mut responses, &mut changes).await?;
                (count, bytes) = (0, 0);
            }
        }
        if count > 0 {
            self.flush(&mut responses, &mut changes).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.builder()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        self.state = State::clone(&snapshot.state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let (done, finished) = oneshot::channel();
        let (applied, done): (_, Done) = (self.mark()?, Box::new(move |result| _ = done.send(result)));
        let queued = match snapshot.staged {
            Some(staged) => self.writer.send_staged(staged, applied, done).await,
            None => self.writer.send(Write::Replace { image: Box::new(self.state.snapshot()), applied, done }).await,
        };
        queued.map_err(io::Error::other)?;
        finished.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        // This frees the old state.
        block_in_place(|| self.shared.publish(&self.state, self.applied));
        self.watermark.as_ref().map_or(Ok(()), |watermark| watermark.raise(self.applied))
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>>> {
        // The state itself is persisted, so a current snapshot can be built at any time and none is stored.
        Ok(self.applied.map(|_| self.builder().snapshot()))
    }
}
