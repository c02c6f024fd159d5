//! What a highly available control plane without nodes costs at rest.

use super::kubernetes::{self, ControlPlane};
use super::node::measure_rest;
use crate::processes::Processes;
use kubus_tests::cluster::program;
use kubus_tests::testbed::{Size, Testbed};
use std::time::Duration;

const REPLICAS: u8 = 3;

/// Measures each system `runs` times for `span`, and prints the medians.
pub async fn compare(runs: u8, alone: bool, span: Duration) -> anyhow::Result<()> {
    kubus_tests::require::sandbox();
    let others = Processes::all()?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for (run, is_kubus) in super::turns(runs, alone) {
        if is_kubus {
            println!("\nRun {run} of {runs}: Kubus");
            let _running = hosts_with_api_address()?;
            ours.push(measure_rest(&others, span)?);
        } else {
            println!("\nRun {run} of {runs}: Kubernetes");
            let _running = ControlPlane::with_standbys(REPLICAS).await?;
            theirs.push(measure_rest(&others, span)?);
        }
    }
    if !alone {
        kubernetes::print_versions(&["kube-apiserver", "etcd-current"])?;
        super::print_table("Kubernetes", &ours, &theirs);
    }
    Ok(())
}

fn hosts_with_api_address() -> anyhow::Result<Testbed> {
    let size = Size { control_planes: REPLICAS, ..Size::default() };
    let testbed = Testbed::without_cluster(size, &program("kubus").with_file_name(""))?;
    let first = &testbed.hosts[0];
    let [a, b, c, _] = first.address.octets();
    let address = format!("--address={}", first.address);
    let api_address = format!("--api-address={a}.{b}.{c}.100");
    first.kubus(&["up", "--runtime=sim", "--nodes=0", "--disable=ingress", &address, &api_address])?;
    for host in &testbed.hosts[1..] {
        let line = first.kubus(&["token", "create", "--control-plane"])?;
        host.kubus(&line.split_whitespace().skip(1).chain(["--no-node"]).collect::<Vec<_>>())?;
    }
    Ok(testbed)
}
