//! Asks for votes as soon as the lease of a silent leader is over, and leaves those time to win whose disks are slow. openraft's own
//! timer is off: it waits another full timeout after the lease, and begins the next term while votes of the last one are still
//! being written. With disks that take 0.4 s for that nobody was elected for most of a minute.

use super::config::LEASE_MS;
use super::handover;
use super::log::{Ballot, Log};
use super::network::Peers;
use super::types::{Raft, TypeConfig, Vote};
use super::wire::rpc;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{RaftMetrics, ServerState};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// Most that one member waits longer than another, so that they seldom ask at once; in milliseconds.
const JITTER_MS: u64 = 120;
/// How soon it asks again, in milliseconds; each time that was in vain doubles it. Without a majority no term begins.
const AGAIN_MS: u64 = 200;
/// How often it is doubled at most: whoever comes back may be able to vote only for this member.
const DOUBLINGS: u32 = 2;
/// How long an election is left alone in which this member has voted.
const ELECTION: Duration = Duration::from_millis(250);
/// So many times as long as it took to write that vote it is left alone beside: the others write theirs, and whoever wins writes
/// that down and its first entry.
const WRITES: u32 = 4;
/// The slowest commit that elections allow for.
const SLOWEST_COMMIT: Duration = Duration::from_secs(4);

/// Watches how long the leader was silent, until the replica ends. `heard` is when it last spoke.
pub async fn run(raft: Raft, mut heard: watch::Receiver<Instant>, log: Log, peers: Peers, random: fn() -> u64) {
    let mut ballot = log.ballot();
    let lease = Duration::from_millis(LEASE_MS);
    let is_alone = raft.wait(Some(lease)).metrics(is_alone, "the only member").await.is_ok();
    if is_alone && raft.trigger().elect(true).await.is_err() {
        return;
    }
    let metrics = raft.metrics();
    let mut refusals = 0;
    loop {
        let jitter = Duration::from_millis(random() % JITTER_MS);
        let due = *heard.borrow_and_update() + lease + jitter;
        tokio::time::sleep_until(due).await;
        tokio::select! {
            biased;
            changed = heard.changed() => if changed.is_ok() { continue } else { return },
            () = no_election(&mut ballot, random) => {}
        }
        // A leader does not hear itself.
        let asks = may_lead(&metrics.borrow_watched());
        if asks {
            tracing::info!(refusals, "the leader is silent, asking for votes");
            // The last term ended without a leader, perhaps because its votes came too late.
            let has_failed = !metrics.borrow_watched().vote.committed;
            let has_votes = has_failed && collect_votes(&raft, &log, &peers).await;
            if has_failed && (ballot.has_changed().unwrap_or(true) || heard.has_changed().unwrap_or(true)) {
                continue;
            }
            if raft.trigger().elect(!has_votes).await.is_err() {
                return;
            }
        }
        // Whoever leads next says so. Who refused may agree soon: one that has just started must wait before it votes.
        let again = Duration::from_millis((AGAIN_MS << refusals) + random() % JITTER_MS);
        refusals = match timeout(again, heard.changed()).await {
            Ok(Ok(())) => 0,
            Ok(Err(_)) => return,
            Err(_) if asks => DOUBLINGS.min(refusals + 1),
            Err(_) => 0,
        };
    }
}

/// Has a majority write their votes for the next term before it starts. openraft waits less than a lease for a vote, which a
/// slow disk cannot meet, but a repeated request needs no write. Only the responses to openraft's own requests count.
async fn collect_votes(raft: &Raft, log: &Log, peers: &Peers) -> bool {
    let (id, term) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.id, metrics.current_term)
    };
    let (others, request) =
        (handover::others(raft, id), VoteRequest::<TypeConfig>::new(Vote::new(term + 1, id), log.last()));
    let needed = others.len().div_ceil(2);
    for (rpc, limit) in [(rpc::PRE_VOTE, ELECTION), (rpc::VOTE, SLOWEST_COMMIT)] {
        let mut calls = FuturesUnordered::new();
        for other in &others {
            calls.push(peers.call::<_, VoteResponse<TypeConfig>>(*other, rpc, &request, limit));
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

/// Returns once whoever got this member's last vote has had the time to win with it: another call would take the votes away.
async fn no_election(ballot: &mut watch::Receiver<Ballot>, random: fn() -> u64) {
    loop {
        let now = *ballot.borrow_and_update();
        let is_over = match now {
            Ballot::Open => ballot.changed().await.is_err(),
            Ballot::Cast { at, took } => {
                // Nobody wins with votes that take longer, and the next ones may not.
                let writes = took.min(SLOWEST_COMMIT) * WRITES;
                // Two that ask at once hear of each other only when their own votes are written.
                let jitter = writes.mul_f64((random() % 1_000) as f64 / 1_000.0);
                !matches!(timeout_at(at + ELECTION + writes + jitter, ballot.changed()).await, Ok(Ok(())))
            }
        };
        if is_over {
            return;
        }
    }
}

/// Whether this member could win. One whose removal is not yet certain must: perhaps only it has the log's end.
fn may_lead(metrics: &RaftMetrics<TypeConfig>) -> bool {
    is_voter(metrics) && metrics.state != ServerState::Leader
}

pub(super) fn is_voter(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
    memberships.iter().any(|one| one.membership().voter_ids().any(|id| id == metrics.id))
}

/// Whether nobody else has a vote: then there is nobody to wait for.
fn is_alone(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.membership_config.membership().voter_ids().eq([metrics.id])
}
