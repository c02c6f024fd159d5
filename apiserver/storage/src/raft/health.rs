//! Members report their progress and state digests to each other. This needs no quorum.

use super::network::{CallError, Peers};
use super::readiness::Readiness;
use super::rollback::RollbackGuard;
use super::state_machine::SharedState;
use super::types::{LogId, Raft};
use super::wire::rpc;
use crate::store::disk::Disk;
use futures::future::join_all;
use kubus_proto::server_status::{Health, Member};
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a member may take to report.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long a member waits to reach the revision whose digest is requested.
const CATCH_UP: Duration = Duration::from_millis(300);

/// A member's report about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    revision: u64,
    is_leader: bool,
    is_full: bool,
    digest: Option<u64>,
    /// From a leader: the last entry that each member acknowledged.
    acknowledged: BTreeMap<u64, Option<LogId>>,
}

/// The source of this member's reports.
#[derive(Clone)]
pub(super) struct Reporter {
    pub raft: Raft,
    pub shared: Arc<SharedState>,
    pub disk: Arc<dyn Disk>,
    pub leadership: watch::Receiver<bool>,
    pub readiness: Arc<Readiness>,
    pub rollback: Arc<RollbackGuard>,
}

impl Reporter {
    /// The report, with the digest at the revision `digest_at`.
    pub async fn report(&self, digest_at: Option<u64>) -> Report {
        let mut position = self.shared.position.subscribe();
        let caught_up = position.wait_for(|_| Some(self.shared.state.load().revision()) >= digest_at);
        _ = tokio::time::timeout(CATCH_UP, caught_up).await;
        let state = self.shared.state.load_full();
        let revision = state.revision();
        let digest = tokio::task::spawn_blocking(move || state.digest_at(digest_at?)).await.ok().flatten();
        let acknowledged = self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
        Report {
            revision,
            is_leader: *self.leadership.borrow(),
            is_full: self.disk.full().is_some(),
            digest,
            acknowledged,
        }
    }
}

/// Asks every member, this one too, for its report at `revision`.
pub(super) async fn members(raft: &Raft, peers: &Peers, revision: u64) -> Vec<Member> {
    let membership = raft.metrics().borrow_watched().membership_config.membership().clone();
    let ids: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
    let reports = fetch_reports(peers, &ids, Some(revision)).await;
    evaluate(&reports, &membership.voter_ids().collect::<Vec<_>>(), &peers.liveness.table().unready())
}

async fn fetch_reports(peers: &Peers, ids: &[u64], digest_at: Option<u64>) -> Vec<(u64, Result<Report, CallError>)> {
    join_all(ids.iter().map(|id| async move { (*id, peers.call(*id, rpc::HEALTH, &digest_at, TIMEOUT).await) })).await
}

/// The last entry that member `id` acknowledged, if one of `others` is the leader and knows.
pub(super) async fn acknowledged_by(id: u64, peers: &Peers, others: &[u64]) -> Option<LogId> {
    let reports = fetch_reports(peers, others, None).await.into_iter().filter_map(|(_, report)| report.ok());
    reports.filter(|report| report.is_leader).find_map(|report| *report.acknowledged.get(&id)?)
}

fn evaluate(reports: &[(u64, Result<Report, CallError>)], voters: &[u64], unready: &BTreeSet<u64>) -> Vec<Member> {
    let received = || reports.iter().filter_map(|(_, report)| report.as_ref().ok());
    let newest = received().map(|report| report.revision).max().unwrap_or(0);
    let digests: Vec<u64> = received().filter_map(|report| report.digest).collect();
    // In a tie either side may be wrong, so both are reported.
    let is_outvoted = |own: u64| digests.iter().filter(|digest| **digest == own).count() * 2 <= digests.len();
    let member = |(id, report): &(u64, Result<Report, CallError>)| Member {
        id: *id,
        is_voter: voters.contains(id),
        is_leader: report.as_ref().is_ok_and(|report| report.is_leader),
        lag: report.as_ref().ok().map(|report| newest - report.revision),
        health: match report {
            Ok(report) if report.digest.is_some_and(is_outvoted) => Health::Diverged,
            Ok(report) if report.is_full => Health::DiskFull,
            // It does not apply the log. Either sign alone is normal: lag under load, and failed reads without a quorum.
            Ok(report) if report.revision < newest && unready.contains(id) => Health::Unreachable,
            Ok(_) => Health::Healthy,
            Err(_) => Health::Unreachable,
        },
    };
    reports.iter().map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_that_responds_but_does_not_apply_the_log_is_not_healthy() {
        let reports =
            [(1, 9), (2, 9), (3, 5), (4, 5)].map(|(id, revision)| (id, Ok(Report { revision, ..Report::default() })));
        let members = evaluate(&reports, &[1, 2, 3, 4], &[2, 4].into());
        let health: Vec<Health> = members.iter().map(|member| member.health).collect();
        assert_eq!(health, [Health::Healthy, Health::Healthy, Health::Healthy, Health::Unreachable]);
        assert_eq!(members[3].lag, Some(4), "it tells this member from a silent one");
    }
}
