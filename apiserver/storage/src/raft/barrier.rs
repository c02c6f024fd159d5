//! Linearizable reads with ReadIndex: get the leader's read index, then wait until this replica has applied it.
//!
//! Readers that arrive while a request is in flight share the next request.

use super::network::{CallError, Peers};
use super::state_machine::Position;
use super::types::{Raft, TypeConfig};
use super::wire::rpc;
use crate::store::StoreError;
use kubus_os::starvation::stretch;
use openraft::LinearizerOption;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ForwardToLeader, LinearizableReadError, RaftError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// Maximum age of the last quorum acknowledgement for a lease read, which needs no heartbeat round. No member votes
/// for another leader that soon. Members of different releases rely on the same value.
const LEASE_AGE: Duration = Duration::from_millis(400);
/// How long a read may wait.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(1_200);
/// How long a request to the leader waits before it watches for an election. Most complete sooner.
const WATCH_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of readers waiting for the next request.
const QUEUE_COUNT: usize = 65_536;

/// Returns the log index that a read must wait for. Only the leader knows it.
pub(super) async fn read_index(raft: &Raft) -> Result<u64, RaftError<TypeConfig, LinearizableReadError<TypeConfig>>> {
    let option = LinearizerOption::new(Some(LEASE_AGE), true).with_wait_timeout(stretch(BARRIER_TIMEOUT));
    Ok(raft.get_read_linearizer(option).await?.read_log_id().index())
}

type Waiting = oneshot::Sender<Result<(), StoreError>>;

/// The read barrier. Cheap to clone.
#[derive(Clone)]
pub struct Barrier {
    queue: mpsc::Sender<Waiting>,
}

impl Barrier {
    /// Starts the task that sends ReadIndex requests.
    pub fn start(raft: Raft, peers: Peers, position: watch::Receiver<Position>) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_COUNT);
        super::spawn(ReadIndexTask { raft, peers, position }.run(waiting));
        Self { queue }
    }

    /// Returns once everything acknowledged before the call is applied here.
    pub async fn wait(&self) -> Result<(), StoreError> {
        let closed = || StoreError::Unavailable("this apiserver is shutting down".to_owned());
        let (sender, response) = oneshot::channel();
        self.queue.send(sender).await.map_err(|_| closed())?;
        response.await.map_err(|_| closed())?
    }
}

struct ReadIndexTask {
    raft: Raft,
    peers: Peers,
    position: watch::Receiver<Position>,
}

impl ReadIndexTask {
    async fn run(mut self, mut queue: mpsc::Receiver<Waiting>) {
        let mut waiting = Vec::new();
        while queue.recv_many(&mut waiting, QUEUE_COUNT).await > 0 {
            let response = match tokio::time::timeout(stretch(BARRIER_TIMEOUT), self.read_barrier()).await {
                Ok(response) => response,
                Err(_) => Err(StoreError::Timeout),
            };
            // The reader may have been cancelled.
            waiting.drain(..).for_each(|reader| _ = reader.send(response.clone()));
        }
    }

    async fn read_barrier(&mut self) -> Result<(), StoreError> {
        let index = self.leader_read_index().await?;
        let applied = self.position.wait_for(|position| position.index >= index).await;
        applied.map(|_| ()).map_err(|_| StoreError::Unavailable("this apiserver is shutting down".to_owned()))
    }

    /// Asks again after an election. All readers of this member would otherwise wait for the former leader's timeout.
    async fn leader_read_index(&self) -> Result<u64, StoreError> {
        loop {
            let leader = match read_index(&self.raft).await {
                Ok(index) => return Ok(index),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(ForwardToLeader {
                    leader_id: Some(leader),
                    ..
                }))) => leader,
                Err(RaftError::APIError(error)) => return Err(StoreError::Unavailable(error.to_string())),
                Err(RaftError::Fatal(error)) => return Err(StoreError::Unavailable(error.to_string())),
            };
            let response = tokio::select! {
                biased;
                response = self.peers.call(leader, rpc::READ, &(), stretch(BARRIER_TIMEOUT)) => response,
                () = self.replacement_of(leader) => continue,
            };
            return response.map_err(|error| match error {
                CallError::Timeout(_) => StoreError::Timeout,
                error => StoreError::Unavailable(error.to_string()),
            });
        }
    }

    /// Returns once another member leads, or Raft has stopped.
    async fn replacement_of(&self, leader: u64) {
        tokio::time::sleep(WATCH_DELAY).await;
        let mut servers = self.raft.server_metrics();
        _ = servers.wait_until(|server| server.current_leader.is_some_and(|current| current != leader)).await;
    }
}
