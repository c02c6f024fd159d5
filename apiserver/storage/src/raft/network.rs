//! The client side of Raft RPCs: requests on a direct connection, or on the NATS subject `kubus.raft.<id>.<rpc>`.

use super::bulk::{self, Transfers};
use super::campaign::disown_early_vote;
use super::config::HEARTBEAT_MS;
use super::hedge::Hedge;
use super::liveness::Liveness;
use super::messages::{self, AppendResponse};
use super::notices::Notices;
use super::router::Router;
use super::state_machine::SnapshotData;
use super::transport::Transport;
use super::types::{LogId, Raft, TypeConfig, Vote};
use super::wire::{self, rpc};
use super::{rollback, transfer};
use crate::encryption::Keyring;
use crate::store::disk::Disk;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream};
use openraft::OptionalSend;
use openraft::alias::SnapshotOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The interval is what a follower may take to sync a few entries. When a NATS server dies, requests in flight are lost
/// and writes stall until they are resent.
const APPEND: Hedge = Hedge { interval: Duration::from_millis(600), copies: 3 };
/// openraft sends no heartbeat while one is pending, so the copies keep up the rhythm. It dates the lease from before
/// the first copy, so the response to any of them is safe to use.
const HEARTBEAT: Hedge = Hedge { interval: Duration::from_millis(HEARTBEAT_MS), copies: 6 };
/// openraft counts a vote that comes after its own timeout, as those of starved hosts do, if the election still runs.
const VOTE_TIMEOUT: Duration = Duration::from_secs(3);

/// An RPC to a peer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer has no subscription.
    #[error("apiserver {0} is not connected to NATS")]
    Absent(u64),
    /// The peer did not respond in time.
    #[error("apiserver {0} did not respond in time")]
    Timeout(u64),
    /// The transport failed.
    #[error("cannot send a request to apiserver {0}: {1}")]
    Bus(u64, String),
    /// The peer responded with an error.
    #[error("apiserver {0} rejected the request: {1}")]
    Refused(u64, String),
}

/// Returns the last entry that a member has acknowledged to the leader with this vote.
type ReadAcknowledged = Box<dyn Fn(u64, Vote) -> Option<LogId> + Send + Sync>;
/// Returns the voters except this member.
type ReadVoters = Box<dyn Fn() -> Vec<u64> + Send + Sync>;

/// The RPC client for all members. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    pub(super) router: Arc<Router>,
    pub(super) transfers: Arc<Transfers>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) notices: Notices,
    pub(super) liveness: Arc<Liveness>,
    other_voters: Arc<OnceLock<ReadVoters>>,
    acknowledged: Arc<OnceLock<ReadAcknowledged>>,
}

impl Peers {
    /// Creates the client of member `id`. Snapshots include the history on `disk`, and are encrypted with `keyring`.
    pub fn new(id: u64, transport: Arc<dyn Transport>, disk: Arc<dyn Disk>, keyring: Arc<Keyring>) -> Self {
        let liveness = Arc::new(Liveness::new(id));
        Self {
            router: Router::new(transport, liveness.clone()),
            transfers: Arc::default(),
            disk,
            keyring,
            notices: Notices::default(),
            liveness,
            other_voters: Arc::default(),
            acknowledged: Arc::default(),
        }
    }

    /// Follows the voters of `raft`, and lets a leader notice a member that has lost entries which it acknowledged.
    pub(super) fn follow(&self, own: u64, raft: &Raft) {
        let servers = raft.server_metrics();
        _ = self.other_voters.set(Box::new(move || {
            servers.borrow_watched().membership_config.membership().voter_ids().filter(|id| *id != own).collect()
        }));
        let metrics = raft.metrics();
        _ = self.acknowledged.set(Box::new(move |id, vote| {
            let metrics = metrics.borrow_watched();
            if metrics.vote == vote { *metrics.replication.as_ref()?.get(&id)? } else { None }
        }));
    }

    /// All voters except this member.
    pub(super) fn other_voters(&self) -> Vec<u64> {
        self.other_voters.get().map(|read| read()).unwrap_or_default()
    }

    /// Sends a request to `target` and waits for the response. `timeout` leaves out the transfer of a large request.
    pub async fn call<Request: Serialize, Response: DeserializeOwned>(
        &self,
        target: u64,
        rpc: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        self.send(target, rpc, wire::frame(request), timeout).await
    }

    /// Sends a vote or pre-vote request.
    pub(super) async fn request_vote(
        &self,
        target: u64,
        rpc: &str,
        request: &VoteRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        self.send(target, rpc, messages::encode_vote_request(request), timeout).await
    }

    pub(super) async fn send<Response: DeserializeOwned>(
        &self,
        target: u64,
        rpc: &str,
        frame: Result<Bytes, wire::WireError>,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        self.send_hedged(target, rpc, frame, Hedge::once(timeout)).await
    }

    /// Sends an idempotent request.
    pub(super) async fn send_hedged<Response: DeserializeOwned>(
        &self,
        target: u64,
        rpc: &str,
        frame: Result<Bytes, wire::WireError>,
        hedge: Hedge,
    ) -> Result<Response, CallError> {
        let frame = frame.map_err(|error| CallError::Refused(target, error.to_string()))?;
        response_of(target, &bulk::send(self, target, rpc, frame, hedge).boxed().await?)
    }

    fn peer(&self, target: u64) -> Peer {
        Peer { target, peers: self.clone() }
    }
}

/// Decodes the response of `target`.
pub(super) fn response_of<Response: DeserializeOwned>(target: u64, encoded: &[u8]) -> Result<Response, CallError> {
    let response: Result<Response, String> = wire::decode(encoded).unwrap_or_else(|error| Err(error.to_string()));
    response.map_err(|error| CallError::Refused(target, error))
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &openraft::EmptyNode) -> Peer {
        self.peer(target)
    }
}

/// openraft's connection to one member.
pub struct Peer {
    target: u64,
    peers: Peers,
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

fn rpc_error(error: CallError) -> RPCError<TypeConfig> {
    match error {
        // openraft backs off before it retries an unreachable member.
        CallError::Absent(_) | CallError::Refused(..) => Unreachable::new(&error).into(),
        CallError::Timeout(_) | CallError::Bus(..) => NetworkError::new(&error).into(),
    }
}

impl Peer {
    async fn call<Request: Serialize, Response: DeserializeOwned>(
        &self,
        rpc: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, RPCError<TypeConfig>> {
        self.peers.call(self.target, rpc, request, timeout).await.map_err(rpc_error)
    }

    async fn request_vote(&self, rpc: &str, request: &VoteRequest<TypeConfig>) -> RpcResult<VoteResponse<TypeConfig>> {
        let mut response = self.peers.request_vote(self.target, rpc, request, VOTE_TIMEOUT).await.map_err(rpc_error)?;
        if !response.vote_granted {
            disown_early_vote(&mut response.vote, &request.vote);
        }
        Ok(response)
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        // A leader that can send but not receive must fall silent, or its heartbeats prevent the next election.
        if self.peers.liveness.table().is_silent(self.target) {
            return Err(Unreachable::new(&CallError::Timeout(self.target)).into());
        }
        let hedge = if request.entries.is_empty() { HEARTBEAT } else { APPEND };
        let frame = wire::frame(&request);
        // Read before the request is sent, so that a late conflict is not compared with a later acknowledgement.
        let acknowledged = self.peers.acknowledged.get().and_then(|read| read(self.target, request.vote));
        let response = self.peers.send_hedged(self.target, rpc::APPEND, frame, hedge).await;
        let mut response: AppendResponse = response.map_err(rpc_error)?;
        if let AppendResponse::HigherVote(vote) = &mut response {
            disown_early_vote(vote, &request.vote);
        }
        if response == AppendResponse::Conflict
            && let Some((acknowledged, previous)) = acknowledged.zip(request.prev_log_id)
            && previous.index <= acknowledged.index
        {
            // openraft must not see this conflict: it would keep the member's old progress, and never repair its log.
            tracing::error!(
                member = self.target,
                "a member lacks entries that it acknowledged; its disk was rolled back"
            );
            self.call::<_, ()>(rollback::ROLLED_BACK_RPC, &acknowledged, rollback::TIMEOUT).await?;
            return Err(rpc_error(CallError::Refused(self.target, "its disk was rolled back".to_owned())));
        }
        let invalid = || rpc_error(CallError::Refused(self.target, "a conflict before the first entry".to_owned()));
        response.into_result(request.prev_log_id, request.last_log_id()).ok_or_else(invalid)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let requests = self.peers.notices.coalesce(input);
        stream_append_sequential(self, requests, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc::VOTE, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc::PRE_VOTE, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let send = transfer::send(&self.peers, self.target, vote, snapshot.meta, snapshot.snapshot.state);
        let cancel = std::pin::pin!(cancel.fuse());
        let send = std::pin::pin!(send.fuse());
        match futures::future::select(cancel, send).await {
            futures::future::Either::Left((closed, _)) => Err(closed.into()),
            futures::future::Either::Right((response, _)) => {
                let mut response: SnapshotResponse<TypeConfig> = response.map_err(rpc_error)?;
                disown_early_vote(&mut response.vote, &vote);
                Ok(response)
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(rpc::TRANSFER, &request, option.hard_ttl()).await
    }
}
