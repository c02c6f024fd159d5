//! Membership changes: one voter joins or leaves at a time while the cluster keeps serving. (Ongaro, Consensus:
//! Bridging Theory and Practice, chapter 4.)

use super::types::{Raft, TypeConfig};
use crate::store::{MemberChange, StoreError};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, Membership};
use std::collections::BTreeSet;

/// Commits a membership change. Repeating a change is harmless. If a leader died during joint consensus, any change
/// completes the transition to the new configuration.
pub(super) async fn change(raft: &Raft, change: MemberChange) -> Result<(), StoreError> {
    let members = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().clone()
    };
    if let MemberChange::Add(id) = change
        && !is_voter(&members, id)
    {
        tracing::info!(id, "adding an API server as a Raft learner");
        // It joins as a learner and catches up first, so that commits never wait for it.
        raft.add_learner(id, EmptyNode::new(), true).await.map_err(refused)?;
    }
    raft.change_membership(step(&members, change)?, false).await.map_err(refused)?;
    tracing::info!(?change, "Raft membership changed");
    Ok(())
}

fn is_voter(members: &Membership<u64, EmptyNode>, id: u64) -> bool {
    members.voter_ids().any(|voter| voter == id)
}

/// Translates a change into openraft's request.
fn step(
    members: &Membership<u64, EmptyNode>,
    change: MemberChange,
) -> Result<ChangeMembers<u64, EmptyNode>, StoreError> {
    // In joint consensus the last configuration is the target.
    let is_last = |id: u64| members.get_joint_config().last().is_some_and(|voters| voters.iter().eq([&id]));
    match change {
        MemberChange::Add(id) => Ok(ChangeMembers::AddVoterIds(BTreeSet::from([id]))),
        // A learner that died before its promotion must be removed too, or the leader keeps replicating to it.
        MemberChange::Remove(id) if !is_voter(members, id) => Ok(ChangeMembers::RemoveNodes(BTreeSet::from([id]))),
        MemberChange::Remove(id) if is_last(id) => {
            Err(StoreError::Unavailable("the last apiserver cannot be removed".to_owned()))
        }
        MemberChange::Remove(id) => Ok(ChangeMembers::RemoveVoters(BTreeSet::from([id]))),
    }
}

fn refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> StoreError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            StoreError::NotLeader { leader: forward.leader_id }
        }
        error => StoreError::Unavailable(error.to_string()),
    }
}
