//! Sends a snapshot in steps. The leader encodes a piece only after the follower has stored the one before, so at most
//! one is in memory. A step that times out is repeated, not the transfer.

mod receiver;
#[cfg(test)]
mod tests;

pub(super) use receiver::Receiver;

use super::blocking::block_in_place;
use super::network::{CallError, Peers};
use super::types::{SnapshotMeta, TypeConfig, Vote};
use crate::state::State;
use crate::store::records;
use bytes::Bytes;
use kubus_proto::rng;
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The name of the RPC for one step of a snapshot.
pub const SNAPSHOT_STEP: &str = "snapshot-step";
/// Timeout of one attempt at a step. No entries are sent to the follower meanwhile.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a step is repeated. The last one includes a sync, and the removal of the follower's old state.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Serialize, Deserialize)]
struct Request {
    /// A random id.
    transfer: u64,
    /// Counts the steps of a transfer, from 0.
    index: u64,
    step: Step,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Begin,
    Piece(Bytes),
    Install(Vote, Box<SnapshotMeta>),
}

#[derive(Clone, Serialize, Deserialize)]
enum Response {
    /// The step is done.
    Next,
    /// A step is still running, perhaps an earlier attempt at this one.
    Busy,
    /// The last step is done, and this is the follower's vote.
    Installed(Vote),
}

/// Sends `state` to the member `target`.
pub(super) async fn send(
    peers: &Peers,
    target: u64,
    vote: Vote,
    meta: SnapshotMeta,
    state: Arc<State>,
) -> Result<SnapshotResponse<TypeConfig>, CallError> {
    let transfer = rng::random();
    let step = |index, step| call(peers, target, Request { transfer, index, step });
    step(0, Step::Begin).await?;
    tracing::info!(target, objects = state.len(), "sending a snapshot");
    let (mut pieces, mut index) = (records::pieces(state, peers.disk.clone(), peers.keyring.clone()), 1);
    while let Some(piece) = block_in_place(|| pieces.next()) {
        step(index, Step::Piece(piece)).await?;
        index += 1;
    }
    match step(index, Step::Install(vote, Box::new(meta))).await? {
        Response::Installed(vote) => Ok(SnapshotResponse::new(vote)),
        Response::Next | Response::Busy => Err(CallError::Refused(target, "it installed no snapshot".to_owned())),
    }
}

/// Repeats a step until it is done or refused.
async fn call(peers: &Peers, target: u64, request: Request) -> Result<Response, CallError> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    while Instant::now() < deadline {
        match peers.call(target, SNAPSHOT_STEP, &request, ATTEMPT_TIMEOUT).await {
            Ok(Response::Busy) | Err(CallError::Timeout(_) | CallError::Bus(..)) => {}
            response => return response,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(CallError::Timeout(target))
}
