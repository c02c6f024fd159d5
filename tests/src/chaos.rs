//! A cluster over several hosts under load while hosts fail: faults by a seed, what clients were told, and whether it was
//! right.

pub mod absences;
pub mod changes;
pub mod faults;
mod lookout;
mod operator;
pub mod pods;
pub mod report;
pub mod workload;

use crate::history;
use crate::testbed::Testbed;
use absences::Absence;
use faults::Step;
use kubus_client::Credentials;
use lookout::Lookout;
use report::Sample;
use std::time::{Duration, Instant};
use workload::{Record, Workload};

/// How long a cluster may take to take writes again when nothing is broken any more.
const HEALED: Duration = Duration::from_secs(30);

/// What was seen of one fault.
#[derive(Clone, Debug)]
pub struct Seen {
    /// What was done, and for how long.
    pub step: Step,
    /// When, since the beginning.
    pub at: Duration,
    /// Whether it was the host of the apiserver that led.
    pub hits_leader: bool,
    /// The longest time without an acknowledged write until the next fault.
    pub standstill: Duration,
    /// The longest time that one client was told nothing meanwhile.
    pub silence: Duration,
}

/// What a run came to.
#[derive(Debug)]
pub struct Outcome {
    /// Replays the same faults.
    pub seed: u64,
    /// Every fault.
    pub faults: Vec<Seen>,
    /// What clients and watchers were told.
    pub record: Record,
    /// Memory of every process over time.
    pub memory: Vec<Sample>,
    /// What was wrong; nothing, if all promises were kept.
    pub violations: Vec<String>,
    /// How often it was looked at what runs on the hosts while they failed; `None` where containers are simulated.
    pub looks: Option<usize>,
    /// Workers that were away for longer meanwhile.
    pub absences: Vec<Absence>,
    /// How often what runs was changed meanwhile.
    pub changes: usize,
    /// What was wrong with pods when everything was healed; `None` where nobody looked.
    pub pods: Option<Vec<String>>,
}

/// Credentials of the admin user for each control plane, that one first and all others behind it.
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

/// Lets faults happen to the control planes under load, one after another until `limit` is over, and judges what was seen.
pub async fn run(
    testbed: &Testbed,
    control_planes: usize,
    seed: u64,
    steps: &[Step],
    limit: Duration,
) -> anyhow::Result<Outcome> {
    let workload = Workload::start(&credentials(testbed, control_planes)?).await?;
    let lookout = testbed.hosts.iter().any(|host| host.has_engine).then(|| Lookout::start(&testbed.hosts));
    let (mut done, mut memory, mut violations) = (Vec::new(), Vec::new(), Vec::new());
    for step in steps.iter().filter(|step| step.fault.is_possible(testbed)) {
        let at = workload.elapsed();
        if at > limit {
            break;
        }
        eprintln!("{:>6.1} s  {}", at.as_secs_f32(), step.fault);
        let hits_leader = step.fault.host().is_some_and(|host| leader(testbed) == Some(host));
        // What the testbed cannot do is told and costs nothing of what was seen.
        let failed = |error: anyhow::Error| format!("the testbed failed at {:.1} s: {error:#}", at.as_secs_f32());
        violations.extend(step.fault.change(testbed, true).map_err(failed).err());
        rest(step.lasts, testbed, &workload, &mut memory).await;
        let mended = step.fault.mend(testbed);
        done.push((step.clone(), at, hits_leader));
        if let Err(error) = mended {
            violations.push(failed(error));
            break;
        }
        rest(step.rest, testbed, &workload, &mut memory).await;
        if let Err(error) = workload.wait_for_writes(HEALED).await {
            // What was seen until now tells why.
            violations.push(format!("{error:#}"));
            break;
        }
    }
    let (looks, doubles) = lookout.map(Lookout::stop).unzip();
    violations.extend(doubles.into_iter().flatten());
    let record = workload.stop().await;
    let ends = done.iter().skip(1).map(|(_, at, _)| *at).chain([record.length]);
    let seen = |((step, at, hits_leader), end): (&(Step, Duration, bool), Duration)| Seen {
        step: step.clone(),
        at: *at,
        hits_leader: *hits_leader,
        standstill: record.standstill(*at, end),
        silence: record.silence(*at, end),
    };
    let faults = done.iter().zip(ends).map(seen).collect();
    violations.extend(record.violations());
    violations.extend(history::check(&record.calls).err());
    Ok(Outcome { seed, faults, record, memory, violations, looks, absences: Vec::new(), changes: 0, pods: None })
}

/// Number of the host whose apiserver leads, from 0.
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
