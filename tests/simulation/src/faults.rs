//! What goes wrong in a simulation, and mends after a while.

use super::disk::FrailDisk;
use super::group::Group;
use super::network::Weather;
use super::runtime::{self, random};
use crate::store::MemberChange;
use std::sync::Arc;
use std::time::Duration;

/// Most members at a time, the leaving ones included.
const MOST_MEMBERS: usize = 5;
/// Longest time until something mends, in milliseconds.
const LASTS_MS: u64 = 1_500;
/// How long a change of the group is asked for.
const CHANGE_PATIENCE: Duration = Duration::from_secs(5);
/// How far the wall clock jumps at most, in milliseconds.
const JUMP_MS: u64 = 3_600_000;

async fn a_while() {
    tokio::time::sleep(Duration::from_millis(random() % LASTS_MS)).await;
}

/// Lets one thing go wrong; returns when it has mended.
pub async fn strike(group: Arc<Group>) {
    let Some(victim) = group.any(|_| true).map(|member| member.id) else { return a_while().await };
    let hosts: Vec<u64> = group.members().iter().map(|member| member.id).collect();
    match random() % 12 {
        0 => restart(&group, &[victim], false).await,
        1 | 2 => restart(&group, &[victim], true).await,
        3 => restart(&group, &hosts, true).await,
        4 => {
            group.fail_in(victim, (random() % 12) as u32);
            a_while().await;
            restart(&group, &[victim], true).await;
        }
        5 | 6 => {
            let others = || hosts.iter().filter(|host| **host != victim);
            others().for_each(|other| cut_both(&group, victim, *other, true));
            a_while().await;
            others().for_each(|other| cut_both(&group, victim, *other, false));
        }
        7 | 8 => {
            let other = hosts[random() as usize % hosts.len()];
            group.network.set_cut(victim, other, true);
            a_while().await;
            group.network.set_cut(victim, other, false);
        }
        9 => {
            let share = || (random() % 40) as f64 / 100.0;
            group.network.set_weather(Weather { loss: share(), repeat: share(), late: share() });
            a_while().await;
            group.network.set_weather(Weather::CALM);
        }
        10 => runtime::set_clock((random() % JUMP_MS) as i64 - JUMP_MS as i64 / 2),
        _ => {
            if let Some(leader) = group.leader() {
                leader.power.run_until_cancelled(leader.replica.transfer()).await;
            }
        }
    }
}

/// Lets nothing pass between two hosts, or everything again.
pub fn cut_both(group: &Group, one: u64, other: u64, is_cut: bool) {
    group.network.set_cut(one, other, is_cut);
    group.network.set_cut(other, one, is_cut);
}

async fn restart(group: &Arc<Group>, hosts: &[u64], power_fails: bool) {
    let left: Vec<(u64, FrailDisk)> =
        hosts.iter().filter_map(|host| Some((*host, group.end(*host, power_fails)?))).collect();
    a_while().await;
    for (host, disk) in left {
        group.start(host, disk).await;
    }
}

/// Lets new members come and old ones go, one at a time, until `rounds` changes were tried.
pub async fn replace_members(group: Arc<Group>, first_new: u64, rounds: u64) {
    for id in first_new..first_new + rounds {
        a_while().await;
        let voters = group.voters();
        if voters.len() < MOST_MEMBERS {
            group.start(id, FrailDisk::default()).await;
            group.change(MemberChange::Add(id), CHANGE_PATIENCE).await;
        }
        if voters.len() > 2 && random().is_multiple_of(2) {
            let leaves = voters[random() as usize % voters.len()];
            if group.change(MemberChange::Remove(leaves), CHANGE_PATIENCE).await {
                group.end(leaves, true);
            }
        }
    }
}
