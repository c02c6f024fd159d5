//! The server side of Raft RPCs.

use super::bulk::Collector;
use super::health::Reporter;
use super::liveness::heartbeat::{self, Heartbeats};
use super::log::{Log, VoteWrite};
use super::messages::{self, AppendResponse};
use super::network::Peers;
use super::rollback::{self, RollbackGuard};
use super::transfer::{Receiver, SNAPSHOT_STEP};
use super::types::{Raft, Vote};
use super::wire::{Message, rpc};
use super::{barrier, campaign};
use crate::quota::Budget;
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::subject;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// Maximum number of requests handled concurrently. Others wait in the subscription.
const CONCURRENT: usize = 256;

/// Handles the RPCs of one member.
pub struct Server {
    raft: Raft,
    snapshots: Arc<Receiver>,
    /// Time of the last message from a leader.
    leader_contact: watch::Sender<Instant>,
    /// Vote requests are rejected until this time.
    no_votes_until: Instant,
    vote_write: watch::Receiver<VoteWrite>,
    heartbeats: Heartbeats,
    reporter: Reporter,
    peers: Peers,
    pieces: Collector,
    budget: Arc<Budget>,
}

impl Server {
    /// Creates a server for the member that `reporter` describes.
    ///
    /// It rejects vote requests for `vote_delay`. A restarted replica has forgotten the lease that it granted to the
    /// leader. If it voted for another candidate, the old leader could serve stale reads.
    pub(super) fn new(
        reporter: Reporter,
        peers: Peers,
        log: &Log,
        leader_contact: watch::Sender<Instant>,
        vote_delay: Duration,
        heartbeats: Heartbeats,
        budget: Arc<Budget>,
    ) -> Self {
        let (raft, disk) = (reporter.raft.clone(), reporter.disk.clone());
        Self {
            snapshots: Receiver::new(raft.clone(), reporter.shared.clone(), disk, peers.keyring.clone()),
            vote_write: log.vote_write(),
            raft,
            heartbeats,
            reporter,
            peers,
            pieces: Collector::new(),
            budget,
            leader_contact,
            no_votes_until: Instant::now() + vote_delay,
        }
    }

    pub(super) fn rollback(&self) -> &RollbackGuard {
        &self.reporter.rollback
    }

    /// Serves requests until the NATS connection is closed permanently.
    pub async fn run(self: Arc<Self>, nats: async_nats::Client, mut requests: async_nats::Subscriber, epoch: u64) {
        let permits = Arc::new(Semaphore::new(CONCURRENT));
        while let Some(request) = requests.next().await {
            let Some(reply) = request.reply else { continue };
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            let server = self.clone();
            let nats = nats.clone();
            tokio::spawn(async move {
                let (rpc, theirs) = super::epoch::split(request.subject.rsplit('.').next().unwrap_or_default());
                // These wait for others and have their own limits. They must not keep a heartbeat waiting.
                let permit = (![rpc::RELAY, rpc::FORWARD].contains(&rpc)).then_some(permit);
                let response = match (rpc, theirs) {
                    (rpc, theirs) if theirs == epoch => server.handle_from_nats(rpc, &request.payload).await,
                    (_, theirs) if theirs < epoch => encode::<()>(Err(format!(
                        "the cluster was restored (epoch {epoch}) without this member; run `kubus join` on its host with a new token"
                    ))),
                    // The request is for a newer member that has this id.
                    _ => return,
                };
                if let Err(error) = nats.publish(reply, response).await {
                    tracing::debug!(%error, "cannot send a Raft response");
                }
                drop(permit);
            });
        }
    }

    /// Handles a request that has come over NATS.
    pub async fn handle_from_nats(&self, rpc: &str, payload: &Bytes) -> Bytes {
        if rpc == heartbeat::RPC { self.heartbeats.respond(payload) } else { self.handle_frame(rpc, payload).await }
    }

    /// Handles one frame and returns the response. It is empty if more frames of the message follow.
    pub async fn handle_frame(&self, rpc: &str, frame: &Bytes) -> Bytes {
        match self.pieces.receive(frame.clone()) {
            Ok(Some(message)) if rpc == rpc::ASSEMBLED => match self.pieces.assembled(message) {
                Ok((rpc, message)) => self.handle(&rpc, message).await,
                Err(error) => encode::<()>(Err(error)),
            },
            Ok(Some(message)) => self.handle(rpc, message).await,
            Ok(None) => Bytes::new(),
            Err(error) => encode::<()>(Err(error)),
        }
    }

    async fn handle(&self, rpc: &str, message: Message) -> Bytes {
        match rpc {
            rpc::VOTE | rpc::PRE_VOTE if Instant::now() < self.no_votes_until => encode::<()>(Err(
                "this replica has just restarted and does not vote until the leader lease expires".to_owned(),
            )),
            rpc::APPEND => encode(self.append(message).await),
            rpc::VOTE => encode(self.vote(message).await),
            rpc::PRE_VOTE if campaign::is_election_running(*self.vote_write.borrow()) => {
                encode::<()>(Err("this replica has just voted in another election".to_owned()))
            }
            rpc::PRE_VOTE => match self.vote_request(message).await {
                Ok(request) => encode(self.raft.pre_vote(request).await.map_err(text)),
                Err(error) => encode::<()>(Err(error)),
            },
            rollback::APPLIED_RPC => encode(Ok(self.rollback().applied())),
            rollback::ROLLED_BACK_RPC => {
                encode(message.decode().map(|entry| self.rollback().check(entry)).map_err(text))
            }
            rpc::TRANSFER => match message.decode() {
                Ok(request) => encode(self.raft.handle_transfer_leader(request).await.map_err(text)),
                Err(error) => encode::<()>(Err(text(error))),
            },
            SNAPSHOT_STEP => encode(self.snapshots.step(message).await),
            rpc::READ => {
                let index = barrier::read_index(&self.raft).await;
                encode(index.inspect(|index| self.peers.notices.release(*index)).map_err(text))
            }
            rpc::PIECE => encode(self.pieces.put(message)),
            rpc::RELAY => match message.decode() {
                Ok(request) => encode(self.peers.router.relay(request).await),
                Err(error) => encode::<()>(Err(text(error))),
            },
            rpc::FORWARD => encode(self.forwarded(message).await),
            rpc::READY => encode(Ok(self.reporter.readiness.leader_if_ready().is_some())),
            rpc::CLOCK => encode(Ok(kubus_proto::clock::now().as_millisecond())),
            // Every release shows a member that refuses as unhealthy.
            rpc::HEALTH if self.reporter.readiness.is_hung() => encode::<()>(Err("its disk hangs".to_owned())),
            rpc::HEALTH => match message.decode() {
                Ok(digest_at) => encode(Ok(self.reporter.report(digest_at).await)),
                Err(error) => encode::<()>(Err(text(error))),
            },
            other => encode::<()>(Err(format!("unknown request {other}"))),
        }
    }

    async fn forwarded(&self, message: Message) -> Result<Bytes, String> {
        let (identity, request): (String, Bytes) = message.decode().map_err(text)?;
        let response = self.heartbeats.direct.as_ref().and_then(|direct| direct.forwarded.get()?(&identity, request));
        Ok(response.ok_or("it accepts no writes")?.await)
    }

    /// Decodes a vote or pre-vote request, unless this member must not take part in that election.
    async fn vote_request(&self, message: Message) -> Result<VoteRequest<super::TypeConfig>, String> {
        let request = messages::decode_vote_request(message, self.own_vote()).map_err(text)?;
        if !self.rollback().may_support(request.vote.leader_id.node_id, request.last_log_id, &self.peers).await {
            return Err("this replica cannot confirm that the candidate has all committed entries".to_owned());
        }
        Ok(request)
    }

    async fn vote(&self, message: Message) -> Result<VoteResponse<super::TypeConfig>, String> {
        let request = self.vote_request(message).await?;
        self.raft.vote(request).await.map_err(text)
    }

    fn own_vote(&self) -> Vote {
        self.raft.metrics().borrow_watched().vote
    }

    async fn append(&self, message: Message) -> Result<AppendResponse, String> {
        let request: AppendEntriesRequest<super::TypeConfig> = message.decode().map_err(text)?;
        self.rollback().record(request.leader_commit);
        // A failed write would stop this replica. Rejecting the entries only makes it lag until there is space.
        if !request.entries.is_empty()
            && let Some(reason) = self.budget.rejects_entries()
        {
            return Err(reason);
        }
        let response = AppendResponse::of(self.raft.append_entries(request).await.map_err(text)?);
        // A leader of an earlier term does not reset the election timer.
        if !matches!(response, AppendResponse::HigherVote(_)) {
            self.leader_contact.send_replace(Instant::now());
        }
        Ok(response)
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn encode<T: Serialize>(response: Result<T, String>) -> Bytes {
    // Encoding these small types cannot fail, and the caller would treat an empty response as an error.
    rmp_serde::to_vec(&response).unwrap_or_default().into()
}

/// Subscribes to all RPCs for member `id`.
pub async fn subscribe(
    nats: &async_nats::Client,
    id: u64,
) -> Result<async_nats::Subscriber, async_nats::SubscribeError> {
    nats.subscribe(subject::raft(id, "*")).await
}
