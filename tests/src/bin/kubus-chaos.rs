//! `cargo xtask chaos`: injects faults into a multi-host cluster and reports which guarantees held.

use anyhow::{Context, bail};
use clap::Parser;
use kubus_tests::chaos::faults::{Fault, Step, schedule};
use kubus_tests::chaos::{
    self, Outcome,
    changes::Changes,
    outages::{self, Outages},
    pods, report,
};
use kubus_tests::cluster::program;
use kubus_tests::testbed::{Size, Testbed};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Faults scheduled per minute. This is more than fit, so the time limit ends the run.
const FAULTS_PER_MINUTE: usize = 30;
/// Schedule this many times more with `--only`, which discards most of them.
const KINDS: usize = 20;

const EXAMPLES: &str = "\
Examples:
  cargo xtask chaos --minutes 10 --report target/chaos
  cargo xtask chaos --sim --seed 42 --only 'host partitioned'";

/// Inject faults into a multi-host cluster under load and check its guarantees
#[derive(Parser)]
#[command(after_help = EXAMPLES)]
struct Arguments {
    /// Duration of the run in minutes
    #[arg(long, default_value_t = 5)]
    minutes: u64,
    /// Seed of the fault schedule, to replay an earlier run [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Inject only this type of fault, as the report names it ("NATS server killed"); "nothing" runs without faults
    #[arg(long)]
    only: Option<String>,
    /// Number of control plane hosts
    #[arg(long, default_value_t = 3)]
    control_planes: u8,
    /// Number of worker hosts
    #[arg(long, default_value_t = 2)]
    workers: u8,
    /// Simulate containers instead of running a Docker daemon on each host
    #[arg(long)]
    sim: bool,
    /// Directory for `chaos.md` and `chaos.html`
    #[arg(long, default_value = ".")]
    report: PathBuf,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Arguments { minutes, seed, only, control_planes, workers, sim, report } = Arguments::parse();
    let seed = seed.unwrap_or_else(rand::random);
    eprintln!("seed {seed} (--seed {seed} replays the faults)");
    let programs = program("kubus").parent().context("the kubus binary has no parent directory")?.to_owned();
    let size = Size { control_planes, workers, has_engines: !sim, has_disks: true, ..Size::default() };
    let began = Instant::now();
    let testbed = Testbed::up(size, &programs)?;
    eprintln!("{} hosts are up after {:.1} s", testbed.hosts.len(), began.elapsed().as_secs_f32());
    pods::begin(&testbed)?;
    let drawn = if only.is_some() { KINDS } else { 1 } * usize::try_from(minutes)? * FAULTS_PER_MINUTE;
    let mut steps = schedule(seed, control_planes.into(), drawn);
    let limit = Duration::from_secs(60 * minutes);
    let is_selected = |fault: &Fault| only.as_deref().is_some_and(|only| only == fault.name() || only == fault.kind());
    let is_calm = is_selected(&Fault::Nothing);
    if is_calm {
        steps = vec![Step { fault: Fault::Nothing, lasts: limit, rest: Duration::ZERO }];
    } else if let Some(only) = &only {
        // A run without faults would pass trivially.
        steps.retain(|step| is_selected(&step.fault) && step.fault.is_possible(&testbed));
        anyhow::ensure!(
            !steps.is_empty(),
            "unknown or unsupported fault type {only:?}; use a name from a report, such as \"host partitioned\""
        );
    }
    let admin = chaos::credentials(&testbed, control_planes.into())?;
    let changes = Changes::start(admin.first().context("at least one control plane is required")?).await?;
    let absences = (!is_calm).then(|| Outages::start(&testbed, control_planes.into(), seed));
    let mut outcome = chaos::run(&testbed, control_planes.into(), seed, &steps, limit).await?;
    match absences.map(Outages::stop).transpose() {
        Ok(absences) => {
            outcome.absences = absences.unwrap_or_default();
            outcome.violations.extend(outages::check(&outcome.absences));
        }
        Err(error) => outcome.violations.push(format!("the testbed failed during a worker outage: {error:#}")),
    }
    if !outcome.violations.is_empty() {
        keep_logs(&testbed, &report)?;
    }
    outcome.changes = changes.stop().await;
    // Save now, because the pod check can take minutes.
    save(&outcome, &report)?;
    outcome.pods = Some(pods::check(&testbed, !sim));
    save(&outcome, &report)?;
    eprintln!("{} faults; the report is in {}", outcome.faults.len(), report.join("chaos.html").display());
    let is_kept = outcome.violations.is_empty() && outcome.pods.as_ref().is_none_or(Vec::is_empty);
    if is_kept { Ok(()) } else { bail!("guarantees were violated; see the report") }
}

/// Copies the logs of all hosts before the testbed is removed.
fn keep_logs(testbed: &Testbed, directory: &Path) -> anyhow::Result<()> {
    for host in &testbed.hosts {
        let kept = directory.join("logs").join(&host.name);
        std::fs::create_dir_all(&kept)?;
        for file in std::fs::read_dir(host.home().join("logs")).into_iter().flatten().flatten() {
            std::fs::copy(file.path(), kept.join(file.file_name()))?;
        }
    }
    eprintln!("the hosts' logs are in {}", directory.join("logs").display());
    Ok(())
}

fn save(outcome: &Outcome, directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)?;
    std::fs::write(directory.join("chaos.md"), report::markdown(outcome))?;
    Ok(std::fs::write(directory.join("chaos.html"), report::html(outcome))?)
}
