//! Changes of the group's voters: one comes or goes at a time, and the others go on meanwhile.
//! (Ongaro, Consensus: Bridging Theory and Practice, chapter 4.)

use super::types::{Raft, TypeConfig};
use crate::store::{MemberChange, StoreError};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, Membership};
use std::collections::BTreeSet;

/// Makes the change. Done before, it is committed once more, which changes nothing; but a group that was left between two
/// configurations, because its leader died there, goes on to the second one with whatever is asked of it.
pub(super) async fn change(raft: &Raft, change: MemberChange) -> Result<(), StoreError> {
    let members = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().clone()
    };
    if let MemberChange::Add(id) = change
        && !is_voter(&members, id)
    {
        tracing::info!(id, "a new apiserver gets the log");
        // It has no vote before it has the log, or the group could wait for it.
        raft.add_learner(id, EmptyNode::new(), true).await.map_err(refused)?;
    }
    raft.change_membership(step(&members, change)?, false).await.map_err(refused)?;
    tracing::info!(?change, "the group has changed");
    Ok(())
}

fn is_voter(members: &Membership<u64, EmptyNode>, id: u64) -> bool {
    members.voter_ids().any(|voter| voter == id)
}

/// What Raft is asked for.
fn step(
    members: &Membership<u64, EmptyNode>,
    change: MemberChange,
) -> Result<ChangeMembers<u64, EmptyNode>, StoreError> {
    // The last configuration is the one that the group goes to.
    let is_last = |id: u64| members.get_joint_config().last().is_some_and(|voters| voters.iter().eq([&id]));
    match change {
        MemberChange::Add(id) => Ok(ChangeMembers::AddVoterIds(BTreeSet::from([id]))),
        // One that died before it got a vote is still sent the log.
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
