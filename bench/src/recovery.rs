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
const POLL: Duration = Duration::from_millis(200);

/// Kills the leader of `cluster`, which has at least three members, and brings it back twice.
pub async fn measure(cluster: &Cluster, bus: &Bus) -> anyhow::Result<()> {
    let leader = cluster.leader(bus).await;
    let killed = Instant::now();
    cluster.signal(&format!("apiserver-{leader}"), Signal::SIGKILL);
    create_one(bus.clone(), "default", "after-failover".to_owned()).await?;
    print_value("Failover: from SIGKILL to the next write", format!("{:.1?}", killed.elapsed()));
    for (name, command) in [
        ("Restart of that member", "kubus up".to_owned()),
        ("Catch-up of that member from an empty store", format!("kubus member repair {leader}")),
    ] {
        let started = Instant::now();
        cluster.run(&command);
        wait_until_caught_up(bus, leader).await?;
        print_value(name, format!("{:.1?}", started.elapsed()));
    }
    Ok(())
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
