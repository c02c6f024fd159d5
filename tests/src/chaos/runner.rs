//! Runs a schedule of faults under load, and collects the result.

use super::duplicates::DuplicateMonitor;
use super::injection::{Fault, Step};
use super::outages::Outage;
use super::report::{self, Sample};
use super::workload::{CLIENTS, Record, Workload};
use super::{RECOVERY_TIMEOUT, credentials};
use crate::history;
use crate::testbed::Testbed;
use std::time::{Duration, Instant};

/// Starts the violation of a fault's own check.
pub(super) const CHECK_FAILED: &str = "the check of the fault";

/// The measured effect of one fault.
#[derive(Clone, Debug)]
pub struct FaultResult {
    /// The fault and its duration.
    pub step: Step,
    /// When it began, from the start of the run.
    pub at: Duration,
    /// Whether it affected the Raft leader's host.
    pub hits_leader: bool,
    /// The longest interval without an acknowledged write, up to the next fault.
    pub write_unavailability: Duration,
    /// The longest interval in which any single client got no response, over the same period.
    pub client_unavailability: Duration,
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
    pub duplicate_checks: Option<usize>,
    /// The long worker outages during the run.
    pub outages: Vec<Outage>,
    /// The number of workload changes during the run.
    pub changes: usize,
    /// Problems with pods after recovery. `None` if they were not checked.
    pub pods: Option<Vec<String>>,
}

/// Injects `steps` one at a time under load until `limit` has passed, then checks the history. Clients wait for
/// `pause` after each request.
pub async fn run(
    testbed: &Testbed,
    control_planes: usize,
    seed: u64,
    steps: &[Step],
    limit: Duration,
    pause: Duration,
) -> anyhow::Result<Outcome> {
    let workload = Workload::start(&credentials(testbed, control_planes)?, CLIENTS, pause).await?;
    let monitor = testbed.hosts.iter().any(|host| host.has_engine).then(|| DuplicateMonitor::start(&testbed.hosts));
    let mut done = Vec::new();
    let mut memory = Vec::new();
    let mut violations = Vec::new();
    for step in steps {
        if !step.fault.is_possible(testbed, control_planes) {
            continue;
        }
        let at = workload.elapsed();
        if at > limit {
            break;
        }
        if let Fault::Checked(checked) = step.fault {
            let on = (leader(testbed).unwrap_or(0) + usize::from(!checked.hits_leader)) % control_planes;
            eprintln!("{:>6.1} s  {} on host {}", at.as_secs_f32(), step.fault, on + 1);
            if let Err(error) = checked.run(testbed, control_planes, on, &workload).await {
                let name = checked.name();
                violations.push(format!("{CHECK_FAILED} {name:?} failed at {:.1} s: {error:#}", at.as_secs_f32()));
            }
            done.push((Step { lasts: workload.elapsed() - at, ..step.clone() }, at, checked.hits_leader));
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
    let (duplicate_checks, duplicates) = monitor.map(DuplicateMonitor::stop).unzip();
    violations.extend(duplicates.into_iter().flatten());
    let record = workload.stop().await;
    let ends = done.iter().skip(1).map(|(_, at, _)| *at).chain([record.length]);
    let seen = |((step, at, hits_leader), end): (&(Step, Duration, bool), Duration)| FaultResult {
        step: step.clone(),
        at: *at,
        hits_leader: *hits_leader,
        write_unavailability: record.write_unavailability(*at, end),
        client_unavailability: record.client_unavailability(*at, end),
    };
    let faults = done.iter().zip(ends).map(seen).collect();
    violations.extend(record.violations());
    violations.extend(history::check(&record.calls).err());
    let outages = Vec::new();
    Ok(Outcome { seed, faults, record, memory, violations, duplicate_checks, outages, changes: 0, pods: None })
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
