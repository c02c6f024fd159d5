//! Chaos tests: injects seeded faults into a multi-host cluster under load, and checks what clients observed.

pub mod changes;
mod compat;
mod duplicates;
pub mod faults;
mod hazards;
mod operator;
pub mod outages;
pub mod pods;
pub mod report;
mod tenant;
pub mod workload;

use crate::history;
use crate::testbed::Testbed;
use duplicates::DuplicateMonitor;
use faults::Step;
use hazards::{Hazard, Planned};
use kubus_client::Credentials;
use outages::Outage;
use report::Sample;
use std::time::{Duration, Instant};
use workload::{Record, Workload};

#[doc(hidden)]
pub use compat::root::*;

/// What `kubus-chaos` needs beyond the public API. It may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use super::hazards::{Hazard, Planned, mix};
    use super::{Duration, Outcome, Testbed, report};

    /// Like [`super::run`], with hazards. Also returns the hazard of each of the outcome's faults.
    pub async fn run(
        testbed: &Testbed,
        control_planes: usize,
        seed: u64,
        plan: &[Planned],
        limit: Duration,
    ) -> anyhow::Result<(Outcome, Vec<Option<Hazard>>)> {
        super::run_plan(testbed, control_planes, seed, plan, limit).await
    }

    /// The report in Markdown and in HTML.
    pub fn reports(outcome: &Outcome, hazards: &[Option<Hazard>]) -> (String, String) {
        (report::markdown_with(outcome, hazards), report::html_with(outcome, hazards))
    }
}

/// Starts the violation of a hazard's own check.
const HAZARD_FAILED: &str = "the check of the fault";
/// How long writes may take to resume after a fault is cleared.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The measured effect of one fault.
#[derive(Clone, Debug)]
pub struct FaultResult {
    /// The fault and its duration.
    pub step: Step,
    /// When it began, from the start of the run.
    pub at: Duration,
    /// Whether it affected the Raft leader's host.
    pub hits_leader: bool,
    /// Write unavailability: the longest interval without an acknowledged write, up to the next fault.
    pub standstill: Duration,
    /// The longest interval in which any single client got no response, over the same period.
    pub silence: Duration,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The seed that reproduces the faults.
    pub seed: u64,
    /// The injected faults.
    pub faults: Vec<FaultResult>,
    /// What clients and watchers observed.
    pub record: Record,
    /// Memory samples of all processes.
    pub memory: Vec<Sample>,
    /// The violated guarantees. Empty if the run passed.
    pub violations: Vec<String>,
    /// How often the hosts were checked for duplicate containers. `None` with simulated containers.
    pub looks: Option<usize>,
    /// The long worker outages during the run.
    pub absences: Vec<Outage>,
    /// The number of workload changes during the run.
    pub changes: usize,
    /// Problems with pods after recovery. `None` if they were not checked.
    pub pods: Option<Vec<String>>,
}

/// Admin credentials for each control plane, with its own NATS server listed first.
pub fn credentials(testbed: &Testbed, control_planes: usize) -> anyhow::Result<Vec<Credentials>> {
    let hosts = &testbed.hosts[..control_planes];
    let admin = Credentials::load(&hosts[0].home().join("credentials/admin.json"))?;
    let servers: Vec<String> = hosts.iter().map(|host| format!("tls://{}:4222", host.address)).collect();
    let turned = |first: usize| {
        let mut servers = servers.clone();
        servers.rotate_left(first);
        Credentials { servers, ..admin.clone() }
    };
    Ok((0..control_planes).map(turned).collect())
}

/// Injects `steps` one at a time under load until `limit` has passed, then checks the history.
pub async fn run(
    testbed: &Testbed,
    control_planes: usize,
    seed: u64,
    steps: &[Step],
    limit: Duration,
) -> anyhow::Result<Outcome> {
    let plan: Vec<Planned> = steps.iter().map(|step| (step.clone(), None)).collect();
    Ok(run_plan(testbed, control_planes, seed, &plan, limit).await?.0)
}

async fn run_plan(
    testbed: &Testbed,
    control_planes: usize,
    seed: u64,
    plan: &[Planned],
    limit: Duration,
) -> anyhow::Result<(Outcome, Vec<Option<Hazard>>)> {
    let workload = Workload::start(&credentials(testbed, control_planes)?).await?;
    let monitor = testbed.hosts.iter().any(|host| host.has_engine).then(|| DuplicateMonitor::start(&testbed.hosts));
    let (mut done, mut memory, mut violations) = (Vec::new(), Vec::new(), Vec::new());
    let mut hazards = Vec::new();
    for (step, hazard) in plan {
        if !step.fault.is_possible(testbed) || hazard.is_some_and(|one| !one.is_possible(testbed, control_planes)) {
            continue;
        }
        let at = workload.elapsed();
        if at > limit {
            break;
        }
        hazards.push(*hazard);
        if let Some(hazard) = hazard {
            let on = (leader(testbed).unwrap_or(0) + usize::from(!hazard.hits_leader)) % control_planes;
            eprintln!("{:>6.1} s  {} on host {}", at.as_secs_f32(), hazard.name(), on + 1);
            if let Err(error) = hazard.run(testbed, control_planes, on, &workload).await {
                violations.push(format!(
                    "{HAZARD_FAILED} {:?} failed at {:.1} s: {error:#}",
                    hazard.name(),
                    at.as_secs_f32()
                ));
            }
            done.push((Step { lasts: workload.elapsed() - at, ..step.clone() }, at, hazard.hits_leader));
        } else {
            eprintln!("{:>6.1} s  {}", at.as_secs_f32(), step.fault);
            let hits_leader = step.fault.host().is_some_and(|host| leader(testbed) == Some(host));
            // Report a testbed failure as a violation, so that the results so far are kept.
            let failed = |error: anyhow::Error| format!("the testbed failed at {:.1} s: {error:#}", at.as_secs_f32());
            violations.extend(step.fault.change(testbed, true).map_err(failed).err());
            rest(step.lasts, testbed, &workload, &mut memory).await;
            let cleared = step.fault.clear(testbed);
            done.push((step.clone(), at, hits_leader));
            if let Err(error) = cleared {
                violations.push(failed(error));
                break;
            }
        }
        rest(step.rest, testbed, &workload, &mut memory).await;
        if let Err(error) = workload.wait_for_writes(RECOVERY_TIMEOUT).await {
            // Stop here; the history so far helps to explain the failure.
            violations.push(format!("{error:#}"));
            break;
        }
    }
    let (looks, doubles) = monitor.map(DuplicateMonitor::stop).unzip();
    violations.extend(doubles.into_iter().flatten());
    let record = workload.stop().await;
    let ends = done.iter().skip(1).map(|(_, at, _)| *at).chain([record.length]);
    let seen = |((step, at, hits_leader), end): (&(Step, Duration, bool), Duration)| FaultResult {
        step: step.clone(),
        at: *at,
        hits_leader: *hits_leader,
        standstill: record.write_unavailability(*at, end),
        silence: record.client_unavailability(*at, end),
    };
    let faults = done.iter().zip(ends).map(seen).collect();
    violations.extend(record.violations());
    violations.extend(history::check(&record.calls).err());
    let (absences, changes, pods) = (Vec::new(), 0, None);
    Ok((Outcome { seed, faults, record, memory, violations, looks, absences, changes, pods }, hazards))
}

/// Runs `kubus` with a timeout that suits a loaded machine. The first write of a kind is slow in a debug build.
fn kubus(testbed: &Testbed, arguments: &[&str]) -> anyhow::Result<String> {
    let timeout = format!("--request-timeout={}s", RECOVERY_TIMEOUT.as_secs());
    testbed.kubus(&[arguments, &[timeout.as_str()]].concat())
}

/// The zero-based index of the Raft leader's host.
fn leader(testbed: &Testbed) -> Option<usize> {
    let members = testbed.kubus(&["member", "list"]).ok()?;
    let line = members.lines().find(|line| line.split_whitespace().nth(2) == Some("true"))?;
    line.split_whitespace().next()?.parse::<usize>().ok()?.checked_sub(1)
}

async fn rest(span: Duration, testbed: &Testbed, workload: &Workload, memory: &mut Vec<Sample>) {
    let end = Instant::now() + span;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        tokio::time::sleep(left.min(Duration::from_secs(1))).await;
        if memory.last().is_none_or(|last: &Sample| workload.elapsed() > last.at + Duration::from_secs(5)) {
            memory.extend(report::memory(testbed, workload.elapsed()));
        }
    }
}
