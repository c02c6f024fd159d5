//! Lists and changes the members of the Raft cluster.

use crate::membership::hosts;
use crate::progress::{print_line, step};
use crate::{Home, connection};
use anyhow::Context;
use k8s_openapi::api::core::v1::Namespace;
use kubus_client::{Api, Bus, BusError};
use kubus_liveness::{LIVENESS_PATH, Table};
use kubus_proto::join::MEMBERS_PATH;
use kubus_proto::request::Method;
use kubus_proto::server_status::{Health, Member};
use kubus_proto::{ApiRequest, Reason, typed};
use std::time::Duration;

/// Timeout of a membership change, which includes a new member's catch-up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a quorum read, long enough for an election.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to a cluster that serves linearizable reads.
pub async fn connect_to_quorum(home: &Home) -> anyhow::Result<Bus> {
    let bus = connection::connect(home).await?;
    read_from_quorum(&bus).await.context("this host reaches no quorum")?;
    Ok(bus)
}

pub async fn read_from_quorum(bus: &Bus) -> Result<(), BusError> {
    Api::<Namespace>::all(&bus.with_deadline(QUORUM_TIMEOUT)).get(connection::SYSTEM_NAMESPACE).await.map(drop)
}

/// The members. An API server of format 1 cannot list them, and is asked for its status instead.
pub async fn list(bus: &Bus) -> anyhow::Result<Vec<Member>> {
    match bus.with_deadline(QUORUM_TIMEOUT).request_ok(ApiRequest::new(Method::Get, MEMBERS_PATH)).await {
        Err(BusError::Api(error)) if error.reason == Reason::BadRequest => {
            let status = crate::connection::status(bus).await?;
            let health = Health::Unknown;
            Ok(status
                .members
                .iter()
                .map(|&id| Member { id, is_voter: true, is_leader: status.leader == Some(id), health, lag: None })
                .collect())
        }
        response => Ok(typed::decode(&response?)?),
    }
}

/// The liveness table of some member. It is empty if that member is of release 0.5.0.
pub async fn liveness(bus: &Bus) -> anyhow::Result<Table> {
    match bus.request_ok(ApiRequest::new(Method::Get, LIVENESS_PATH)).await {
        Err(BusError::Api(error)) if matches!(error.reason, Reason::NotFound | Reason::Forbidden) => {
            Ok(Table::default())
        }
        response => Ok(typed::decode(&response?)?),
    }
}

/// Whether the member responds, but does not apply the log. [`Health`] has no variant for it, because the hosts that are
/// not upgraded yet could not decode one.
pub fn is_lagging(member: &Member) -> bool {
    member.health == Health::Unreachable && member.lag.is_some()
}

/// The column HEALTH.
pub fn health_text(member: &Member) -> String {
    let health = if is_lagging(member) { "Lagging".to_owned() } else { format!("{:?}", member.health) };
    if member.is_voter { health } else { format!("{health},Learner") }
}

/// Prints the table of members and returns them. It needs no quorum.
pub async fn print(bus: &Bus) -> anyhow::Result<Vec<Member>> {
    let members = list(bus).await?;
    let listed = hosts::last_known(bus).await?;
    print_line!("{:<6} {:<40} {:<8} {:<12} LAG", "ID", "ADDRESS", "LEADER", "HEALTH");
    for member @ Member { id, is_leader, lag, .. } in &members {
        let host = listed.iter().find(|host| host.id == *id);
        let address = host.map_or_else(|| "127.0.0.1".to_owned(), |host| host.address.to_string());
        let health = health_text(member);
        print_line!(
            "{id:<6} {address:<40} {is_leader:<8} {health:<12} {}",
            lag.map_or("-".to_owned(), |lag| lag.to_string())
        );
    }
    Ok(members)
}

/// Has the leader bring a new API server up to date and make it a voter.
pub async fn add(home: &Home, id: u64) -> anyhow::Result<()> {
    let progress = step(format!("Waiting for apiserver-{id} to catch up"));
    change(home, Method::Put, id).await?;
    progress.done(format!("apiserver-{id} is now a voting member"));
    Ok(())
}

/// Sends a membership change. Removing a member that is gone succeeds, since the request may be a retry.
pub async fn change(home: &Home, method: Method, id: u64) -> anyhow::Result<()> {
    let bus = connection::connect_within(home, CHANGE_TIMEOUT).await?.with_deadline(CHANGE_TIMEOUT);
    match bus.request_ok(ApiRequest::new(method, format!("{MEMBERS_PATH}/{id}"))).await {
        Err(BusError::Api(error)) if error.reason == Reason::NotFound => Ok(()),
        changed => Ok(changed.map(drop)?),
    }
}
