//! Runs the checks of `kubus status` in a control plane's `operations` process, and publishes the failed ones, which the
//! controller manager turns into problems. Each host checks itself, and that of the Raft leader also the cluster.

use super::findings::{Scope, Store};
use super::{acme, agreement, clocks, network, quota, stalls, status};
use crate::config::spec::ClusterSpec;
use crate::membership::{api_address, members};
use crate::processes::manifests;
use crate::progress::silently;
use crate::{Home, connection};
use kubus_api::host::FailedCheck;
use kubus_api::problems::checker::ROUNDS_SUBJECT;
use kubus_client::Bus;
use kubus_proto::server_status::{Health, Member};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(120);
/// Every so many rounds, the checks that list all nodes or ask all hosts run, and changed messages are published.
const SLOW_ROUNDS: u64 = 10;
const MESSAGE_LIMIT_BYTES: usize = 2_000;

/// Runs until it is dropped. `check_backups` returns the problems of the off-site backups and the volumes.
pub async fn follow<F: Future<Output = Vec<String>>>(home: Home, check_backups: impl Fn(ClusterSpec, Bus) -> F) {
    let mut printed = String::new();
    for round in 1..=u64::MAX {
        tokio::time::sleep(INTERVAL).await;
        let work = Box::pin(publish(&home, &check_backups, round.is_multiple_of(SLOW_ROUNDS)));
        let result = tokio::time::timeout(TIMEOUT, silently(work)).await.unwrap_or_else(|timeout| Err(timeout.into()));
        let error = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
        if !error.is_empty() && error != printed {
            eprintln!("Cannot publish this host's problems, retrying: {error}");
        }
        printed = error;
    }
}

async fn publish<F: Future<Output = Vec<String>>>(
    home: &Home,
    check_backups: &impl Fn(ClusterSpec, Bus) -> F,
    is_slow_round: bool,
) -> anyhow::Result<()> {
    let spec = ClusterSpec::existing(home)?;
    let Some(replica) = spec.replica().filter(|_| spec.restore.is_none() && !spec.awaits_vote) else { return Ok(()) };
    // An idle connection receives every bookmark, which costs more than a new one in each round.
    let bus = connection::connect(home).await?;
    let members = members::list(&bus).await?;
    let store = Store { home, bus: &bus, replica };
    let stored = store.read().await?;
    let mut reports = Vec::new();
    if members.iter().any(|member| member.is_leader && spec.local().any(|local| local.id == member.id)) {
        let previous = stored.iter().filter(|(scope, _)| matches!(scope, Scope::Cluster(_)));
        let previous: Vec<&FailedCheck> = previous.flat_map(|(_, checks)| checks).collect();
        // A failure is checked in every round, so that a passing one is withdrawn before it becomes a problem.
        let is_due = |name: &str| is_slow_round || previous.iter().any(|check| check.name == name);
        let checks = check_cluster(check_backups, &spec, home, &bus, &members, &is_due).await?;
        reports.push((Scope::Cluster(replica), checks));
        // Afterwards, so that a finding does not end when another host becomes the leader.
        let outdated = stored.keys().filter(|scope| match **scope {
            Scope::Host(id) => members.iter().all(|member| member.id != id),
            Scope::Cluster(id) => id != replica,
        });
        reports.extend(outdated.map(|scope| (*scope, Vec::new())));
    }
    let checks_stalls = is_slow_round || stored.contains_key(&Scope::Host(replica));
    reports.push((Scope::Host(replica), check_host(&spec, home, replica, checks_stalls).await?));
    for (scope, checks) in reports {
        let previous = stored.get(&scope).map_or(&[][..], Vec::as_slice);
        let has_same_names = checks.iter().map(|check| &check.name).eq(previous.iter().map(|check| &check.name));
        if checks == previous || has_same_names && !is_slow_round {
            continue;
        }
        store.write(scope, &checks).await?;
    }
    if let Some(nats) = bus.nats() {
        nats.publish(ROUNDS_SUBJECT, replica.to_string().into()).await?;
        nats.flush().await?;
    }
    Ok(())
}

fn failed(name: &str, reason: &str, messages: impl IntoIterator<Item = String>) -> Option<FailedCheck> {
    let mut message = Vec::from_iter(messages).join(". Also, ");
    message.truncate(message.floor_char_boundary(MESSAGE_LIMIT_BYTES));
    (!message.is_empty()).then(|| FailedCheck {
        name: name.to_owned(),
        reason: reason.to_owned(),
        is_critical: false,
        message,
    })
}

async fn check_host(
    spec: &ClusterSpec,
    home: &Home,
    replica: u64,
    checks_stalls: bool,
) -> anyhow::Result<Vec<FailedCheck>> {
    let mut stopped = status::stopped_processes(spec, home)?;
    // The others show as the problem of a node or a member.
    let is_published = |name: &str| !name.starts_with("nodeagent-") && !name.starts_with("apiserver-");
    stopped.retain(|name| is_published(name));
    let mut stalled = Vec::new();
    if checks_stalls {
        stalled = stalls::frozen(home, is_published);
        stalled.extend(stalls::starvation(home).await);
    }
    let checks = [
        ("stalls", "ProcessStalled", stalled),
        ("processes", "ProcessStopped", Vec::from_iter(status::process_problem(&stopped, home))),
        ("backups", "BackupOverdue", Vec::from_iter(status::storage(spec, home))),
        ("manifests", "ManifestsNotApplied", Vec::from_iter(manifests::problem(spec, home))),
        ("certificates", "CertificateExpiring", status::expiries(spec, home)?),
    ];
    let place = |message| format!("on the control plane {}: {message}", spec.advertised_address());
    let checks = checks
        .into_iter()
        .filter_map(|(name, reason, messages)| failed(&format!("{name}-{replica}"), reason, messages));
    Ok(checks.map(|check| FailedCheck { message: place(check.message), ..check }).collect())
}

/// Nodes and their tunnels are left out: the controller manager diagnoses them itself.
async fn check_cluster<F: Future<Output = Vec<String>>>(
    check_backups: &impl Fn(ClusterSpec, Bus) -> F,
    spec: &ClusterSpec,
    home: &Home,
    bus: &Bus,
    members: &[Member],
    is_due: &(dyn Fn(&str) -> bool + Sync),
) -> anyhow::Result<Vec<FailedCheck>> {
    let mut checks = Vec::new();
    for member in members {
        let reason = format!("Member{:?}", member.health);
        checks.extend(failed(
            &format!("member-{}", member.id),
            &reason,
            status::member_problem(spec, member, true).await,
        ));
    }
    checks.extend(failed("store-quota", "StoreQuotaNear", quota::status(bus, members).await));
    checks.iter_mut().for_each(|check| check.is_critical = true);
    checks.extend(failed("clocks", "ClockSkew", clocks::check(bus).await));
    if (is_due("settings") || is_due("encryption")) && !spec.is_on_one_machine() {
        let nodes = status::list_nodes(bus).await?;
        checks.extend(failed("encryption", "PodTrafficNotEncrypted", super::exposure::unencrypted(spec, &nodes)));
        checks.extend(failed("settings", "SettingsDiffer", agreement::problems(spec, bus, members, &nodes).await));
    } else if is_due("settings") {
        let problems = agreement::problems(spec, bus, members, &[]).await;
        checks.extend(failed("settings", "SettingsDiffer", problems));
    }
    // The links to an unreachable member would repeat its problem.
    if is_due("links") && !spec.is_on_one_machine() && members.iter().all(|member| member.health != Health::Unreachable)
    {
        let mut broken = network::among_members(spec, home, bus).await;
        broken.extend(api_address::status(spec, bus).await);
        checks.extend(failed("links", "LinkBroken", broken));
    }
    if is_due("backups") {
        checks.extend(failed("backups", "DataAtRisk", check_backups(spec.clone(), bus.clone()).await));
    }
    if is_due("acme") && spec.settings.acme.is_on() {
        checks.extend(failed("acme", "CertificateNotRenewed", acme::status(bus).await));
    }
    Ok(checks)
}
