//! A whole cluster on one machine, with its container runtime: what it costs at rest, and how fast it starts pods.

use super::kubernetes::{self, ControlPlane};
use super::nomad::Nomad;
use super::workload::{Figure, Unit};
use crate::measurement::print_value;
use crate::processes::{Processes, cpu_per_operation, memory_summary};
use anyhow::Context;
use kubus_tests::testbed::command::output;
use kubus_tests::{Cluster, images, tools};
use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

const SETTLE: Duration = Duration::from_secs(20);
const SINGLE_PODS: usize = 7;
const BURST: usize = 40;
const CONTAINER: &str = "--image=busybox:1.36 -- sleep 1000";

/// An orchestrator to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum System {
    #[value(skip)]
    Kubus,
    Kubernetes,
    Nomad,
}

/// One that has been started. Dropping it stops it.
enum Running {
    Kubus(Cluster),
    Kubernetes(Box<ControlPlane>),
    Nomad(Nomad),
}

/// Measures Kubus and each of `peers` `runs` times, resting for `idle`, and prints the medians.
pub async fn compare(runs: u8, peers: &[System], idle: Duration) -> anyhow::Result<()> {
    let without_docker = Processes::all()?;
    images::ensure();
    let turns = turns(runs, peers);
    let mut figures: BTreeMap<(System, u8), Vec<Figure>> = BTreeMap::new();
    // Docker keeps memory after it has run containers, so every system rests before any starts them.
    for &(system, run) in &turns {
        println!("\nRun {run} of {runs}: {system:?} at rest for {} s", idle.as_secs());
        let with_docker = Processes::all()?;
        let others = if system == System::Kubernetes { &with_docker } else { &without_docker };
        let _running = Running::start(system).await?;
        figures.insert((system, run), measure_rest(others, idle)?);
    }
    for &(system, run) in &turns {
        println!("\nRun {run} of {runs}: {system:?} starts pods");
        figures.entry((system, run)).or_default().extend(measure_starts(&Running::start(system).await?)?);
    }
    let mut take = |system| (1..=runs).filter_map(|run| figures.remove(&(system, run))).collect::<Vec<_>>();
    let ours = take(System::Kubus);
    for &peer in peers {
        let binaries: &[&str] =
            if peer == System::Nomad { &["nomad", "dockerd"] } else { &["kubelet", "etcd-current", "containerd"] };
        println!();
        kubernetes::print_versions(binaries)?;
        super::print_table(&format!("{peer:?}"), &ours, &take(peer));
    }
    Ok(())
}

/// Each system with the number of its run. Every other run reverses their order.
fn turns(runs: u8, peers: &[System]) -> Vec<(System, u8)> {
    let mut order = [&[System::Kubus], peers].concat();
    let mut turns = Vec::new();
    for run in 1..=runs {
        turns.extend(order.iter().map(|system| (*system, run)));
        order.reverse();
    }
    turns
}

impl Running {
    async fn start(system: System) -> anyhow::Result<Self> {
        // The kubelet's default.
        let variables = [("KUBUS_NODE_ARGUMENTS", "--seccomp-default=false")];
        Ok(match system {
            System::Kubus => Self::Kubus(Cluster::up_with_variables(&variables, &["--auto-restart=true"])),
            System::Kubernetes => Self::Kubernetes(Box::new(ControlPlane::with_node().await?)),
            System::Nomad => Self::Nomad(Nomad::start()?),
        })
    }

    /// Starts one pod, or a Deployment of several, and waits until all are ready.
    fn run(&self, name: &str, count: usize) -> anyhow::Result<()> {
        let kubeconfig = match self {
            Self::Kubus(cluster) => cluster.kubeconfig(),
            Self::Kubernetes(plane) => plane.kubeconfig(),
            Self::Nomad(nomad) => return nomad.run(name, count),
        };
        let lines = if count == 1 {
            [format!("run {name} {CONTAINER}"), format!("wait --for=condition=Ready pod/{name}")]
        } else {
            let create = format!("create deployment {name} --replicas={count} {CONTAINER}");
            [create, format!("rollout status deployment/{name} --timeout=300s")]
        };
        let (_, kubectl) = tools::versions("kubectl").into_iter().next().context("kubectl is not installed")?;
        for line in lines {
            output(Command::new(&kubectl).env("KUBECONFIG", &kubeconfig).args(line.split(' ')))?;
        }
        Ok(())
    }
}

fn figure(name: &str, unit: Unit, value: f64, detail: &str) -> Figure {
    print_value(name, format!("{:>10}   {detail}", unit.format(value)));
    Figure { name: name.to_owned(), unit, value }
}

/// The cluster consists of all processes but `others`.
pub(super) fn measure_rest(others: &Processes, idle: Duration) -> anyhow::Result<Vec<Figure>> {
    // A process that is in both lists is no short-lived command, whose time its parent is charged for.
    let early = Processes::all()?;
    std::thread::sleep(SETTLE);
    let mut processes = Processes::all()?;
    processes.0.retain(|name, _| early.0.contains_key(name) && !others.0.contains_key(name));
    let cpu_before = processes.cpu()?;
    let written_before = processes.written_bytes()?;
    std::thread::sleep(idle);
    let used = processes.cpu_since(&cpu_before)?;
    let written = processes.written_bytes()? - written_before;
    let milliseconds = used.values().sum::<f64>() * 1e3 / idle.as_secs_f64();
    let cpu_shares = cpu_per_operation(&used, idle.as_secs() as usize);
    let memory = processes.proportional_memory()?;
    let megabytes = memory.values().sum::<u64>() as f64 / 1e6;
    Ok(vec![
        figure("Idle CPU time per second", Unit::Milliseconds, milliseconds, &cpu_shares),
        figure("Idle memory, as PSS", Unit::Megabytes, megabytes, &memory_summary(&memory)),
        figure("Idle disk writes per second", Unit::Bytes, written as f64 / idle.as_secs_f64(), ""),
    ])
}

fn measure_starts(running: &Running) -> anyhow::Result<Vec<Figure>> {
    let time = |name: &str, count| {
        let started = Instant::now();
        running.run(name, count).map(|()| started.elapsed().as_secs_f64() * 1e3)
    };
    let singles = (0..SINGLE_PODS).map(|pod| time(&format!("p{pod}"), 1)).collect::<Result<_, _>>()?;
    let (_, median, _) = super::spread(singles);
    Ok(vec![
        figure("One pod Ready", Unit::Milliseconds, median, ""),
        figure(&format!("{BURST} pods Ready"), Unit::Milliseconds, time("many", BURST)?, ""),
    ])
}
