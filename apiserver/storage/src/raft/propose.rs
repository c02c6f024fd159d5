//! Batches concurrent transactions into few log entries. A lone transaction is proposed without delay.

use super::bulk::Transfers;
use super::clock::StoreClock;
use super::config::LEASE_MS;
use super::leadership::quorum_age;
use super::network::Peers;
use super::notices::{self, Notices};
use super::state_machine::SharedState;
use super::types::{Proposal, Raft, TypeConfig};
use crate::encryption::Keyring;
use crate::history::{Author, Origin, Retention};
use crate::quota::{Budget, Reservation};
use crate::state::{Command, Outcome, Transaction};
use crate::store::StoreError;
use arc_swap::ArcSwap;
use kubus_os::starvation::stretch;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

/// Maximum number of log entries in flight. Further transactions are batched into the next entry. An entry costs
/// as much CPU time as several transactions, and two are enough to overlap a sync with the next batch.
const IN_FLIGHT: usize = 2;
/// Maximum transactions per entry.
const BATCH_COUNT: usize = 512;
/// Total object size at which a batch is closed, in bytes.
const BATCH_BYTES: u64 = 256 << 10;
/// A larger proposal is committed in parts, in bytes. The writer stores an entry's changes at once, and a full disk has
/// room for only a few of this size.
const PART_BYTES: u64 = 1 << 20;
/// Maximum size of an entry, in bytes. A transaction is never split, and the ResourceQuotas that it charges have no limit in
/// number. A member of release 0.5.0 refuses a message of over 32 MiB in pieces, and would never receive a later entry.
pub(super) const ENTRY_LIMIT_BYTES: usize = 31 << 20;
/// Maximum number of queued proposals.
const QUEUE_COUNT: usize = 16_384;
/// Maximum size of the objects that are queued or in flight, in bytes.
const QUEUE_BYTES: u64 = 32 << 20;
/// Timeout of a proposal, after which its outcome is unknown. It does not run while entries are in transfer, since the
/// retry would send them again.
const PROPOSE_TIMEOUT: Duration = Duration::from_millis(5_000);
/// How long an entry waits while the leader's lease has lapsed. The next heartbeat usually renews it, and waiting for that
/// costs less than the retries of all clients.
const LAPSE_TIMEOUT: Duration = Duration::from_millis(LEASE_MS);

struct Waiting {
    author: Author,
    transactions: Vec<Transaction>,
    bytes: u64,
    response: Response,
}

/// Where a proposal's outcomes go, and what it holds until then.
struct Response {
    sender: oneshot::Sender<Result<Vec<Outcome>, StoreError>>,
    reservation: Arc<Reservation>,
    _queued: OwnedSemaphorePermit,
}

/// The proposal queue. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Waiting>,
    queue_bytes: Arc<Semaphore>,
    shared: Arc<SharedState>,
    transfers: Arc<Transfers>,
    pub(super) budget: Arc<Budget>,
    /// The origin of the next entry, without authors.
    origin: Arc<ArcSwap<Origin>>,
}

impl Proposer {
    /// Starts the batching task.
    pub(super) fn start(
        raft: Raft,
        peers: &Peers,
        shared: Arc<SharedState>,
        budget: Arc<Budget>,
        keyring: Arc<Keyring>,
        clock: StoreClock,
    ) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_COUNT);
        let origin = Arc::<ArcSwap<Origin>>::default();
        let next_origin = {
            let (origin, shared, budget) = (origin.clone(), shared.clone(), budget.clone());
            move || budget.limit(Origin::clone(&origin.load()), &shared.state.load())
        };
        super::spawn(run(raft, peers.notices.clone(), waiting, keyring, next_origin, clock));
        Self {
            queue,
            queue_bytes: Arc::new(Semaphore::new(QUEUE_BYTES as usize)),
            shared,
            transfers: peers.transfers.clone(),
            budget,
            origin,
        }
    }

    /// Sets the limits of history that later entries carry.
    pub fn retain(&self, retention: Retention) {
        self.origin.rcu(|origin| Origin { retention, ..Origin::clone(origin) });
    }

    /// Commits transactions; see [`crate::store::Consensus::propose`].
    pub async fn propose(&self, author: Author, transactions: Vec<Transaction>) -> Result<Vec<Outcome>, StoreError> {
        let reservation = Arc::new(self.budget.admit(&author, &transactions, &self.shared.state.load())?);
        let propose = async {
            let (mut transactions, mut outcomes) = (transactions.into_iter(), Vec::new());
            for (count, bytes) in parts(&reservation.written_bytes) {
                let part = transactions.by_ref().take(count).collect();
                outcomes.extend(self.propose_part(author.clone(), part, bytes, reservation.clone()).await?);
            }
            Ok(outcomes)
        };
        tokio::select! {
            biased;
            result = propose => result,
            () = self.transfers.stalled(stretch(PROPOSE_TIMEOUT)) => Err(StoreError::Timeout),
        }
    }

    async fn propose_part(
        &self,
        author: Author,
        transactions: Vec<Transaction>,
        bytes: u64,
        reservation: Arc<Reservation>,
    ) -> Result<Vec<Outcome>, StoreError> {
        let closed = || StoreError::Unavailable("this apiserver is shutting down".to_owned());
        reservation.pace(bytes).await;
        let queued = self.queue_bytes.clone().acquire_many_owned(bytes.min(QUEUE_BYTES) as u32);
        let (sender, receiver) = oneshot::channel();
        let response = Response { sender, reservation, _queued: queued.await.map_err(|_| closed())? };
        self.queue.send(Waiting { author, transactions, bytes, response }).await.map_err(|_| closed())?;
        receiver.await.map_err(|_| closed())?
    }
}

/// Splits transactions of these sizes into parts, and returns the count and the size of each. There is at least one.
fn parts(sizes: &[u64]) -> Vec<(usize, u64)> {
    let mut parts = vec![(0, 0)];
    for size in sizes {
        match parts.last_mut() {
            Some((count, bytes)) if *count == 0 || *bytes + size <= PART_BYTES => {
                (*count, *bytes) = (*count + 1, *bytes + size);
            }
            _ => parts.push((1, *size)),
        }
    }
    parts
}

async fn run(
    raft: Raft,
    notices: Notices,
    mut queue: mpsc::Receiver<Waiting>,
    keyring: Arc<Keyring>,
    next_origin: impl Fn() -> Origin,
    mut clock: StoreClock,
) {
    let permits = Arc::new(Semaphore::new(IN_FLIGHT));
    while let Some(first) = queue.recv().await {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let mut sum = first.bytes;
        let mut transactions = first.transactions;
        let mut origin = next_origin();
        origin.push(transactions.len(), first.author);
        let mut responses = vec![(transactions.len(), first.response)];
        while transactions.len() < BATCH_COUNT
            && sum < BATCH_BYTES
            && let Ok(next) = queue.try_recv()
        {
            sum += next.bytes;
            origin.push(next.transactions.len(), next.author);
            responses.push((next.transactions.len(), next.response));
            transactions.extend(next.transactions);
        }
        let (raft, notices, keyring) = (raft.clone(), notices.clone(), keyring.clone());
        let command = clock.command(transactions);
        tokio::spawn(async move {
            let mut outcomes = commit(&raft, &notices, &command, &origin, &keyring).await.map(Vec::into_iter);
            let last = responses.len() - 1;
            for (position, (count, response)) in responses.into_iter().enumerate() {
                let part = match &mut outcomes {
                    Ok(outcomes) => Ok(outcomes.by_ref().take(count).collect()),
                    // A large proposal closes its batch, so those before it can be retried.
                    Err(StoreError::TooLarge) if position < last => {
                        Err(StoreError::Unavailable("the write was batched with one that is too large".to_owned()))
                    }
                    Err(error) => Err(error.clone()),
                };
                drop(response.reservation);
                // The caller may have timed out. Its retry is deduplicated by request id.
                _ = response.sender.send(part);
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
    if proposal.0.len() > ENTRY_LIMIT_BYTES {
        return Err(StoreError::TooLarge);
    }
    let deadline = Instant::now() + stretch(LAPSE_TIMEOUT);
    loop {
        match raft.client_write(proposal.clone()).await {
            Ok(response) => {
                if notices::is_urgent(&command.transactions) {
                    notices.release(response.log_id.index);
                }
                return Ok(response.data);
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                // openraft gives this reason only before it appends, so the entry cannot be applied twice.
                if forward.reason != ForwardReason::LeaseExpired || !regains_lease(raft, deadline).await {
                    return Err(StoreError::NotLeader { leader: forward.leader_id });
                }
            }
            Err(error) => return Err(StoreError::Unavailable(error.to_string())),
        }
    }
}

/// Waits until a quorum has renewed this leader's lapsed lease. Returns `false` if it no longer leads, or at `deadline`.
async fn regains_lease(raft: &Raft, deadline: Instant) -> bool {
    let has_lease = |metrics: &RaftMetrics<TypeConfig>| quorum_age(metrics) < Duration::from_millis(LEASE_MS);
    let mut metrics = raft.metrics();
    let decided = metrics.wait_until(|metrics| has_lease(metrics) || !metrics.state.is_leader());
    let result = tokio::time::timeout_at(deadline, decided).await;
    Instant::now() < deadline && matches!(result, Ok(Ok(metrics)) if metrics.state.is_leader())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_proposal_is_split_between_its_transactions() {
        let half = PART_BYTES / 2;
        assert_eq!(parts(&[5 * half, half, half, 1]), [(1, 5 * half), (2, 2 * half), (1, 1)]);
        assert_eq!(parts(&[]), [(0, 0)]);
    }
}
