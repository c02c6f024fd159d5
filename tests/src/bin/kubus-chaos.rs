//! `cargo xtask chaos`: injects faults into a multi-host cluster and reports which guarantees held.
//!
//! A run has two parts, each on a new cluster. Scenarios inject one fault at a time and judge availability. The stress
//! test injects overlapping faults under load and checks consistency.

use anyhow::{Context, bail, ensure};
use clap::Parser;
use kubus_tests::chaos::availability::{self, Runner, SCENARIOS, Scenario, Verdict};
use kubus_tests::chaos::changes::Changes;
use kubus_tests::chaos::faults::{Fault, Step, mix, schedule};
use kubus_tests::chaos::outages::{self, Outages};
use kubus_tests::chaos::runner::{self, Outcome};
use kubus_tests::chaos::{self, logs, pods};
use kubus_tests::cluster::program;
use kubus_tests::testbed::{Size, Testbed};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Faults scheduled per minute. This is more than fit, so the time limit ends the run.
const FAULTS_PER_MINUTE: usize = 30;
/// Schedule this many times more for `--only`, which discards most of them.
const KINDS: usize = 20;
/// The stress test's share of a run that has both parts.
const STRESS_SHARE: f64 = 0.3;
/// The names with which `--only` selects a whole part.
const ALL_SCENARIOS: &str = "scenarios";
const STRESS: &str = "stress";

const EXAMPLES: &str = "\
Examples:
  cargo xtask chaos --minutes 10 --report target/chaos
  cargo xtask chaos --only routes-cut,leader-mtu --once
  cargo xtask chaos --sim --seed 42 --only 'host partitioned'
  cargo xtask chaos --sim --minutes 1 --only 'zero bytes free,read-only disk'

For the soak of the whole product, see: cargo xtask chaos --soak --help";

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
    /// Inject only these faults, comma-separated, as --list names them; "scenarios" and "stress" select a whole part, and "nothing" runs without faults
    #[arg(long)]
    only: Option<String>,
    /// Print the names of all faults
    #[arg(long)]
    list: bool,
    /// Run each selected scenario once and in order, however long that takes
    #[arg(long)]
    once: bool,
    /// Run only every Nth scenario, starting with the Kth, to divide them among N runs
    #[arg(long, value_name = "K/N", default_value = "1/1", value_parser = shard)]
    shard: (usize, usize),
    /// Pause of the stress test's clients after each request, in milliseconds; raise it on a busy machine
    #[arg(long, default_value_t = 15)]
    client_pause_ms: u64,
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

fn shard(text: &str) -> anyhow::Result<(usize, usize)> {
    let numbers = text.split_once('/').and_then(|(index, count)| index.parse().ok().zip(count.parse().ok()));
    numbers
        .filter(|(index, count)| (1..=*count).contains(index))
        .context("expected K/N with K from 1 to N, such as 2/6")
}

impl Arguments {
    fn size(&self) -> Size {
        let Self { control_planes, workers, sim, .. } = *self;
        Size { control_planes, workers, has_engines: !sim, has_disks: true, ..Size::default() }
    }

    fn names(&self) -> Vec<&str> {
        self.only.as_ref().map_or(vec![ALL_SCENARIOS, STRESS], |only| only.split(',').collect())
    }

    fn scenarios(&self, seed: u64) -> Vec<Scenario> {
        let named = |name| {
            let is_named = move |row: &&Scenario| row.name == name || (name == ALL_SCENARIOS && row.is_default());
            SCENARIOS.iter().filter(is_named).filter(|row| row.is_possible(self.size()))
        };
        let (index, count) = self.shard;
        let mut scenarios: Vec<_> =
            self.names().into_iter().flat_map(named).skip(index - 1).step_by(count).copied().collect();
        if !self.once {
            scenarios.shuffle(&mut StdRng::seed_from_u64(seed));
        }
        scenarios
    }

    /// The stress test's faults, before `--only` applies.
    fn steps(&self, seed: u64) -> anyhow::Result<Vec<Step>> {
        let drawn = KINDS * usize::try_from(self.minutes.max(1))? * FAULTS_PER_MINUTE;
        Ok(mix(seed, &schedule(seed, self.control_planes.into(), drawn)))
    }

    /// Fails for a name that selects nothing, since a run without faults would pass trivially.
    fn check_names(&self, steps: &[Step]) -> anyhow::Result<()> {
        for name in self.names() {
            let is_scenario = SCENARIOS.iter().any(|row| row.name == name && row.is_possible(self.size()));
            if name != ALL_SCENARIOS && !is_scenario && !steps.iter().any(|step| selects(name, &step.fault)) {
                bail!("the fault {name:?} is unknown, or these hosts do not support it; see --list");
            }
        }
        Ok(())
    }
}

fn selects(name: &str, fault: &Fault) -> bool {
    [STRESS, fault.name(), fault.kind()].contains(&name)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let mut steps = arguments.steps(seed)?;
    if arguments.list {
        list(&steps);
        return Ok(());
    }
    let limit = Duration::from_secs(60 * arguments.minutes);
    if arguments.only.as_deref().is_some_and(|only| [Fault::Nothing.name(), Fault::Nothing.kind()].contains(&only)) {
        steps = vec![Step { fault: Fault::Nothing, lasts: limit, rest: Duration::ZERO }];
    }
    arguments.check_names(&steps)?;
    steps.retain(|step| arguments.names().iter().any(|name| selects(name, &step.fault)));
    let scenarios = arguments.scenarios(seed);
    let stress_limit = match (scenarios.is_empty(), steps.is_empty()) {
        (true, true) => bail!("no fault is selected; scenarios need three control planes and a worker"),
        (true, false) => limit,
        (false, true) => Duration::ZERO,
        (false, false) => limit.mul_f64(STRESS_SHARE),
    };
    eprintln!("seed {seed} (--seed {seed} replays the faults)");
    let programs = program("kubus").parent().context("the kubus binary has no parent directory")?.to_owned();
    let mut run = Run { arguments, seed, programs, verdicts: Vec::new() };
    run.scenarios(&scenarios, limit - stress_limit).await?;
    let is_consistent = steps.is_empty() || run.stress(steps, stress_limit).await?;
    eprintln!("the report is in {}", run.arguments.report.join("chaos.html").display());
    ensure!(is_consistent, "guarantees were violated; see the report");
    let failed = run.verdicts.iter().filter(|verdict| !verdict.violations().is_empty()).count();
    ensure!(failed == 0, "{failed} of {} scenarios missed a target; see the report", run.verdicts.len());
    Ok(())
}

fn list(steps: &[Step]) {
    println!("{ALL_SCENARIOS}:");
    for scenario in SCENARIOS {
        println!("  {}{}", scenario.name, if scenario.is_default() { "" } else { " (only if named)" });
    }
    println!("{STRESS}:");
    for name in steps.iter().map(|step| step.fault.name()).collect::<BTreeSet<_>>() {
        println!("  {name}");
    }
}

struct Run {
    arguments: Arguments,
    seed: u64,
    programs: PathBuf,
    verdicts: Vec<Verdict>,
}

impl Run {
    async fn scenarios(&mut self, scenarios: &[Scenario], limit: Duration) -> anyhow::Result<()> {
        let mut runner = Runner::new(self.arguments.size(), &self.programs, self.seed);
        for (done, scenario) in scenarios.iter().cycle().enumerate() {
            let is_over = if self.arguments.once { done == scenarios.len() } else { runner.elapsed() > limit };
            if is_over {
                break;
            }
            let logs = self.arguments.report.join(format!("logs/{}-{}", done + 1, scenario.name));
            self.verdicts.push(runner.run(*scenario, &logs).await?);
            self.save(None)?;
        }
        Ok(())
    }

    /// Returns whether all guarantees held.
    async fn stress(&self, mut steps: Vec<Step>, limit: Duration) -> anyhow::Result<bool> {
        let Self { ref arguments, seed, .. } = *self;
        let control_planes = usize::from(arguments.control_planes);
        let began = Instant::now();
        let testbed = Testbed::up(arguments.size(), &self.programs)?;
        eprintln!("{} hosts are up after {:.1} s", testbed.hosts.len(), began.elapsed().as_secs_f32());
        steps.retain(|step| step.fault.is_possible(&testbed, control_planes));
        arguments.check_names(&steps)?;
        pods::begin(&testbed)?;
        let admin = chaos::credentials(&testbed, control_planes)?;
        let changes = Changes::start(admin.first().context("at least one control plane is required")?).await?;
        let has_faults = steps.iter().any(|step| step.fault != Fault::Nothing);
        let absences = has_faults.then(|| Outages::start(&testbed, control_planes, seed));
        let pause = Duration::from_millis(arguments.client_pause_ms);
        let mut outcome = runner::run(&testbed, control_planes, seed, &steps, limit, pause).await?;
        match absences.map(Outages::stop).transpose() {
            Ok(absences) => {
                outcome.outages = absences.unwrap_or_default();
                outcome.violations.extend(outages::check(&outcome.outages));
            }
            Err(error) => outcome.violations.push(format!("the testbed failed during a worker outage: {error:#}")),
        }
        if !outcome.violations.is_empty() {
            logs::keep(&testbed, &arguments.report.join("logs"))?;
        }
        outcome.changes = changes.stop().await;
        // Save now, because the pod check can take minutes.
        self.save(Some(&outcome))?;
        outcome.pods = Some(pods::check(&testbed, !arguments.sim));
        self.save(Some(&outcome))?;
        Ok(outcome.violations.is_empty() && outcome.pods.as_ref().is_none_or(Vec::is_empty))
    }

    fn save(&self, stress: Option<&Outcome>) -> anyhow::Result<()> {
        let mut markdown = stress.map(Outcome::markdown).unwrap_or_default();
        let mut html = stress.map_or_else(|| "<!doctype html><meta charset=utf-8>".to_owned(), Outcome::html);
        if !self.verdicts.is_empty() {
            let scenarios = availability::markdown(self.seed, &self.verdicts);
            html += &format!("<pre>{}</pre>", scenarios.replace('&', "&amp;").replace('<', "&lt;"));
            markdown.insert_str(0, &scenarios);
        }
        let directory = &self.arguments.report;
        std::fs::create_dir_all(directory)?;
        std::fs::write(directory.join("chaos.md"), markdown)?;
        Ok(std::fs::write(directory.join("chaos.html"), html)?)
    }
}
