//! The whole control plane in one process on a virtual clock: apiservers over their replicas, schedulers, controller managers
//! and node agents, each on a host of its own, talk over a bus that loses, repeats and delays, while any of them loses power,
//! freezes or is cut off and users change what runs. Nothing but containers, the bus and the disks is a stand-in.
//!
//! `KUBUS_SEEDS=200` tries more seeds, `KUBUS_SEED=17` repeats one, `KUBUS_LOG=info` shows what happened in it.

mod apiserver;
mod connection;
mod node;
mod process;
mod promises;
mod users;

pub use apiserver::open;

use super::disk::FrailDisk;
use super::group::{FOUNDERS, Group};
use super::ledger::Ledger;
use super::network::{Network, Weather};
use super::{Report, explore, faults, runtime, simulate};
use crate::store::Consensus;
use kubus_client::Bus;
use node::Machines;
use process::{Part, Process};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Seeds that every run of the tests tries.
const SEEDS: u64 = 6;
/// How long things go wrong, on the virtual clock.
const TROUBLE: Duration = Duration::from_secs(25);
/// How long a cluster may take to be as it should be afterwards: nodes come back, pods that waited are tried again.
const RECOVERY: Duration = Duration::from_secs(120);
/// How often replicas are asked what they have applied; they do not keep it for ever.
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// Nodes of the cluster.
const NODES: u64 = 4;
/// Host of the users.
const USERS: u64 = 200;

/// What runs beside the apiservers, by host.
fn processes() -> Vec<Process> {
    let hosts = |first: u64, count: u64, part| (first..first + count).map(move |host| Process::new(part, host));
    hosts(110, 2, Part::Scheduler)
        .chain(hosts(120, 2, Part::Controllers))
        .chain(hosts(130, NODES, Part::Node))
        .collect()
}

async fn live(group: &Arc<Group>) -> Result<(), String> {
    for id in FOUNDERS {
        group.start(id, FrailDisk::default()).await;
    }
    let machines = Arc::new(Machines::default());
    let processes: Arc<Vec<Process>> = Arc::new(processes());
    processes.iter().for_each(|process| process.start(group, &machines));
    let (quiet, stop) = (CancellationToken::new(), CancellationToken::new());
    tokio::spawn(stop.clone().run_until_cancelled_owned(note(group.clone())));
    let connection = connection::Connection::new(group.clone(), USERS, stop.clone());
    let bus = Bus::on(Arc::new(connection), "admin").await.map_err(|error| error.to_string())?;
    let began = tokio::time::timeout(RECOVERY, users::begin(&bus)).await;
    began.map_err(|_| "nothing can be made".to_owned())?;
    let changing = tokio::spawn(users::change(bus, quiet.clone()));

    let until = runtime::elapsed() + TROUBLE;
    let mut trouble = tokio::task::JoinSet::new();
    let striking = group.clone();
    trouble.spawn(async move {
        while runtime::elapsed() < until {
            faults::strike(striking.clone()).await;
        }
    });
    for are_nodes in [false, true] {
        let (striking, struck, on) = (group.clone(), processes.clone(), machines.clone());
        trouble.spawn(async move {
            let struck: Vec<&Process> = struck.iter().filter(|process| process.is_node() == are_nodes).collect();
            while runtime::elapsed() < until {
                struck[runtime::random() as usize % struck.len()].strike(&striking, &on).await;
            }
        });
    }
    while let Some(ended) = trouble.join_next().await {
        ended.map_err(|error| error.to_string())?;
    }

    group.network.mend();
    group.network.set_weather(Weather::CALM);
    quiet.cancel();
    changing.await.map_err(|error| error.to_string())?;
    let settled = settle(group).await;
    stop.cancel();
    processes.iter().for_each(|process| process.end(&machines));
    settled?;
    group.settle(RECOVERY).await?;
    promises::broken_on_the_way(&group.ledger.changes()).into_iter().for_each(|broken| group.ledger.broken(broken));
    Ok(())
}

/// Notes what replicas apply, before they forget it.
async fn note(group: Arc<Group>) {
    let mut after = 0;
    loop {
        tokio::time::sleep(LOOK_PAUSE).await;
        if let Some(member) = group.any(|_| true) {
            let state = member.replica.state();
            group.ledger.applied(member.id, &state, after);
            after = after.max(state.revision());
        }
    }
}

/// Waits until everything is as users want it.
async fn settle(group: &Arc<Group>) -> Result<(), String> {
    let deadline = runtime::elapsed() + RECOVERY;
    let mut left = vec!["nobody leads".to_owned()];
    while runtime::elapsed() < deadline {
        if let Some(leader) = group.leader()
            && leader.replica.barrier().await.is_ok()
        {
            left = promises::unfinished(&leader.replica.state(), NODES as i64);
            if left.is_empty() {
                return Ok(());
            }
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    Err(format!("this is not as it should be: {left:#?}"))
}

fn run(seed: u64) -> Report {
    simulate(seed, async {
        let network = Network::new(seed);
        let group = Group::with_apis(network.clone(), Arc::new(Ledger::default()));
        if let Err(broken) = live(&group).await {
            group.ledger.broken(broken);
        }
        Report { broken: group.ledger.verdict(), writes: group.ledger.changes().len(), trace: network.trace() }
    })
}

#[test]
fn a_cluster_comes_to_rest_after_any_trouble() {
    explore(SEEDS, "a_cluster_comes_to_rest", run);
}

#[cfg(tokio_unstable)]
#[test]
fn a_cluster_does_the_same_each_time() {
    let (first, second) = (run(0), run(0));
    assert_eq!((first.writes, first.trace), (second.writes, second.trace));
}
