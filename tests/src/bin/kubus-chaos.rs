//! `cargo xtask chaos`: injects faults into a multi-host cluster and reports which guarantees held.

use anyhow::{Context, bail};
use clap::Parser;
use kubus_tests::chaos::changes::Changes;
use kubus_tests::chaos::internal::faults::{Fault, Step, mix, schedule};
use kubus_tests::chaos::internal::runner::{self, Outcome};
use kubus_tests::chaos::outages::{self, Outages};
use kubus_tests::chaos::{self, pods};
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
  cargo xtask chaos --sim --seed 42 --only 'host partitioned'
  cargo xtask chaos --sim --minutes 1 --only 'zero bytes free,read-only disk'";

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
    /// Inject only these types of fault, comma-separated, as the report names them ("slow watcher"); "nothing" runs without faults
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
    let mut steps = mix(seed, &schedule(seed, control_planes.into(), drawn));
    let limit = Duration::from_secs(60 * minutes);
    let is_calm = only.as_deref().is_some_and(|only| [Fault::Nothing.name(), Fault::Nothing.kind()].contains(&only));
    if is_calm {
        steps = vec![Step { fault: Fault::Nothing, lasts: limit, rest: Duration::ZERO }];
    } else if let Some(only) = &only {
        let is_named = |Step { fault, .. }: &Step, name: &str| {
            [fault.name(), fault.kind()].contains(&name) && fault.is_possible(&testbed, control_planes.into())
        };
        // A run without faults would pass trivially.
        if let Some(name) = only.split(',').find(|name| !steps.iter().any(|step| is_named(step, name))) {
            bail!("unknown or unsupported fault type {name:?}; use a name from a report, such as \"host partitioned\"");
        }
        steps.retain(|step| only.split(',').any(|name| is_named(step, name)));
    }
    let admin = chaos::credentials(&testbed, control_planes.into())?;
    let changes = Changes::start(admin.first().context("at least one control plane is required")?).await?;
    let absences = (!is_calm).then(|| Outages::start(&testbed, control_planes.into(), seed));
    let mut outcome = runner::run(&testbed, control_planes.into(), seed, &steps, limit).await?;
    match absences.map(Outages::stop).transpose() {
        Ok(absences) => {
            outcome.outages = absences.unwrap_or_default();
            outcome.violations.extend(outages::check(&outcome.outages));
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
    std::fs::write(directory.join("chaos.md"), outcome.markdown())?;
    Ok(std::fs::write(directory.join("chaos.html"), outcome.html())?)
}
