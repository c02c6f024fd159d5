//! Runs one scenario: starts the clients, injects the fault, measures, clears it and waits for recovery.

use super::api_clients::ApiClients;
use super::application::{self, PODS, REPLICA_SETS};
use super::catalog::{Action, Scenario, Target};
use super::disruptions;
use super::effect::Effect;
use super::requests::Requests;
use super::roles::{Role, Roles};
use super::scope::Scope;
use super::site::{POLL_INTERVAL, Site, eventually};
use super::verdict::{Measurements, is_gapless, longest_gap};
use crate::chaos::credentials;
use crate::chaos::workload::{Workload, send};
use crate::cluster::text;
use crate::history;
use anyhow::{Context, ensure};
use kubus_proto::request::Method;
use rand::rngs::StdRng;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A late pod is awaited for this long, so that the report shows a narrow miss as one.
const POD_OVERTIME: Duration = Duration::from_secs(10);
/// The age of the watches when a fault hits the holder of the API address. The holder may take this long to list a
/// connection, and its successor resets only those that are listed.
const WATCH_AGE: Duration = Duration::from_secs(2);
const STATUS_TIMEOUT_S: &str = "30";
/// Commands that lose data, and that no fault of a running host calls for.
const DESTRUCTIVE: [&str; 3] = ["kubus recover", "kubus member remove", "kubus delete node"];
/// The most violations of the NATS clients' history that are reported.
const MAX_HISTORY_VIOLATIONS: usize = 5;

/// Fills `measured` as far as it gets. After an error, the cluster may still be impaired and must be discarded.
pub(super) async fn run(
    site: &Site,
    scenario: &Scenario,
    random: &mut StdRng,
    measured: &mut Measurements,
) -> anyhow::Result<()> {
    // 1. Start the clients.
    if let Some(transfer) = scenario.transfer {
        transfer.prepare(site).await?;
    }
    let workload = Workload::start(&credentials(&site.testbed, site.control_planes)?, 1, POLL_INTERVAL).await?;
    let workload_began = Instant::now() - workload.elapsed();
    let roles = eventually(async || Roles::find(site, random).await).await?;
    let scope = Scope::new(scenario, &roles);
    let clients = ApiClients::start(site, &scope).await?;
    eventually(async || clients.have_progressed(workload_began).then_some(()).context("HTTPS clients fail")).await?;
    if scope.hit.contains(&roles.address_holder) {
        sleep(WATCH_AGE).await;
    }
    let pods = site.get(PODS).await?;
    let requests = Requests::start(site, &scope).await?;

    // 2. Measure under the fault.
    measured.context = describe(&roles, &scope);
    let began = inject(site, scenario, &roles).await?;
    if scenario.target == Target::BrokenWorker {
        // This pod crosses the fault, and shows the cluster that the worker makes no progress.
        send(&site.bus, Method::Post, REPLICA_SETS, &application::new_workload(site, &scope, false)).await?;
    }
    exercise(site, scenario, &roles, &scope, measured).await;
    // A gap that is still open must get the time to exceed its limit.
    let exercised = Instant::now();
    while !clients.have_progressed(exercised) && exercised.elapsed() <= scenario.target.gap_limit() {
        sleep(POLL_INTERVAL).await;
    }
    let window = began..Instant::now();
    measured.write_gap = Some(longest_gap(&clients.writes(), &window));
    measured.watch_gap =
        clients.watches().iter().map(|(watcher, events)| (longest_gap(events, &window), *watcher)).max();
    let status = check_status(site, &scope, measured);
    measured.failures.extend(status.err().map(|error| format!("{error:#}")));

    // 3. Recover. The application must keep serving meanwhile.
    let cleared = Instant::now();
    for action in scenario.actions.iter().rev() {
        if let Action::On(role, effect) = *action {
            change(site, &roles, role, effect, false)?;
        }
    }
    let settled = application::settle(site).await;
    measured.recovery = settled.is_ok().then(|| cleared.elapsed());
    measured.requests = requests.stop()?;

    // 4. Check the histories.
    for (watcher, _) in clients.watches().iter().filter(|(_, events)| !is_gapless(events, &clients.writes())) {
        measured.failures.push(format!("{watcher} skipped, repeated or reordered events"));
    }
    drop(clients);
    let record = workload.stop().await;
    measured.nats_gap = Some(record.client_unavailability(window.start - workload_began, window.end - workload_began));
    measured.failures.extend(record.violations().into_iter().take(MAX_HISTORY_VIOLATIONS));
    measured.failures.extend(history::check(&record.calls).err());
    settled?;
    measured.failures.extend(eventually(async || disruptions::since(site, &pods, &scope).await).await?);
    if let Some(transfer) = scenario.transfer {
        transfer.clean_up(site).await?;
    }
    application::clean_up(site).await
}

fn change(site: &Site, roles: &Roles, role: Role, effect: Effect, begins: bool) -> anyhow::Result<()> {
    let changed = roles.hosts(role).into_iter().try_for_each(|host| effect.change(&site.testbed, roles, host, begins));
    changed.with_context(|| format!("cannot {} {effect:?}", if begins { "inject" } else { "clear" }))
}

/// Returns when the measurement starts.
async fn inject(site: &Site, scenario: &Scenario, roles: &Roles) -> anyhow::Result<Instant> {
    let mut began = Instant::now();
    for action in scenario.actions {
        match *action {
            Action::On(role, effect) => {
                change(site, roles, role, effect, true)?;
                continue;
            }
            Action::For(seconds, role, effect) => {
                let end = tokio::time::Instant::now() + Duration::from_secs(seconds);
                change(site, roles, role, effect, true)?;
                tokio::time::sleep_until(end).await;
                change(site, roles, role, effect, false)?;
            }
            Action::Recover => application::settle(site).await?,
        }
        began = Instant::now();
    }
    Ok(began)
}

/// Starts a pod and runs the bulk transfer. It takes at least the scenario's duration.
async fn exercise(site: &Site, scenario: &Scenario, roles: &Roles, scope: &Scope, measured: &mut Measurements) {
    let pod_timeout = scenario.target.pod_limit() + POD_OVERTIME;
    let start_pod = async |avoids_slow_hosts| {
        let workload = application::new_workload(site, scope, avoids_slow_hosts);
        application::start_pod(&site.bus, &workload, pod_timeout).await
    };
    let transfer = async {
        match scenario.transfer {
            Some(transfer) => transfer.run(site, roles, scenario.duration).await,
            None => Ok(None),
        }
    };
    let (mut pod, transferred, ()) = tokio::join!(start_pod(true), transfer, sleep(scenario.duration));
    if scenario.target == Target::BrokenWorker
        && let Ok(first) = pod
    {
        pod = start_pod(false).await.map(|second| first.max(second));
    }
    match pod {
        Ok(duration) => measured.new_pod = Some(duration),
        Err(state) => measured.failures.push(format!("the new pod did not start within {pod_timeout:?}: {state}")),
    }
    match transferred {
        Ok(write) => measured.large_write = write,
        Err(error) => measured.failures.push(format!("the bulk transfer failed: {error:#}")),
    }
}

/// Records `kubus status` of a control plane that the fault has spared, if there is one.
fn check_status(site: &Site, scope: &Scope, measured: &mut Measurements) -> anyhow::Result<()> {
    let Some(host) = (0..site.control_planes).find(|host| !scope.hit.contains(host)) else { return Ok(()) };
    let output = site.testbed.hosts[host].command("timeout").args([STATUS_TIMEOUT_S, "kubus", "status"]).output()?;
    let printed = text(&output.stdout) + &text(&output.stderr);
    measured.status = (!output.status.success()).then(|| text(&output.stderr).trim().to_owned());
    for command in DESTRUCTIVE {
        // A host that is partitioned from all others looks like one that is gone for good.
        ensure!(!scope.lost.is_empty() || !printed.contains(command), "`kubus status` suggested `{command}`");
    }
    Ok(())
}

fn describe(roles: &Roles, scope: &Scope) -> String {
    let hit: Vec<usize> = scope.hit.iter().map(|host| host + 1).collect();
    let [leader, controllers, address] = [roles.leader, roles.controllers, roles.address_holder].map(|host| host + 1);
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    format!(
        "At {:.1} on hosts {hit:?}; leader on {leader}, controllers on {controllers}, API address on {address}; \
         load average {}.",
        jiff::Timestamp::now(),
        load.split(' ').next().unwrap_or_default()
    )
}
