//! How long a loaded control plane takes to replace its leader, restart a member and add an empty one.

use crate::api::create_one;
use crate::measurement::print_value;
use anyhow::ensure;
use kubus_client::Bus;
use kubus_proto::join::MEMBERS_PATH;
use kubus_proto::request::Method;
use kubus_proto::server_status::{Health, Member};
use kubus_proto::{ApiRequest, codec};
use kubus_tests::Cluster;
use nix::sys::signal::Signal;
use std::time::{Duration, Instant};

/// A member counts as caught up within this many revisions of the most advanced one, since writes continue.
const LAG_LIMIT: u64 = 100;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);
const ROUNDS: usize = 7;
const PAUSE: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(200);

/// Kills the leader of `cluster`, which has at least three members, several times. Then it repairs a member.
pub async fn measure(cluster: &Cluster, bus: &Bus) -> anyhow::Result<()> {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        // A member that has just restarted does not vote.
        tokio::time::sleep(PAUSE).await;
        rounds.push(replace_leader(cluster, bus).await?);
    }
    for (position, name) in ["Failover: from SIGKILL to the next write", "Restart of that member"].iter().enumerate() {
        rounds.sort_by_key(|round| round[position]);
        let [least, median, most] = [0, ROUNDS / 2, ROUNDS - 1].map(|rank| rounds[rank][position]);
        print_value(name, format!("{median:.1?} ({least:.1?} to {most:.1?})"));
    }
    let follower = if cluster.leader(bus).await == 1 { 2 } else { 1 };
    let repair = recover(cluster, bus, &format!("kubus member repair {follower}"), follower).await?;
    print_value("Catch-up of a member from an empty store", format!("{repair:.1?}"));
    Ok(())
}

/// Kills the leader and restarts it. Returns the time to the next write, and the time of the restart.
pub async fn replace_leader(cluster: &Cluster, bus: &Bus) -> anyhow::Result<[Duration; 2]> {
    let write = || create_one(bus.clone(), "default", kubus_proto::rng::uuid().to_string());
    let leader = cluster.leader(bus).await;
    // The worst case: the followers have just received a message.
    write().await?;
    let killed = Instant::now();
    cluster.signal(&format!("apiserver-{leader}"), Signal::SIGKILL);
    write().await?;
    Ok([killed.elapsed(), recover(cluster, bus, "kubus up", leader).await?])
}

async fn recover(cluster: &Cluster, bus: &Bus, command: &str, id: u64) -> anyhow::Result<Duration> {
    let started = Instant::now();
    cluster.run(command);
    wait_until_caught_up(bus, id).await.map(|()| started.elapsed())
}

async fn wait_until_caught_up(bus: &Bus, id: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        let members: Vec<Member> = codec::decode(&bus.request_ok(ApiRequest::new(Method::Get, MEMBERS_PATH)).await?)?;
        let is_current = |member: &Member| member.is_voter && member.lag.is_some_and(|lag| lag <= LAG_LIMIT);
        if members.iter().any(|member| member.id == id && member.health == Health::Healthy && is_current(member)) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "member {id} did not catch up: {members:?}");
        tokio::time::sleep(POLL).await;
    }
}
