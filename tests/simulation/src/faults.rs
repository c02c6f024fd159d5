//! Fault injection: crashes, power failures, partitions, lossy networks, clock jumps and membership changes.

use super::cluster::Cluster;
use super::disk::FaultyDisk;
use super::network::FaultRates;
use super::runtime::{self, random};
use kubus_storage::store::MemberChange;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of members, including those that are leaving.
const MAX_MEMBERS: usize = 5;
/// Maximum duration of a fault, in milliseconds.
const FAULT_MS: u64 = 1_500;
/// How long a membership change is retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Range of wall clock jumps, in milliseconds.
const JUMP_MS: u64 = 3_600_000;
/// The largest jump of [`jump_far`], in milliseconds: 20 years.
const FAR_JUMP_MS: u64 = 20 * 365 * 24 * 3_600_000;

async fn random_delay() {
    tokio::time::sleep(Duration::from_millis(random() % FAULT_MS)).await;
}

/// Injects one fault, and returns once it is healed.
pub async fn inject_fault(cluster: Arc<Cluster>) {
    let Some(victim) = cluster.any(|_| true).map(|member| member.id) else { return random_delay().await };
    let hosts: Vec<u64> = cluster.members().iter().map(|member| member.id).collect();
    match random() % 12 {
        0 => restart(&cluster, &[victim], false).await,
        1 | 2 => restart(&cluster, &[victim], true).await,
        3 => restart(&cluster, &hosts, true).await,
        4 => {
            cluster.fail_in(victim, (random() % 12) as u32);
            random_delay().await;
            restart(&cluster, &[victim], true).await;
        }
        5 | 6 => {
            let others = || hosts.iter().filter(|host| **host != victim);
            others().for_each(|other| partition(&cluster, victim, *other, true));
            random_delay().await;
            others().for_each(|other| partition(&cluster, victim, *other, false));
        }
        7 | 8 => {
            let other = hosts[random() as usize % hosts.len()];
            cluster.network.set_partitioned(victim, other, true);
            random_delay().await;
            cluster.network.set_partitioned(victim, other, false);
        }
        9 => {
            let share = || (random() % 40) as f64 / 100.0;
            cluster.network.set_fault_rates(FaultRates { loss: share(), repeat: share(), late: share() });
            random_delay().await;
            cluster.network.set_fault_rates(FaultRates::NONE);
        }
        10 => runtime::set_clock((random() % JUMP_MS) as i64 - JUMP_MS as i64 / 2),
        _ => {
            if let Some(leader) = cluster.leader() {
                leader.power.run_until_cancelled(leader.simulated.transfer_leadership()).await;
            }
        }
    }
}

/// Sets the clock wrong by seconds to years, either way, until `end`.
pub async fn jump_far(end: Duration) {
    while runtime::elapsed() < end {
        random_delay().await;
        let size = (random() % FAR_JUMP_MS) as i64 >> (random() % 28);
        runtime::set_clock(if random().is_multiple_of(2) { size } else { -size });
    }
}

/// Partitions two hosts in both directions, or heals the partition.
pub fn partition(cluster: &Cluster, one: u64, other: u64, is_partitioned: bool) {
    cluster.network.set_partitioned(one, other, is_partitioned);
    cluster.network.set_partitioned(other, one, is_partitioned);
}

async fn restart(cluster: &Arc<Cluster>, hosts: &[u64], power_fails: bool) {
    let left: Vec<(u64, FaultyDisk)> =
        hosts.iter().filter_map(|host| Some((*host, cluster.end(*host, power_fails)?))).collect();
    random_delay().await;
    for (host, disk) in left {
        cluster.start(host, disk).await;
    }
}

/// Adds and removes members one at a time, for `rounds` rounds.
pub async fn replace_members(cluster: Arc<Cluster>, first_new: u64, rounds: u64) {
    for id in first_new..first_new + rounds {
        random_delay().await;
        let voters = cluster.voters();
        if voters.len() < MAX_MEMBERS {
            cluster.start(id, FaultyDisk::default()).await;
            cluster.change(MemberChange::Add(id), CHANGE_TIMEOUT).await;
        }
        if voters.len() > 2 && random().is_multiple_of(2) {
            let leaves = voters[random() as usize % voters.len()];
            if cluster.change(MemberChange::Remove(leaves), CHANGE_TIMEOUT).await {
                cluster.end(leaves, true);
            }
        }
    }
}
