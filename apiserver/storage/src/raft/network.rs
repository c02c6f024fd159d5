//! Raft's way to its peers: requests over the bus on `kubus.raft.<id>.<rpc>`.

use super::carrier::Carrier;
use super::in_place::in_place;
use super::types::{SnapshotMeta, TypeConfig, Vote};
use super::wire::{self, rpc};
use crate::encryption::{Keyring, UnsealError};
use crate::state::{Image, State};
use bytes::Bytes;
use futures::FutureExt;
use kubus_proto::chance;
use openraft::OptionalSend;
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How long a follower may take to sync a few entries. When a bus server dies, what was on its way is lost, and writes
/// stand still until it is sent again; sent twice, it does no harm. Heartbeats have their own, shorter time.
const APPEND_TIMEOUT: Duration = Duration::from_millis(600);
/// How long a follower may take to install a small snapshot. Nothing else is sent to it meanwhile.
const INSTALL_TIMEOUT: Duration = Duration::from_millis(2_000);
/// Whoever gets a large message may take a millisecond more for so many bytes.
const BYTES_PER_MS: usize = 1_000;

/// A peer did not answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Nobody listens there.
    #[error("apiserver {0} is not on the bus")]
    Absent(u64),
    /// No answer in time.
    #[error("apiserver {0} did not answer in time")]
    Timeout(u64),
    /// The bus failed.
    #[error("cannot ask apiserver {0}: {1}")]
    Bus(u64, String),
    /// It answered that it cannot.
    #[error("apiserver {0} refused: {1}")]
    Refused(u64, String),
}

/// Calls the members of the group. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    carrier: Arc<dyn Carrier>,
    keyring: Arc<Keyring>,
}

impl Peers {
    /// Over this bus; snapshots are sealed with `keyring`.
    pub fn new(carrier: Arc<dyn Carrier>, keyring: Arc<Keyring>) -> Self {
        Self { carrier, keyring }
    }

    /// Asks `target` and waits for its answer, at most `timeout` for each frame, and longer for the answer to a large
    /// message.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: u64,
        rpc: &str,
        question: &Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        self.send(target, rpc, wire::frames(chance::random(), question), timeout).await
    }

    async fn send<A: DeserializeOwned>(
        &self,
        target: u64,
        rpc: &str,
        frames: Result<Vec<Bytes>, wire::WireError>,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let refused = |error: wire::WireError| CallError::Refused(target, error.to_string());
        let (frames, mut answer) = (frames.map_err(refused)?, Bytes::new());
        let bytes: usize = frames.iter().map(Bytes::len).sum();
        let last = frames.len() - 1;
        for (position, frame) in frames.into_iter().enumerate() {
            let more_ms = if position == last { bytes / BYTES_PER_MS } else { 0 };
            let timeout = timeout + Duration::from_millis(more_ms as u64);
            answer = self.carrier.ask(target, rpc, frame, timeout).await?;
        }
        let answer: Result<A, String> = wire::decode(&answer).map_err(refused)?;
        answer.map_err(|error| CallError::Refused(target, error))
    }

    fn peer(&self, target: u64) -> Peer {
        Peer { target, peers: self.clone() }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &openraft::EmptyNode) -> Peer {
        self.peer(target)
    }
}

/// One member, as openraft calls it.
pub struct Peer {
    target: u64,
    peers: Peers,
}

fn rpc_error(error: CallError) -> RPCError<TypeConfig> {
    match error {
        // openraft waits a little before it tries again.
        CallError::Absent(_) | CallError::Refused(..) => Unreachable::new(&error).into(),
        CallError::Timeout(_) | CallError::Bus(..) => NetworkError::new(&error).into(),
    }
}

/// Where the sealed part of a snapshot belongs.
const PLACE: &[u8] = b"raft snapshot";

/// A snapshot on the wire.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotMessage {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    /// The state without what is sealed.
    image: Image,
    /// The rest of it.
    sealed: Bytes,
}

/// A snapshot is not what it should be.
#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotError {
    #[error(transparent)]
    Unseal(#[from] UnsealError),
    #[error("damaged snapshot: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
}

impl SnapshotMessage {
    pub(super) fn of(
        vote: Vote,
        meta: SnapshotMeta,
        mut image: Image,
        keyring: &Keyring,
    ) -> Result<Self, wire::WireError> {
        let taken = image.take(|resource| keyring.covers(resource));
        let sealed = keyring.seal_mixed(PLACE, rmp_serde::to_vec(&taken)?).into();
        Ok(Self { vote, meta, image, sealed })
    }

    /// The whole state.
    pub(super) fn open(self, keyring: &Keyring) -> Result<(Vote, SnapshotMeta, Image), SnapshotError> {
        let Self { vote, meta, mut image, sealed } = self;
        image.put_back(rmp_serde::from_slice(&keyring.open(PLACE, &sealed)?)?);
        Ok((vote, meta, image))
    }
}

impl Peer {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        rpc: &str,
        question: &Q,
        timeout: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        self.peers.call(self.target, rpc, question, timeout).await.map_err(rpc_error)
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Arc<State>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let timeout = if request.entries.is_empty() { option.hard_ttl() } else { APPEND_TIMEOUT };
        self.call(rpc::APPEND, &request, timeout).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(rpc::VOTE, &request, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(rpc::PRE_VOTE, &request, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, Arc<State>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tracing::info!(target = self.target, objects = snapshot.snapshot.len(), "sending a snapshot");
        let (peers, target) = (self.peers.clone(), self.target);
        let frames = in_place(|| {
            let message = SnapshotMessage::of(vote, snapshot.meta, snapshot.snapshot.image(), &peers.keyring)?;
            wire::frames(chance::random(), &message)
        });
        let send = async move { peers.send(target, rpc::SNAPSHOT, frames, INSTALL_TIMEOUT).await };
        let cancel = std::pin::pin!(cancel.fuse());
        let send = std::pin::pin!(send.fuse());
        match futures::future::select(cancel, send).await {
            futures::future::Either::Left((closed, _)) => Err(closed.into()),
            futures::future::Either::Right((answer, _)) => Ok(answer.map_err(rpc_error)?),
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
