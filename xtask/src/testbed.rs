//! `cargo xtask testbed`: test hosts that stay up for manual experiments.

use crate::{build, tools};
use clap::Subcommand;
use kubus_testbed::{Host, Size, Testbed};
use std::time::Instant;

/// The subcommands of `testbed`.
#[derive(Subcommand)]
pub enum TestbedCommand {
    /// Create the hosts and start a cluster on them
    Up {
        /// Number of hosts with an API server and a NATS server
        #[arg(long, default_value_t = 3)]
        control_planes: u8,
        /// Number of hosts that only run pods
        #[arg(long, default_value_t = 3)]
        workers: u8,
    },
    /// Show the hosts and how to reach them
    Status,
    /// Remove every testbed
    Down,
}

/// Runs a subcommand.
pub fn run(command: &TestbedCommand) -> anyhow::Result<()> {
    match command {
        TestbedCommand::Up { control_planes, workers } => {
            tools::ensure(tools::SANDBOX)?;
            let programs = build::development(&["kubus"])?;
            let started = Instant::now();
            let size =
                Size { control_planes: *control_planes, workers: *workers, has_engines: true, ..Size::default() };
            let hosts = Testbed::up(size, &programs)?.keep()?;
            eprintln!("{} hosts are up after {:.1} s", hosts.len(), started.elapsed().as_secs_f64());
            show(&hosts);
            Ok(())
        }
        TestbedCommand::Status => {
            let all = Testbed::kept()?;
            if all.is_empty() {
                eprintln!("No testbed is up; create one with: cargo xtask testbed up");
            }
            all.iter().for_each(|hosts| show(hosts));
            Ok(())
        }
        TestbedCommand::Down => {
            eprintln!("{} testbed(s) removed", Testbed::remove_kept()? + Testbed::remove_dead()?);
            Ok(())
        }
    }
}

fn show(hosts: &[Host]) {
    for host in hosts {
        println!("{:<10} {:<14} {}", host.name, host.address, host.folder.display());
    }
    if let Some(first) = hosts.first() {
        eprintln!("Next:  export KUBUS_HOME={} && kubus get nodes", first.home().display());
        eprintln!("       nsenter --net=/run/netns/{} sh    # a shell in the network of the first host", first.name);
        eprintln!("       cargo xtask testbed down");
    }
}
