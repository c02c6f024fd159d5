//! The whole replication in one process on a virtual clock: Raft, its log and machine, the store's writer, proposals,
//! reads, events and watches, while disks lose power, messages get lost and members come and go. Everything follows from
//! a seed.
//!
//! `KUBUS_SEEDS=5000` tries more of them, `KUBUS_SEED=17` repeats one, `KUBUS_LOG=info` shows what happened in it.

mod clients;
mod control_plane;
mod disk;
mod faults;
mod fencing;
mod group;
mod ledger;
mod network;
mod runtime;

pub use runtime::Runtime;

use super::wire;
use crate::store::{Consensus, MemberChange};
use disk::FrailDisk;
use group::{FOUNDERS, Group};
use ledger::Ledger;
use network::Network;
use openraft::async_runtime::WatchReceiver;
use openraft::{EntryPayload, Membership};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Seeds that every run of the tests tries.
const SEEDS: u64 = 40;
/// How long things go wrong, on the virtual clock.
const TROUBLE: Duration = Duration::from_millis(2_500);
/// How long a group may take to be well again.
const RECOVERY: Duration = Duration::from_secs(20);
/// Hosts of clients have numbers from here on.
const CLIENTS: u64 = 100;
/// How many things can be wrong at once.
const STRIKES: usize = 2;

/// What became of a run.
struct Report {
    broken: Vec<String>,
    writes: usize,
    trace: u64,
}

/// Runs something on a virtual clock.
fn simulate<T>(seed: u64, work: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    #[cfg(tokio_unstable)]
    runtime.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(async {
        runtime::seed(seed);
        work.await
    })
}

/// A group whose founders all run and have the same.
async fn founded(seed: u64) -> Arc<Group> {
    let group = Group::new(Network::new(seed), Arc::new(Ledger::default()));
    for id in FOUNDERS {
        group.start(id, FrailDisk::default()).await;
    }
    group.settle(RECOVERY).await.expect("a group");
    group
}

fn run(seed: u64) -> Report {
    simulate(seed, async {
        let network = Network::new(seed);
        let ledger = Arc::new(Ledger::default());
        let group = Group::new(network.clone(), ledger.clone());
        if let Err(broken) = live(&group, seed).await {
            ledger.broken(broken);
        }
        Report { broken: ledger.verdict(), writes: ledger.writes(), trace: network.trace() }
    })
}

async fn live(group: &Arc<Group>, seed: u64) -> Result<(), String> {
    for id in FOUNDERS {
        group.start(id, FrailDisk::default()).await;
    }
    let stop = CancellationToken::new();
    let (until, known) = tokio::sync::watch::channel(u64::MAX);
    let watchers: Vec<_> =
        (0..2).map(|i| tokio::spawn(clients::watch(group.clone(), CLIENTS + i, known.clone()))).collect();
    let mut work = tokio::task::JoinSet::new();
    for i in 2..5 {
        work.spawn(clients::write(group.clone(), CLIENTS + i, stop.clone()));
        work.spawn(clients::read(group.clone(), stop.clone()));
    }

    let mut trouble = tokio::task::JoinSet::new();
    if seed.is_multiple_of(2) {
        trouble.spawn(faults::replace_members(group.clone(), 4, 3));
    }
    for _ in 0..STRIKES {
        let group = group.clone();
        trouble.spawn(async move {
            while runtime::elapsed() < TROUBLE {
                faults::strike(group.clone()).await;
            }
        });
    }
    while let Some(ended) = trouble.join_next().await {
        ended.map_err(|error| error.to_string())?;
    }

    group.network.mend();
    group.network.set_weather(network::Weather::CALM);
    stop.cancel();
    let ended = async { while work.join_next().await.is_some() {} };
    tokio::time::timeout(RECOVERY, ended).await.map_err(|_| "writes are not answered any more".to_owned())?;
    let state = group.settle(RECOVERY).await?;
    until.send_replace(state.revision());
    for (watcher, watching) in watchers.into_iter().enumerate() {
        let told = tokio::time::timeout(RECOVERY, watching).await.map_err(|_| "a watcher is behind".to_owned())?;
        let told = told.map_err(|error| error.to_string())?;
        group.ledger.watched(watcher as u64, &clients::WATCHED.resource_key(), &told);
    }
    Ok(())
}

/// Virtual time in front of what is logged.
struct Elapsed;

impl tracing_subscriber::fmt::time::FormatTime for Elapsed {
    fn format_time(&self, w: &mut tracing_subscriber::fmt::format::Writer<'_>) -> std::fmt::Result {
        write!(w, "{:9.3}", runtime::elapsed().as_secs_f64())
    }
}

fn log() {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_env("KUBUS_LOG") {
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_timer(Elapsed).with_writer(std::io::stderr);
        // Another test may have set it up.
        _ = log.with_ansi(false).try_init();
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// Tries seeds with `run`: so many as `usual` or `KUBUS_SEEDS` says, or the one of `KUBUS_SEED`. `test` is how the test that
/// asks for it is found again.
fn explore(usual: u64, test: &str, run: fn(u64) -> Report) {
    log();
    let only = number("KUBUS_SEED");
    let seeds = only.map_or(0..number("KUBUS_SEEDS").unwrap_or(usual), |seed| seed..seed + 1);
    let (next, writes, broken) = (AtomicU64::new(seeds.start), AtomicUsize::new(0), Mutex::new(Vec::new()));
    let began = std::time::Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let seed = next.fetch_add(1, Ordering::Relaxed)
                    && seeds.contains(&seed)
                {
                    let report = run(seed);
                    writes.fetch_add(report.writes, Ordering::Relaxed);
                    if !report.broken.is_empty() {
                        let again = format!("KUBUS_SEED={seed} cargo test --workspace --lib {test}");
                        eprintln!("seed {seed}: {:#?}\nagain: {again}", report.broken);
                        broken.lock().expect("no other thread panicked").push(seed);
                    }
                }
            });
        }
    });
    eprintln!("{} seeds, {} writes in {:?}", seeds.count(), writes.into_inner(), began.elapsed());
    let broken = broken.into_inner().expect("no thread panicked");
    assert!(broken.is_empty(), "promises were broken with the seeds {broken:?}, as said above");
}

#[test]
fn no_seed_breaks_a_promise() {
    explore(SEEDS, "no_seed_breaks", run);
}

#[test]
fn a_seed_does_the_same_each_time() {
    for seed in 0..3 {
        let (first, second) = (run(seed), run(seed));
        assert_eq!((first.writes, first.trace), (second.writes, second.trace), "seed {seed}");
    }
}

/// Found by seed 36: nothing else is sent to a member while a snapshot is on its way, and one that was lost counted as on
/// its way for a minute.
#[test]
fn a_snapshot_that_is_lost_is_sent_again_soon() {
    simulate(0, async {
        let group = founded(0).await;
        let behind = group.any(|member| !member.replica.is_leader()).expect("a follower").id;
        let disk = group.end(behind, false).expect("it ran");
        let (stop, writer) = (CancellationToken::new(), CLIENTS);
        let writing = tokio::spawn(clients::write(group.clone(), writer, stop.clone()));
        while group.ledger.writes() < 100 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        stop.cancel();
        writing.await.expect("writes");
        group.network.lose(wire::rpc::SNAPSHOT);
        group.start(behind, disk).await;
        group.settle(Duration::from_secs(5)).await.expect("it has the rest");
        assert!(group.network.has_lost());
    });
}

/// Only a leader takes writes: one without space would end them for everybody.
#[test]
fn a_leader_without_space_hands_over_where_most_have_some() {
    simulate(0, async {
        let group = founded(0).await;
        let full = group.leader().expect("a leader").id;
        group.fill(full, true);
        let stop = CancellationToken::new();
        let writing = tokio::spawn(clients::write(group.clone(), CLIENTS, stop.clone()));
        let written = async {
            while group.ledger.writes() < 20 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(RECOVERY, written).await.expect("another takes writes");
        stop.cancel();
        writing.await.expect("writes");
        // Where nobody has space, whoever leads goes on: the next one could not even begin, and reads would end.
        let leader = group.leader().expect("another leader").id;
        assert_ne!(leader, full);
        FOUNDERS.iter().for_each(|id| group.fill(*id, true));
        tokio::time::sleep(RECOVERY).await;
        let still = group.leader().expect("the same leader");
        assert_eq!(still.id, leader);
        still.replica.barrier().await.expect("reads go on");
    });
}

/// A leader that dies between the two steps of a change leaves a group that needs majorities of both configurations; a host
/// that dies before it has a vote leaves one to whom the log is sent for ever.
#[test]
fn a_change_that_was_left_half_made_is_completed() {
    let all = || BTreeSet::from(FOUNDERS);
    let without_3 = || BTreeSet::from([1, 2]);
    for (left, learners, change, expected) in [
        (vec![all(), without_3()], vec![], MemberChange::Add(3), all()),
        (vec![all(), without_3()], vec![], MemberChange::Remove(3), without_3()),
        (vec![all()], vec![4], MemberChange::Remove(4), all()),
        (vec![all()], vec![], MemberChange::Remove(4), all()),
    ] {
        simulate(0, async {
            let group = founded(0).await;
            let left = Membership::new_with_defaults(left, learners);
            let leader = group.leader().expect("a leader").replica;
            leader.raft.append_membership(left, EntryPayload::Blank, []).await.expect("it is left so");
            assert!(group.change(change, RECOVERY).await, "{change:?}");
            let metrics = group.leader().expect("a leader").replica.raft.metrics();
            let members = metrics.borrow_watched().membership_config.membership().clone();
            assert_eq!(members, Membership::new_with_defaults(vec![expected], []), "{change:?}");
        });
    }
}

/// Others may keep a disk so busy that each commit takes most of the time that a leader may be silent. Votes are commits too: a
/// real cluster whose power had failed was without a leader for more than a minute.
#[test]
fn slow_disks_elect_a_leader() {
    for (commit_ms, patience_s) in [(100, 2), (200, 4), (400, 8)] {
        for seed in 0..5 {
            simulate(seed, async {
                let group = founded(seed).await;
                let disks: Vec<_> = FOUNDERS.iter().filter_map(|id| Some((*id, group.end(*id, true)?))).collect();
                group.slow_disks(Duration::from_millis(commit_ms));
                for (id, disk) in disks {
                    tokio::time::sleep(Duration::from_millis(runtime::random() % 1_000)).await;
                    group.start(id, disk).await;
                }
                let stop = CancellationToken::new();
                let writing = tokio::spawn(clients::write(group.clone(), CLIENTS, stop.clone()));
                let written = async {
                    while group.ledger.writes() == 0 {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                };
                let written = tokio::time::timeout(Duration::from_secs(patience_s), written).await;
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
            let group = founded(seed).await;
            let commit = Duration::from_millis(if seed % 3 == 0 { 800 } else { 2_000 });
            group.slow_disks(commit);
            let leader = group.leader().expect("a leader").id;
            let disk = group.end(leader, true).expect("it ran");
            if seed % 2 == 0 {
                group.start(leader, disk).await;
            }
            let write = async || group.leader()?.replica.propose(vec![super::tests::put(0, "a")]).await.ok();
            while write().await.is_none() {
                assert!(runtime::elapsed() < Duration::from_secs(90), "no write, seed {seed}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            println!("commits of {commit:?}: a write after {:?}", runtime::elapsed());
        });
    }
}
