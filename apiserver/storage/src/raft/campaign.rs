//! The election timer. It starts an election as soon as a silent leader's lease expires, and gives candidates with slow
//! disks time to win.
//!
//! openraft's own timer is disabled. It waits another full timeout after the lease, and starts the next term while
//! votes for the previous one are still being written. With disks that take 0.4 s per write, that leaves the cluster
//! without a leader for most of a minute.

use super::config::LEASE_MS;
use super::log::{Log, VoteWrite};
use super::network::Peers;
use super::rollback::RollbackGuard;
use super::types::{Raft, TypeConfig, Vote};
use super::wire::rpc;
use futures::stream::{FuturesUnordered, StreamExt};
use kubus_os::retry::Backoff;
use kubus_os::starvation::stretch;
use kubus_proto::rng::random;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::{RaftMetrics, ServerState};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum random delay before an election, in milliseconds. It makes split votes rare.
const JITTER_MS: u64 = 120;
/// With pre-vote, a retry without a majority starts no new term. A member that restarts may be able to vote only for this
/// one, so retries must stay frequent.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_millis(800));
/// How long this member waits for the result of an election in which it voted.
const ELECTION_GRACE: Duration = Duration::from_millis(250);
/// It also waits this multiple of the time its own vote took to write: the other members write their votes, and the
/// winner writes its committed vote and its first entry.
const ELECTION_WRITES: u32 = 4;
/// The slowest disk commit that elections tolerate.
pub(super) const SLOWEST_COMMIT: Duration = Duration::from_secs(4);
/// Members are numbered from 1.
const NO_MEMBER: u64 = 0;

/// Starts elections until the replica stops. `leader_contact` is the time of the last message from a leader.
pub async fn run(
    raft: Raft,
    mut leader_contact: watch::Receiver<Instant>,
    log: Log,
    peers: Peers,
    rollback: Arc<RollbackGuard>,
) {
    let mut vote_write = log.vote_write();
    let lease = Duration::from_millis(LEASE_MS);
    let is_alone = raft.wait(Some(lease)).metrics(is_alone, "the only member").await.is_ok();
    if is_alone && raft.trigger().elect(true).await.is_err() {
        return;
    }
    let metrics = raft.metrics();
    let id = metrics.borrow_watched().id;
    let mut servers = raft.server_metrics();
    let mut refusals: u32 = 0;
    loop {
        let jitter = Duration::from_millis(random() % JITTER_MS);
        let due = *leader_contact.borrow_and_update() + stretch(lease + jitter);
        tokio::time::sleep_until(due).await;
        tokio::select! {
            biased;
            changed = leader_contact.changed() => if changed.is_ok() { continue } else { return },
            () = wait_out_election(&mut vote_write) => {}
        }
        // The timer also expires on the leader, which receives no heartbeats.
        if servers.borrow_watched().state == ServerState::Leader {
            if servers.wait_until(|server| server.state != ServerState::Leader).await.is_err() {
                return;
            }
            continue;
        }
        let campaigns = may_lead(&metrics.borrow_watched());
        if campaigns && rollback.may_support(id, log.last(), &peers).await {
            // A leader or a candidate may have appeared while the other members were asked.
            if vote_write.has_changed().unwrap_or(false) || leader_contact.has_changed().unwrap_or(false) {
                continue;
            }
            tracing::info!(refusals, "no heartbeat from a leader; starting an election");
            // The last term ended without a leader, possibly because its votes were too slow.
            let has_failed = !metrics.borrow_watched().vote.committed;
            let has_votes = has_failed && collect_votes(&raft, &log, &peers).await;
            if has_failed && (vote_write.has_changed().unwrap_or(true) || leader_contact.has_changed().unwrap_or(true))
            {
                continue;
            }
            if raft.trigger().elect(!has_votes).await.is_err() {
                return;
            }
        }
        // The next leader's heartbeat ends the backoff. A member that refused may agree soon: after a restart it waits
        // before it votes.
        let retry = stretch(BACKOFF.delay(refusals) + Duration::from_millis(random() % JITTER_MS));
        refusals = match timeout(retry, leader_contact.changed()).await {
            Ok(Ok(())) => 0,
            Ok(Err(_)) => return,
            Err(_) if campaigns => refusals.saturating_add(1),
            Err(_) => 0,
        };
    }
}

/// Waits while this member leads a cluster of one.
pub(super) async fn wait_for_peers(raft: &Raft) {
    let mut servers = raft.server_metrics();
    // An error means that Raft has stopped.
    _ = servers
        .wait_until(|server| server.state != ServerState::Leader || server.membership_config.nodes().count() > 1)
        .await;
}

/// Makes a majority persist their votes for the next term before that term starts. A slow disk can outlast an
/// election, but a repeated request needs no write. Only the responses to
/// openraft's own requests decide the election.
async fn collect_votes(raft: &Raft, log: &Log, peers: &Peers) -> bool {
    let (id, term) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.id, metrics.current_term)
    };
    let others = peers.other_voters();
    let request = VoteRequest::<TypeConfig>::new(Vote::new(term + 1, id), log.last());
    let needed = others.len().div_ceil(2);
    for (rpc, limit) in [(rpc::PRE_VOTE, stretch(ELECTION_GRACE)), (rpc::VOTE, SLOWEST_COMMIT)] {
        let mut calls = FuturesUnordered::new();
        for other in &others {
            calls.push(peers.request_vote(*other, rpc, &request, limit));
        }
        let mut granted = 0;
        while granted < needed {
            match calls.next().await {
                Some(Ok(response)) if response.vote_granted => granted += 1,
                Some(Err(_)) => {}
                Some(Ok(_)) | None => return false,
            }
        }
    }
    true
}

/// Keeps only the term of a vote that [`collect_votes`] left on the member that now rejects `requested`.
///
/// openraft expects no vote for itself in a term that it has not started. It would adopt the vote, and still lead or
/// campaign in the older term. A vote for no member makes it a follower.
pub(super) fn disown_early_vote(received: &mut Vote, requested: &Vote) {
    if !received.committed && received.leader_id.node_id == requested.leader_id.node_id {
        *received = Vote::new(received.leader_id.term, NO_MEMBER);
    }
}

/// Whether the candidate that got this member's last vote may still win. A member that took no part, for example because it
/// has just started, must not get a pre-vote meanwhile: its election would depose the winner before that sends a heartbeat.
pub(super) fn is_election_running(vote_write: VoteWrite) -> bool {
    match vote_write {
        VoteWrite::InProgress => true,
        VoteWrite::Finished { at, took } => at.elapsed() < took.min(SLOWEST_COMMIT) * ELECTION_WRITES,
    }
}

/// Returns once the candidate that got this member's last vote has had time to win. A new election would take its votes
/// away.
async fn wait_out_election(vote_write: &mut watch::Receiver<VoteWrite>) {
    loop {
        let now = *vote_write.borrow_and_update();
        let is_over = match now {
            VoteWrite::InProgress => vote_write.changed().await.is_err(),
            VoteWrite::Finished { at, took } => {
                // No election succeeds with slower writes, and the next writes may be faster.
                let writes = took.min(SLOWEST_COMMIT) * ELECTION_WRITES;
                // Two simultaneous candidates learn of each other only after their own votes are written.
                let jitter = writes.mul_f64((random() % 1_000) as f64 / 1_000.0);
                !matches!(
                    timeout_at(at + stretch(ELECTION_GRACE) + writes + jitter, vote_write.changed()).await,
                    Ok(Ok(()))
                )
            }
        };
        if is_over {
            return;
        }
    }
}

/// Whether this member may campaign. A member whose removal is uncommitted must, because it may be the only one with
/// the newest entries.
fn may_lead(metrics: &RaftMetrics<TypeConfig>) -> bool {
    is_voter(metrics) && metrics.state != ServerState::Leader
}

pub(super) fn is_voter(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
    memberships.iter().any(|one| one.membership().voter_ids().any(|id| id == metrics.id))
}

/// Whether this member is the only voter and so need not wait for a lease to expire.
fn is_alone(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.membership_config.membership().voter_ids().eq([metrics.id])
}
