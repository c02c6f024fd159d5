//! Batches concurrent transactions into few log entries. A lone transaction is proposed without delay.

use super::clock::StoreClock;
use super::notices::{self, Notices};
use super::types::{Proposal, Raft};
use crate::encryption::Keyring;
use crate::history::{Author, Origin, Retention};
use crate::state::{Command, Outcome, Transaction};
use crate::store::StoreError;
use crate::store::disk::Disk;
use arc_swap::ArcSwap;
use openraft::errors::{ClientWriteError, RaftError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Maximum number of log entries in flight. Further transactions are batched into the next entry. An entry costs
/// as much CPU time as several transactions, and two are enough to overlap a sync with the next batch.
const IN_FLIGHT: usize = 2;
/// Maximum transactions per entry.
const BATCH_COUNT: usize = 512;
/// Total object size at which a batch is closed, in bytes.
const BATCH_BYTES: usize = 256 << 10;
/// Maximum number of queued proposals.
const QUEUE_COUNT: usize = 16_384;
/// Timeout of a proposal, after which its outcome is unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_millis(5_000);

struct Waiting {
    author: Author,
    transactions: Vec<Transaction>,
    response: oneshot::Sender<Result<Vec<Outcome>, StoreError>>,
}

/// The proposal queue. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Waiting>,
    disk: Arc<dyn Disk>,
    /// The origin of the next entry, without authors.
    origin: Arc<ArcSwap<Origin>>,
}

impl Proposer {
    /// Starts the batching task.
    pub(super) fn start(
        raft: Raft,
        notices: Notices,
        disk: Arc<dyn Disk>,
        keyring: Arc<Keyring>,
        clock: StoreClock,
    ) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_COUNT);
        let origin = Arc::<ArcSwap<Origin>>::default();
        super::spawn(run(raft, notices, waiting, keyring, origin.clone(), clock));
        Self { queue, disk, origin }
    }

    /// Sets the limits of history that later entries carry.
    pub fn retain(&self, retention: Retention) {
        self.origin.rcu(|origin| Origin { retention, ..Origin::clone(origin) });
    }

    /// Sets whether later entries keep history from starting.
    pub fn delay_history(&self, must_wait: bool) {
        self.origin.rcu(|origin| Origin { must_wait, ..Origin::clone(origin) });
    }

    /// Commits transactions; see [`crate::store::Consensus::propose`].
    pub async fn propose(&self, author: Author, transactions: Vec<Transaction>) -> Result<Vec<Outcome>, StoreError> {
        if let Some(reason) = self.disk.full() {
            return Err(StoreError::Full(reason));
        }
        let closed = || StoreError::Unavailable("this apiserver is shutting down".to_owned());
        let (response, receiver) = oneshot::channel();
        let propose = async {
            self.queue.send(Waiting { author, transactions, response }).await.map_err(|_| closed())?;
            receiver.await.map_err(|_| closed())?
        };
        tokio::time::timeout(PROPOSE_TIMEOUT, propose).await.unwrap_or(Err(StoreError::Timeout))
    }
}

fn bytes(transactions: &[Transaction]) -> usize {
    let draft = |action: &crate::state::Action| match action {
        crate::state::Action::Put(draft) => draft.bytes.len(),
        crate::state::Action::Delete | crate::state::Action::Check => 0,
    };
    transactions.iter().flat_map(|t| &t.ops).map(|op| draft(&op.action)).sum()
}

async fn run(
    raft: Raft,
    notices: Notices,
    mut queue: mpsc::Receiver<Waiting>,
    keyring: Arc<Keyring>,
    origin: Arc<ArcSwap<Origin>>,
    mut clock: StoreClock,
) {
    let permits = Arc::new(Semaphore::new(IN_FLIGHT));
    while let Some(first) = queue.recv().await {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let mut sum = bytes(&first.transactions);
        let mut transactions = first.transactions;
        let mut origin = Origin::clone(&origin.load());
        origin.push(transactions.len(), first.author);
        let mut responses = vec![(transactions.len(), first.response)];
        while transactions.len() < BATCH_COUNT
            && sum < BATCH_BYTES
            && let Ok(next) = queue.try_recv()
        {
            sum += bytes(&next.transactions);
            origin.push(next.transactions.len(), next.author);
            responses.push((next.transactions.len(), next.response));
            transactions.extend(next.transactions);
        }
        let (raft, notices, keyring) = (raft.clone(), notices.clone(), keyring.clone());
        let command = clock.command(transactions);
        tokio::spawn(async move {
            let mut outcomes = commit(&raft, &notices, &command, &origin, &keyring).await.map(Vec::into_iter);
            for (count, response) in responses {
                let part = match &mut outcomes {
                    Ok(outcomes) => Ok(outcomes.by_ref().take(count).collect()),
                    Err(error) => Err(error.clone()),
                };
                // The caller may have timed out. Its retry is deduplicated by request id.
                _ = response.send(part);
            }
            drop(permit);
        });
    }
}

async fn commit(
    raft: &Raft,
    notices: &Notices,
    command: &Command,
    origin: &Origin,
    keyring: &Keyring,
) -> Result<Vec<Outcome>, StoreError> {
    let proposal = Proposal::with_origin(command, Some(origin), keyring)
        .map_err(|error| StoreError::Unavailable(error.to_string()))?;
    match raft.client_write(proposal).await {
        Ok(response) => {
            if notices::is_urgent(&command.transactions) {
                notices.release(response.log_id.index);
            }
            Ok(response.data)
        }
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            Err(StoreError::NotLeader { leader: forward.leader_id })
        }
        Err(error) => Err(StoreError::Unavailable(error.to_string())),
    }
}
