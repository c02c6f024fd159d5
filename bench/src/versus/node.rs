//! A whole cluster on one machine, with its container runtime: what it costs at rest, and how fast it starts pods.

use super::kubernetes::{self, ControlPlane};
use super::workload::{Figure, Unit};
use crate::measurement::print_value;
use crate::processes::{Processes, cpu_per_operation, memory_summary};
use anyhow::Context;
use kubus_tests::testbed::command::output;
use kubus_tests::{Cluster, images, tools};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const SETTLE: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(30);
const SINGLE_PODS: usize = 7;
const BURST: usize = 40;
const CONTAINER: &str = "--image=busybox:1.36 -- sleep 1000";

/// Measures Kubus on Docker and Kubernetes on containerd `runs` times, and prints the medians.
pub async fn compare(runs: u8, alone: bool) -> anyhow::Result<()> {
    let others = Processes::all()?;
    images::ensure();
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for (run, is_kubus) in super::turns(runs, alone) {
        if is_kubus {
            println!("\nRun {run} of {runs}: Kubus");
            // The kubelet's default.
            let cluster = Cluster::up_with_variables(
                &[("KUBUS_NODE_ARGUMENTS", "--seccomp-default=false")],
                &["--auto-restart=true"],
            );
            ours.push(measure(&cluster.kubeconfig(), &others)?);
        } else {
            println!("\nRun {run} of {runs}: Kubernetes");
            let with_docker = Processes::all()?;
            let peer = ControlPlane::with_node().await?;
            theirs.push(measure(&peer.kubeconfig(), &with_docker)?);
        }
    }
    if !alone {
        kubernetes::print_versions(&["kubelet", "etcd-current", "containerd", "dockerd"])?;
        super::print_table(&ours, &theirs);
    }
    Ok(())
}

/// The cluster consists of all processes but `others`.
fn measure(kubeconfig: &Path, others: &Processes) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let mut record = |name: &str, unit: Unit, value, detail: String| {
        print_value(name, format!("{:>10}   {detail}", unit.format(value)));
        figures.push(Figure { name: name.to_owned(), unit, value });
    };
    // A process that is in both lists is no short-lived command, whose time its parent is charged for.
    let early = Processes::all()?;
    std::thread::sleep(SETTLE);
    let mut processes = Processes::all()?;
    processes.0.retain(|name, _| early.0.contains_key(name) && !others.0.contains_key(name));
    let before = processes.cpu()?;
    std::thread::sleep(IDLE);
    let (used, seconds) = (processes.cpu_since(&before)?, IDLE.as_secs());
    let milliseconds = used.values().sum::<f64>() * 1e3 / seconds as f64;
    record("Idle CPU time per second", Unit::Milliseconds, milliseconds, cpu_per_operation(&used, seconds as usize));
    let megabytes = processes.proportional_memory()? as f64 / 1e6;
    record(
        "Idle memory, as PSS",
        Unit::Megabytes,
        megabytes,
        format!("resident {}", memory_summary(&processes.memory()?)),
    );

    let (_, kubectl) = tools::versions("kubectl").into_iter().next().context("kubectl is not installed")?;
    let time = |lines: [String; 2]| {
        let started = Instant::now();
        for line in lines {
            output(Command::new(&kubectl).env("KUBECONFIG", kubeconfig).args(line.split(' ')))?;
        }
        anyhow::Ok(started.elapsed().as_secs_f64() * 1e3)
    };
    let single = |pod| time([format!("run p{pod} {CONTAINER}"), format!("wait --for=condition=Ready pod/p{pod}")]);
    let (_, median, _) = super::spread((0..SINGLE_PODS).map(single).collect::<Result<_, _>>()?);
    record("One pod Ready", Unit::Milliseconds, median, String::new());
    let create = format!("create deployment many --replicas={BURST} {CONTAINER}");
    let burst = time([create, "rollout status deployment/many --timeout=300s".to_owned()])?;
    record(&format!("{BURST} pods Ready"), Unit::Milliseconds, burst, String::new());
    Ok(figures)
}
