//! Answers what the other members ask of this one.

use super::barrier;
use super::health::Reporter;
use super::in_place::in_place;
use super::network::SnapshotMessage;
use super::types::Raft;
use super::wire::{Assembly, Message, rpc};
use crate::encryption::Keyring;
use crate::state::{Limits, State};
use crate::store::disk::Disk;
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::subject;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse};
use openraft::storage::Snapshot;
use serde::Serialize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// Most questions answered at once; more wait in the subscription.
const CONCURRENT: usize = 256;

/// Serves one member.
pub struct Server {
    raft: Raft,
    disk: Arc<dyn Disk>,
    keyring: Arc<Keyring>,
    /// Messages of several frames, of which some are here.
    assembly: Mutex<Assembly>,
    /// When a leader last spoke.
    heard: watch::Sender<Instant>,
    /// Until when no vote is given.
    silent_until: Instant,
    reporter: Reporter,
}

impl Server {
    /// A server for the member that `reporter` describes.
    ///
    /// `silence`: how long it gives no vote. A replica that was told a leader's word, died and came back does not know
    /// of that leader's lease, and a vote for another would let the old one answer reads that are no longer true.
    pub(super) fn new(
        reporter: Reporter,
        keyring: Arc<Keyring>,
        heard: watch::Sender<Instant>,
        silence: Duration,
    ) -> Self {
        let (raft, disk) = (reporter.raft.clone(), reporter.disk.clone());
        Self {
            raft,
            disk,
            reporter,
            keyring,
            assembly: Mutex::default(),
            heard,
            silent_until: Instant::now() + silence,
        }
    }

    /// Answers until the subscription ends, which it does when the connection is closed for good.
    pub async fn run(self: Arc<Self>, nats: async_nats::Client, mut questions: async_nats::Subscriber, epoch: u64) {
        let permits = Arc::new(Semaphore::new(CONCURRENT));
        while let Some(question) = questions.next().await {
            let Some(reply) = question.reply else { continue };
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            let (server, nats) = (self.clone(), nats.clone());
            tokio::spawn(async move {
                let answer = match super::epoch::split(question.subject.rsplit('.').next().unwrap_or_default()) {
                    (rpc, theirs) if theirs == epoch => server.answer(rpc, &question.payload).await,
                    (_, theirs) if theirs < epoch => encode::<()>(Err(format!(
                        "the cluster was restored (epoch {epoch}) without this member; run `kubus leave --force` and join again"
                    ))),
                    // The request is for a newer member that has this id.
                    _ => return,
                };
                if let Err(error) = nats.publish(reply, answer).await {
                    tracing::debug!(%error, "cannot answer a Raft message");
                }
                drop(permit);
            });
        }
    }

    /// The answer to one frame. Every frame but a message's last has an empty one: the sign its sender waits for before
    /// it sends the next.
    pub async fn answer(&self, rpc: &str, frame: &Bytes) -> Bytes {
        let pushed = self.assembly.lock().unwrap_or_else(PoisonError::into_inner).push(frame);
        match pushed {
            Ok(Some(message)) => self.handle(rpc, message).await,
            Ok(None) => Bytes::new(),
            Err(error) => encode::<()>(Err(error.to_string())),
        }
    }

    async fn handle(&self, rpc: &str, message: Message) -> Bytes {
        match rpc {
            rpc::VOTE | rpc::PRE_VOTE if Instant::now() < self.silent_until => {
                encode::<()>(Err("this replica came back a moment ago and gives no vote yet".to_owned()))
            }
            rpc::APPEND => encode(self.append(message).await),
            rpc::VOTE => match message.decode() {
                Ok(request) => encode(self.raft.vote(request).await.map_err(text)),
                Err(error) => encode::<()>(Err(text(error))),
            },
            rpc::PRE_VOTE => match message.decode() {
                Ok(request) => encode(self.raft.pre_vote(request).await.map_err(text)),
                Err(error) => encode::<()>(Err(text(error))),
            },
            rpc::TRANSFER => match message.decode() {
                Ok(request) => encode(self.raft.handle_transfer_leader(request).await.map_err(text)),
                Err(error) => encode::<()>(Err(text(error))),
            },
            rpc::SNAPSHOT => encode(self.install(message).await),
            rpc::READ => encode(barrier::read_index(&self.raft).await.map_err(text)),
            rpc::ROOM => encode(self.disk.full().map_or(Ok(()), Err)),
            rpc::HEALTH => match message.decode() {
                Ok(digest_at) => encode(Ok(self.reporter.report(digest_at).await)),
                Err(error) => encode::<()>(Err(text(error))),
            },
            other => encode::<()>(Err(format!("unknown request {other}"))),
        }
    }

    async fn append(&self, message: Message) -> Result<AppendEntriesResponse<super::TypeConfig>, String> {
        let request: AppendEntriesRequest<super::TypeConfig> = message.decode().map_err(text)?;
        // A write the system refuses would end this replica; refusing it here only makes it lag until there is space.
        if !request.entries.is_empty()
            && let Some(reason) = self.disk.full()
        {
            return Err(reason);
        }
        let answer = self.raft.append_entries(request).await.map_err(text)?;
        // One whose term is over does not count as a leader.
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.heard.send_replace(Instant::now());
        }
        Ok(answer)
    }

    async fn install(&self, message: Message) -> Result<SnapshotResponse<super::TypeConfig>, String> {
        if let Some(reason) = self.disk.full() {
            return Err(reason);
        }
        let (vote, meta, state) = in_place(|| {
            let message: SnapshotMessage = message.decode().map_err(text)?;
            let (vote, meta, image) = message.open(&self.keyring).map_err(text)?;
            Ok::<_, String>((vote, meta, State::restore(image, Limits::default()).map_err(text)?))
        })?;
        tracing::info!(objects = state.len(), revision = state.revision(), "installing a snapshot");
        self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: Arc::new(state) }).await.map_err(text)
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn encode<T: Serialize>(answer: Result<T, String>) -> Bytes {
    // Answers are small types of openraft's and ours; an empty answer is an error to the one who asked.
    rmp_serde::to_vec(&answer).unwrap_or_default().into()
}

/// Subscribes to everything that is asked of member `id`.
pub async fn subscribe(
    nats: &async_nats::Client,
    id: u64,
) -> Result<async_nats::Subscriber, async_nats::SubscribeError> {
    nats.subscribe(subject::raft(id, "*")).await
}
