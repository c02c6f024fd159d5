//! Receives snapshots, one at a time. Each record goes into the next generation of the store and into a new state, which
//! shares the objects that have not changed with the current one.

use super::{Request, Response, Step};
use crate::encryption::Keyring;
use crate::raft::blocking::block_in_place;
use crate::raft::state_machine::{SharedState, SnapshotData};
use crate::raft::types::{Raft, SnapshotMeta, TypeConfig, Vote};
use crate::raft::wire::Message;
use crate::state::{Snapshot, State};
use crate::store::disk::Disk;
use crate::store::layout;
use crate::store::records::{self, Record};
use crate::store::staging::{Staged, Staging};
use anyhow::bail;
use openraft::raft::SnapshotResponse;
use serde::Serialize;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

/// How long an unfinished transfer is kept without a step.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The receiving end of one member.
pub(in crate::raft) struct Receiver {
    raft: Raft,
    shared: Arc<SharedState>,
    disk: Arc<dyn Disk>,
    keyring: Arc<Keyring>,
    /// The last transfer. Only the holder of this lock writes or removes a generation that is not current.
    transfer: Mutex<Option<Transfer>>,
}

struct Transfer {
    id: u64,
    /// The index of the last step, when it ended, and its response, which a repeated request gets too.
    last: (u64, Instant, Result<Response, String>),
    /// `None` once the transfer has ended.
    partial: Option<Partial>,
}

/// What has been received so far.
struct Partial {
    staging: Staging,
    /// Has only the objects.
    state: State,
    /// Everything else.
    rest: Snapshot,
    log_first: u64,
}

impl Receiver {
    pub fn new(raft: Raft, shared: Arc<SharedState>, disk: Arc<dyn Disk>, keyring: Arc<Keyring>) -> Arc<Self> {
        Arc::new(Self { raft, shared, disk, keyring, transfer: Mutex::default() })
    }

    /// Executes one step of a transfer, unless it has been executed.
    pub async fn step(self: &Arc<Self>, message: Message) -> Result<impl Serialize + use<>, String> {
        let Request { transfer: id, index, step } = message.decode().map_err(|error| error.to_string())?;
        let Ok(mut transfer) = self.transfer.try_lock() else { return Ok(Response::Busy) };
        let partial = match transfer.as_mut().filter(|transfer| transfer.id == id) {
            Some(Transfer { last: (last, _, response), .. }) if index <= *last => return response.clone(),
            Some(Transfer { last: (last, ..), partial, .. }) if index == *last + 1 => partial.take(),
            None if index == 0 => {
                *transfer = None;
                tokio::spawn(expire(Arc::downgrade(self), id));
                None
            }
            _ => return Err("the snapshot transfer has expired or was replaced".to_owned()),
        };
        let (response, partial) = match self.execute(index, step, partial).await {
            Ok((response, partial)) => (Ok(response), partial),
            Err(error) => (Err(error.to_string()), None),
        };
        if partial.is_none() {
            self.remove_unused();
        }
        *transfer = Some(Transfer { id, last: (index, Instant::now(), response.clone()), partial });
        response
    }

    async fn execute(
        &self,
        index: u64,
        step: Step,
        partial: Option<Partial>,
    ) -> anyhow::Result<(Response, Option<Partial>)> {
        match (step, partial) {
            (Step::Begin, None) => Ok((Response::Next, Some(block_in_place(|| self.begin())?))),
            (Step::Piece(piece), Some(mut partial)) => block_in_place(|| {
                self.add(&mut partial, records::decode(index - 1, &piece, &self.keyring)?)?;
                Ok((Response::Next, Some(partial)))
            }),
            (Step::Install(vote, meta), Some(partial)) => {
                Ok((Response::Installed(self.install(vote, *meta, partial).await?.vote), None))
            }
            _ => bail!("a step of the snapshot transfer is out of order"),
        }
    }

    /// A failed write would stop this replica. Refusing the snapshot only makes it lag until there is space.
    fn require_space(&self) -> anyhow::Result<()> {
        self.disk.full().map_or(Ok(()), |reason| bail!(reason))
    }

    fn begin(&self) -> anyhow::Result<Partial> {
        self.require_space()?;
        let staging = Staging::begin(&*self.disk, layout::generation(&*self.disk)?.wrapping_add(1))?;
        Ok(Partial { staging, state: State::default(), rest: Snapshot::default(), log_first: 0 })
    }

    fn add(&self, partial: &mut Partial, records: impl IntoIterator<Item = Record>) -> anyhow::Result<()> {
        self.require_space()?;
        let current = self.shared.state.load_full();
        for record in records {
            partial.staging.add(&*self.disk, &record, &self.keyring)?;
            match record {
                Record::Head(head, log_first) => (partial.rest, partial.log_first) = (head, log_first),
                Record::Object(key, object) => {
                    let known = current.stored(&key);
                    partial.state.restore_object(key, object, partial.log_first, known);
                }
                Record::Undo(undo) => partial.rest.undo.push(undo),
                Record::History(_) => {}
            }
        }
        Ok(())
    }

    async fn install(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        partial: Partial,
    ) -> anyhow::Result<SnapshotResponse<TypeConfig>> {
        let (guard, released) = oneshot::channel();
        let snapshot = block_in_place(|| {
            let staged = Staged { _guard: Some(guard), ..partial.staging.finish(&*self.disk, &self.keyring)? };
            let state = partial.state.restore_rest(partial.rest)?.with_history(staged.history.clone());
            tracing::info!(objects = state.len(), revision = state.revision(), "installing a snapshot");
            anyhow::Ok(SnapshotData { state: Arc::new(state), staged: Some(Box::new(staged)) })
        })?;
        let response = self.raft.install_full_snapshot(vote, openraft::storage::Snapshot { meta, snapshot }).await;
        // If Raft is stopping, it responds while the writer may still commit the generation.
        _ = released.await;
        Ok(response?)
    }

    /// Removes the rows of a replaced state, or of a snapshot that was not installed.
    fn remove_unused(&self) {
        let disk = &*self.disk;
        let remove = || anyhow::Ok(layout::remove_other_generations(disk, layout::generation(disk)?)?);
        if !disk.exhausted()
            && let Err(error) = block_in_place(remove)
        {
            tracing::warn!(%error, "cannot remove unused rows after a snapshot; the next start removes them");
        }
    }
}

/// Frees the memory and the rows of the transfer `id` if its sender leaves.
async fn expire(receiver: Weak<Receiver>, id: u64) {
    loop {
        tokio::time::sleep(IDLE_TIMEOUT).await;
        let Some(receiver) = receiver.upgrade() else { return };
        let mut transfer = receiver.transfer.lock().await;
        let Some(open) = transfer.as_ref().filter(|open| open.id == id && open.partial.is_some()) else { return };
        if open.last.1.elapsed() >= IDLE_TIMEOUT {
            *transfer = None;
            return receiver.remove_unused();
        }
    }
}
