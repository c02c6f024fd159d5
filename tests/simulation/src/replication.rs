//! Scenarios for the replicated store: Raft, its log and state machine, the writer, proposals, reads, events and watches,
//! while disks lose power, messages are lost and members join and leave.

use crate::cluster::{Cluster, INITIAL_MEMBERS};
use crate::disk::FaultyDisk;
use crate::history::History;
use crate::network::{self, Network};
use crate::{RECOVERY_TIMEOUT, Report, bootstrapped, clients, explore, faults, log, number, runtime, simulate};
use kubus_proto::kinds::config_map;
use kubus_proto::server_status::Health;
use kubus_storage::SNAPSHOT_STEP;
use kubus_storage::history::{Filter, is_recorded};
use kubus_storage::state::{Action, Draft, Key, Op, RequestId, Require, Transaction};
use kubus_storage::store::{Consensus, MemberChange};
use openraft::Membership;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Default number of seeds.
const SEEDS: u64 = 40;
/// How long faults are injected, in virtual time.
const FAULT_PERIOD: Duration = Duration::from_millis(2_500);
/// The first host number for clients.
const CLIENTS: u64 = 100;
/// Maximum number of simultaneous faults.
const CONCURRENT_FAULTS: usize = 2;
/// How far a date may be from the leader's clock, in milliseconds.
const DATE_TOLERANCE_MS: i64 = 2_000;

fn run(seed: u64) -> Report {
    simulate(seed, async {
        let network = Network::new(seed);
        let history = Arc::new(History::default());
        let cluster = Cluster::new(network.clone(), history.clone());
        if let Err(violation) = scenario(&cluster, seed).await {
            history.violation(violation);
        }
        Report { violations: history.violations(), writes: history.writes(), trace: network.trace() }
    })
}

async fn scenario(cluster: &Arc<Cluster>, seed: u64) -> Result<(), String> {
    for id in INITIAL_MEMBERS {
        cluster.start(id, FaultyDisk::default()).await;
    }
    let stop = CancellationToken::new();
    let (until, known) = tokio::sync::watch::channel(u64::MAX);
    let watchers: Vec<_> =
        (0..2).map(|i| tokio::spawn(clients::watch(cluster.clone(), CLIENTS + i, known.clone()))).collect();
    let mut work = tokio::task::JoinSet::new();
    for i in 2..5 {
        work.spawn(clients::write(cluster.clone(), CLIENTS + i, stop.clone()));
        work.spawn(clients::read(cluster.clone(), stop.clone()));
    }

    let mut injectors = tokio::task::JoinSet::new();
    if seed.is_multiple_of(2) {
        injectors.spawn(faults::replace_members(cluster.clone(), 4, 3));
    }
    for _ in 0..CONCURRENT_FAULTS {
        let cluster = cluster.clone();
        injectors.spawn(async move {
            while runtime::elapsed() < FAULT_PERIOD {
                faults::inject_fault(cluster.clone()).await;
            }
        });
    }
    injectors.spawn(faults::jump_far(FAULT_PERIOD));
    while let Some(ended) = injectors.join_next().await {
        ended.map_err(|error| error.to_string())?;
    }

    cluster.network.heal();
    cluster.network.set_fault_rates(network::FaultRates::NONE);
    stop.cancel();
    let ended = async { while work.join_next().await.is_some() {} };
    tokio::time::timeout(RECOVERY_TIMEOUT, ended)
        .await
        .map_err(|_| "writes did not complete after the faults were healed".to_owned())?;
    let state = cluster.settle(RECOVERY_TIMEOUT).await?;
    until.send_replace(state.revision());
    for (watcher, watching) in watchers.into_iter().enumerate() {
        let received =
            tokio::time::timeout(RECOVERY_TIMEOUT, watching).await.map_err(|_| "a watcher is behind".to_owned())?;
        let received = received.map_err(|error| error.to_string())?;
        cluster.history.watched(watcher as u64, &clients::WATCHED.resource_key(), &received);
    }
    check_dates(cluster).await
}

/// Once the clock is right, a change gets the right date, and history still has every earlier change in order.
async fn check_dates(cluster: &Cluster) -> Result<(), String> {
    runtime::set_clock(0);
    let (began, began_ms) = (runtime::elapsed(), runtime::clock());
    let write = async || cluster.leader()?.replica.propose(vec![create_config_map("last")]).await.ok();
    while write().await.is_none() {
        if runtime::elapsed() > began + RECOVERY_TIMEOUT {
            return Err("the last write did not complete".to_owned());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.settle(RECOVERY_TIMEOUT).await?;
    let (reader, everything) = (cluster.leader().ok_or("no leader")?.replica.history(), Filter::default());
    let records = reader.scan(&everything, u64::MAX, i64::MIN).map(|found| found.map(|(_, record)| record.at_ms));
    let dates: Vec<i64> = records.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    let made = cluster.history.changes().iter().filter(|entry| is_recorded(&entry.resource)).count();
    let right = began_ms - DATE_TOLERANCE_MS..=runtime::clock() + DATE_TOLERANCE_MS;
    if dates.len() != made || !dates.iter().rev().is_sorted() || !dates.first().is_some_and(|last| right.contains(last))
    {
        return Err(format!(
            "history has {} of {made} changes, and at {began_ms} their dates are {dates:?}",
            dates.len()
        ));
    }
    Ok(())
}

#[test]
fn no_seed_breaks_a_promise() {
    explore(SEEDS, "no_seed_breaks", run);
}

#[cfg(tokio_unstable)]
#[test]
fn a_seed_does_the_same_each_time() {
    for seed in 0..3 {
        let (first, second) = (run(seed), run(seed));
        assert_eq!((first.writes, first.trace), (second.writes, second.trace), "seed {seed}");
    }
}

/// Nothing else is sent to a member while a snapshot is in flight, so a lost snapshot must time out quickly.
#[test]
fn a_snapshot_that_is_lost_is_sent_again_soon() {
    simulate(0, async {
        let cluster = bootstrapped(0).await;
        let behind = cluster.any(|member| !member.replica.is_leader()).expect("a follower").id;
        let disk = cluster.end(behind, false).expect("it ran");
        let (stop, writer) = (CancellationToken::new(), CLIENTS);
        let writing = tokio::spawn(clients::write(cluster.clone(), writer, stop.clone()));
        while cluster.history.writes() < 100 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        stop.cancel();
        writing.await.expect("writes");
        cluster.network.lose(SNAPSHOT_STEP);
        cluster.start(behind, disk).await;
        cluster.settle(Duration::from_secs(5)).await.expect("it has the rest");
        assert!(cluster.network.has_lost());
    });
}

/// Only the leader accepts writes, so a leader with a full disk would block them for the whole cluster.
#[test]
fn a_leader_without_space_hands_over_where_most_have_some() {
    simulate(0, async {
        let cluster = bootstrapped(0).await;
        let full = cluster.leader().expect("a leader").id;
        cluster.fill(full, true);
        let stop = CancellationToken::new();
        let writing = tokio::spawn(clients::write(cluster.clone(), CLIENTS, stop.clone()));
        let written = async {
            while cluster.history.writes() < 20 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(RECOVERY_TIMEOUT, written).await.expect("another takes writes");
        stop.cancel();
        writing.await.expect("writes");
        // If every disk is full the leader stays: a new one could not commit its first entry, and reads would fail.
        let leader = cluster.leader().expect("another leader").id;
        assert_ne!(leader, full);
        INITIAL_MEMBERS.iter().for_each(|id| cluster.fill(*id, true));
        tokio::time::sleep(RECOVERY_TIMEOUT).await;
        let still = cluster.leader().expect("the same leader");
        assert_eq!(still.id, leader);
        still.replica.barrier().await.expect("reads go on");
    });
}

/// The running members that report themselves as ready after `seconds`.
async fn ready_after(cluster: &Cluster, seconds: f32) -> BTreeSet<u64> {
    tokio::time::sleep(Duration::from_secs_f32(seconds)).await;
    cluster.members().iter().filter(|member| member.replica.status().leader.is_some()).map(|member| member.id).collect()
}

#[test]
fn a_leader_whose_disk_hangs_transfers_leadership_and_is_unhealthy() {
    log();
    simulate(0, async {
        let cluster = bootstrapped(0).await;
        let hung = cluster.leader().expect("a leader");
        cluster.hang(hung.id, Duration::from_secs(20));
        // Its followers may commit this without it.
        _ = tokio::time::timeout(Duration::from_secs(1), hung.replica.propose(vec![create_config_map("a")])).await;
        let ready = ready_after(&cluster, 8.0).await;
        assert!(ready.len() == 2 && !ready.contains(&hung.id), "{ready:?}");
        let leader = cluster.leader().expect("another leader");
        assert_ne!(leader.id, hung.id);
        for member in leader.replica.members().await {
            assert_eq!(member.health == Health::Healthy, member.id != hung.id, "{member:?}");
        }
        assert_eq!(ready_after(&cluster, 15.0).await.len(), 3);
    });
}

#[test]
fn readiness_outlasts_an_election_but_not_a_partition_or_a_lost_quorum() {
    for seed in 0..3 {
        simulate(seed, async {
            let (cluster, all) = (bootstrapped(seed).await, BTreeSet::from(INITIAL_MEMBERS));
            let cut = cluster.leader().expect("a leader").id;
            let others = &all - &BTreeSet::from([cut]);
            // Both ways, then each way alone.
            for (is_mute, is_deaf) in [(true, true), (true, false), (false, true)] {
                assert_eq!(ready_after(&cluster, 5.0).await, all);
                for other in &others {
                    cluster.network.set_partitioned(cut, *other, is_mute);
                    cluster.network.set_partitioned(*other, cut, is_deaf);
                }
                for _ in 0..70 {
                    assert!(ready_after(&cluster, 0.1).await.is_superset(&others), "seed {seed}");
                }
                assert_eq!(ready_after(&cluster, 0.0).await, others, "seed {seed}");
                cluster.network.heal();
            }
            others.iter().for_each(|id| drop(cluster.end(*id, false)));
            assert_eq!(ready_after(&cluster, 7.0).await, BTreeSet::new());
        });
    }
}

/// A leader that dies during a membership change leaves the cluster in joint consensus. A host that dies before its
/// promotion leaves a learner that is replicated to forever.
#[test]
fn a_change_that_was_left_half_made_is_completed() {
    let all = || BTreeSet::from(INITIAL_MEMBERS);
    let without_3 = || BTreeSet::from([1, 2]);
    for (left, learners, change, expected) in [
        (vec![all(), without_3()], vec![], MemberChange::Add(3), all()),
        (vec![all(), without_3()], vec![], MemberChange::Remove(3), without_3()),
        (vec![all()], vec![4], MemberChange::Remove(4), all()),
        (vec![all()], vec![], MemberChange::Remove(4), all()),
    ] {
        simulate(0, async {
            let cluster = bootstrapped(0).await;
            let left = Membership::new_with_defaults(left, learners);
            let leader = cluster.leader().expect("a leader").simulated;
            leader.force_membership(left).await.expect("it is left so");
            assert!(cluster.change(change, RECOVERY_TIMEOUT).await, "{change:?}");
            let members = cluster.leader().expect("a leader").simulated.membership();
            assert_eq!(members, Membership::new_with_defaults(vec![expected], []), "{change:?}");
        });
    }
}

/// On a busy disk each commit may take most of the leader lease. Votes are commits too, so a naive election timer can
/// leave the cluster without a leader for over a minute after a power failure.
#[test]
fn slow_disks_elect_a_leader() {
    log();
    for (commit_ms, timeout_s) in [(100, 2), (200, 4), (400, 8)] {
        for seed in 0..5 {
            simulate(seed, async {
                let cluster = bootstrapped(seed).await;
                let disks: Vec<_> =
                    INITIAL_MEMBERS.iter().filter_map(|id| Some((*id, cluster.end(*id, true)?))).collect();
                cluster.slow_disks(Duration::from_millis(commit_ms));
                for (id, disk) in disks {
                    tokio::time::sleep(Duration::from_millis(runtime::random() % 1_000)).await;
                    cluster.start(id, disk).await;
                }
                let stop = CancellationToken::new();
                let writing = tokio::spawn(clients::write(cluster.clone(), CLIENTS, stop.clone()));
                let written = async {
                    while cluster.history.writes() == 0 {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                };
                let written = tokio::time::timeout(Duration::from_secs(timeout_s), written).await;
                assert!(written.is_ok(), "no write with disks that take {commit_ms} ms, seed {seed}");
                stop.cancel();
                writing.await.expect("writes");
            });
        }
    }
}

/// Here a commit outlasts the lease, and also the attempts of the simulated clients, so the write goes straight to the leader.
#[test]
fn disks_that_take_seconds_elect_a_leader() {
    log();
    for seed in 0..number("KUBUS_SEEDS").unwrap_or(6) {
        simulate(seed, async {
            let cluster = bootstrapped(seed).await;
            let commit = Duration::from_millis(if seed % 3 == 0 { 800 } else { 2_000 });
            cluster.slow_disks(commit);
            let leader = cluster.leader().expect("a leader").id;
            let disk = cluster.end(leader, true).expect("it ran");
            if seed % 2 == 0 {
                cluster.start(leader, disk).await;
            }
            let write = async || cluster.leader()?.replica.propose(vec![create_config_map("a")]).await.ok();
            while write().await.is_none() {
                assert!(runtime::elapsed() < Duration::from_secs(90), "no write, seed {seed}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            println!("commits of {commit:?}: a write after {:?}", runtime::elapsed());
        });
    }
}

/// Creates one ConfigMap, always with the same request id.
fn create_config_map(name: &str) -> Transaction {
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": "0"}, "data": {"i": "0", "v": "x"}});
    let key = Key::new(config_map::ROW.resource_key(), "d", name);
    let action = Action::Put(Draft::encode(&config_map::ROW, &object).expect("encodes"));
    let id = RequestId { request: Uuid::from_u128(0), part: 0 };
    Transaction { id, ops: vec![Op { key, require: Require::absent(), action }] }
}
