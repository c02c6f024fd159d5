//! One host of 1 GiB and one core under a small production load, and the memory that it leaves to applications.

mod binaries;
mod cgroup;
mod host;
mod requests;
mod usage;
mod workloads;

use crate::measurement::{median, print_value};
use anyhow::{Context, ensure};
use host::Host;
use requests::Outcomes;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use usage::{Breakdown, Usage, mebibytes};

const MEMORY_BYTES: u64 = 1 << 30;
const MINUTE: Duration = Duration::from_mins(1);
/// Short enough to see the peak of a backup.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const SAMPLES_PER_BREAKDOWN: usize = 40;
const BACKUP_POLL: Duration = Duration::from_secs(5);
/// The run has about this many backups, at least a minute apart.
const BACKUPS: u64 = 12;
/// How long the ballast may take to fill its memory, and the next backup to end after it was due.
const STEP_TIMEOUT: Duration = Duration::from_mins(3);
/// The stages in which the memory that is left is filled.
const FILL_PERCENTS: [u64; 2] = [85, 100];
/// The last ballast grows by this many MiB a second.
const GROWTH_STEP: u64 = 2;
const SHOWN_FAILURES: usize = 3;

#[derive(clap::Args)]
pub struct Options {
    /// Duration in minutes. Filling the memory then takes up to two more backup intervals and a few minutes
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=1_440))]
    minutes: u64,
}

/// A sample with its processes.
struct Moment {
    usage: Usage,
    breakdown: Breakdown,
}

/// The final phase of each backup that has been seen, by name. It is empty while the backup runs.
#[derive(Default)]
struct Backups(BTreeMap<String, String>);

impl Backups {
    async fn update(&mut self, host: &Host) -> anyhow::Result<()> {
        for backup in host.backups().await? {
            let status = &backup["status"];
            let mut phase = status["phase"].as_str().unwrap_or_default().to_owned();
            if status["completionTime"].is_null() {
                phase.clear();
            } else if phase != "Succeeded" {
                phase = format!("{phase}: {}", status["message"]);
            }
            self.0.insert(backup["metadata"]["name"].to_string(), phase);
        }
        Ok(())
    }

    fn succeeded(&self) -> usize {
        self.0.values().filter(|phase| *phase == "Succeeded").count()
    }

    fn failures(&self) -> Vec<&String> {
        self.0.values().filter(|phase| !phase.is_empty() && *phase != "Succeeded").collect()
    }
}

/// Fails if a request or a backup failed, or a process was killed or restarted, before the memory is overfilled.
pub async fn measure(options: &Options) -> anyhow::Result<()> {
    let backup_interval = Duration::from_mins((options.minutes / BACKUPS).max(1));
    let started = Instant::now();
    let mut host = Host::start(backup_interval).await?;
    println!(
        "Ready after {} s in a cgroup (v{}) of {:.0} MiB and one core: PostgreSQL, {} small pods, {} HTTPS requests a second, \
         and a backup every {} s",
        started.elapsed().as_secs(),
        if host.cgroup.is_unified { 2 } else { 1 },
        mebibytes(MEMORY_BYTES),
        workloads::SMALL_PODS,
        requests::PER_SECOND,
        backup_interval.as_secs()
    );
    let mut backups = Backups::default();
    let (left_bytes, is_sound) = observe(&mut host, &mut backups, options.minutes).await?;
    let filled = fill(&mut host, &mut backups, left_bytes, backup_interval).await;
    // A host that thrashes would take long to stop.
    host.cgroup.lift_memory_limit()?;
    filled.context("the applications could not use all the memory that was counted as left")?;
    ensure!(is_sound, "the host did not run without faults");
    Ok(())
}

/// Returns the least memory that was left, and whether nothing failed.
async fn observe(host: &mut Host, backups: &mut Backups, minutes: u64) -> anyhow::Result<(u64, bool)> {
    let mut outcomes = Outcomes::default();
    let mut needs = Vec::new();
    let mut moments: Vec<Moment> = Vec::new();
    let mut highest = 0;
    for minute in 1..=minutes {
        let started = Instant::now();
        let earlier_cpu = host.cgroup.cpu_seconds()?;
        let earlier_samples = needs.len();
        while started.elapsed() < MINUTE {
            let usage = Usage::read(&host.cgroup)?;
            let need = usage.system.needed();
            // Reading each process' pages is too slow for every sample.
            if need > highest || needs.len().is_multiple_of(SAMPLES_PER_BREAKDOWN) {
                moments.push(Moment { breakdown: usage.breakdown(&host.processes()?), usage });
            }
            highest = highest.max(need);
            needs.push(need);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        host.requests.collect(&mut outcomes);
        backups.update(host).await?;
        let recent = &needs[earlier_samples..];
        println!(
            "{minute:>3} min: {:.0} MiB left, {:.0} at worst; {:.0}% CPU; {} backups; {} OOM kills; requests so far: {}",
            mebibytes(left(median(recent.iter().copied()))),
            mebibytes(left(recent.iter().copied().max().unwrap_or_default())),
            (host.cgroup.cpu_seconds()? - earlier_cpu) / started.elapsed().as_secs_f64() * 100.0,
            backups.succeeded(),
            host.oom_kills()?,
            outcomes.summary()
        );
    }

    let typical = median(needs.iter().copied());
    println!("\n{}", usage::METHOD);
    for (name, need) in [("The typical moment (median)", typical), ("The worst moment", highest)] {
        let nearest = moments.iter().min_by_key(|moment| moment.usage.system.needed().abs_diff(need));
        let Moment { usage, breakdown } = nearest.context("no sample")?;
        println!("\n{name}:\n");
        usage.print_table(breakdown);
    }
    println!();
    let is_sound = print_faults(host, backups, &outcomes).await?;
    let [typical_left, least_left] = [typical, highest].map(|need| mebibytes(left(need)));
    print_value("left to applications", format!("{typical_left:.0} MiB typically, {least_left:.0} MiB at worst"));
    Ok((left(highest), is_sound))
}

/// Tests the figure with pods that take the memory in stages.
async fn fill(
    host: &mut Host,
    backups: &mut Backups,
    left_bytes: u64,
    backup_interval: Duration,
) -> anyhow::Result<()> {
    for percent in FILL_PERCENTS {
        println!(
            "\nA pod fills the applications' share to {percent}% of the worst figure, and touches it every second."
        );
        let earlier = Usage::read(&host.cgroup)?.applications;
        let wanted = (left_bytes * percent / 100).saturating_sub(earlier.charged());
        host.create_pod(&workloads::ballast(&format!("ballast-{percent}"), wanted >> 20, 0)).await?;
        let deadline = Instant::now() + STEP_TIMEOUT;
        while Usage::read(&host.cgroup)?.applications.anonymous < earlier.anonymous + wanted {
            ensure!(Instant::now() < deadline, "the pod did not get {:.0} MiB", mebibytes(wanted));
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        let held = Usage::read(&host.cgroup)?.applications.charged();
        print_value(
            "the pod took",
            format!("{:.0} MiB; all applications have {:.0}", mebibytes(wanted), mebibytes(held)),
        );
        hold(host, backups, backup_interval).await?;
    }
    overfill(host).await
}

/// Fails unless a whole backup, and at least a minute, pass without a fault.
async fn hold(host: &mut Host, backups: &mut Backups, backup_interval: Duration) -> anyhow::Result<()> {
    backups.update(host).await?;
    // Only a backup that begins from now on counts.
    let earlier_backups = backups.0.len();
    let started = Instant::now();
    let mut outcomes = Outcomes::default();
    while started.elapsed() < MINUTE || backups.succeeded() + backups.failures().len() <= earlier_backups {
        ensure!(started.elapsed() < backup_interval + STEP_TIMEOUT, "no backup has ended; {}", outcomes.summary());
        tokio::time::sleep(BACKUP_POLL).await;
        host.requests.collect(&mut outcomes);
        ensure!(outcomes.failures.is_empty(), "requests failed: {}", outcomes.summary());
        backups.update(host).await?;
    }
    print_value("held through a backup for", format!("{} s", started.elapsed().as_secs()));
    ensure!(print_faults(host, backups, &outcomes).await?, "the host had faults");
    Ok(())
}

/// Takes more memory until the first fault, which shows how much of the system's file pages can go.
async fn overfill(host: &mut Host) -> anyhow::Result<()> {
    host.create_pod(&workloads::ballast("growing", 0, GROWTH_STEP)).await?;
    let deadline = Instant::now() + Duration::from_secs((MEMORY_BYTES >> 20) / GROWTH_STEP);
    let mut outcomes = Outcomes::default();
    let mut most = 0;
    while outcomes.failures.is_empty() && host.oom_kills()? == 0 {
        ensure!(Instant::now() < deadline, "the growing pod did not exhaust the memory");
        most = most.max(Usage::read(&host.cgroup)?.applications.charged());
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        host.requests.collect(&mut outcomes);
    }
    let fault = if outcomes.failures.is_empty() { "OOM kill" } else { "failed request" };
    let result = format!("{:.0} MiB for applications before the first {fault}", mebibytes(most));
    print_value("with a pod that keeps growing", result);
    Ok(())
}

/// Returns whether there were none.
async fn print_faults(host: &Host, backups: &Backups, outcomes: &Outcomes) -> anyhow::Result<bool> {
    let restarted = host.restarted().await?;
    let oom_kills = host.oom_kills()?;
    let failed_backups = backups.failures();
    print_value(&format!("requests, with a timeout of {} s", requests::TIMEOUT.as_secs()), outcomes.summary());
    outcomes.failures.iter().take(SHOWN_FAILURES).for_each(|error| println!("  {error:#}"));
    print_value("backups", format!("{} succeeded, {} failed", backups.succeeded(), failed_backups.len()));
    failed_backups.iter().take(SHOWN_FAILURES).for_each(|failure| println!("  {failure}"));
    print_value("processes and containers that restarted", restarted.len());
    restarted.iter().take(SHOWN_FAILURES).for_each(|name| println!("  {name}"));
    print_value("OOM kills on this machine", oom_kills);
    Ok(outcomes.failures.is_empty() && failed_backups.is_empty() && restarted.is_empty() && oom_kills == 0)
}

fn left(system_bytes: u64) -> u64 {
    MEMORY_BYTES.saturating_sub(system_bytes)
}
