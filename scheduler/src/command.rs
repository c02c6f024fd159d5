//! `kubus-scheduler`: one replica of the scheduler.

use crate::configuration;
use crate::replica::{self, LEASE};
use anyhow::Context;
use clap::Parser;
use kubus_client::election::{ElectionConfig, Role};
use kubus_client::{Bus, Credentials};
use std::path::PathBuf;
use std::pin::pin;
use tokio::signal::unix::{SignalKind, signal};

const EXAMPLES: &str = "Examples:
  # Run with the default profile
  kubus-scheduler --credentials scheduler-1.json

  # Run with custom profiles and log each binding
  KUBUS_LOG=info,kubus_scheduler=debug kubus-scheduler --credentials scheduler-1.json \\
    --config profiles.yaml";

/// Assigns pending pods to nodes. Several replicas may run; only the elected leader schedules.
#[derive(Parser)]
#[command(name = "kubus-scheduler", version = kubus_proto::VERSION, after_help = EXAMPLES)]
struct Arguments {
    /// Credentials file for connecting to NATS
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// KubeSchedulerConfiguration file with scheduling profiles; without it, only `default-scheduler` is served
    #[arg(long, value_name = "FILE", env = "KUBUS_SCHEDULER_CONFIG")]
    config: Option<PathBuf>,
    /// Renew the Lease less often and take it back at once after a restart, in a cluster without other replicas
    #[arg(long)]
    sole_replica: bool,
    /// Validate the flags and the configuration file, and exit
    #[arg(long)]
    check: bool,
}

/// Runs `kubus-scheduler` with the arguments of this process.
pub fn main() -> anyhow::Result<()> {
    kubus_os::process::run("info", Box::pin(run()))
}

async fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let profiles = configuration::load(arguments.config.as_deref())?;
    if arguments.check {
        return Ok(());
    }
    let credentials = Credentials::load(&arguments.credentials)?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let mut shutdown = pin!(async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    });
    let bus = tokio::select! {
        bus = Bus::connect_renewing(&credentials, &arguments.credentials) => bus,
        () = &mut shutdown => return Ok(()),
    };
    tracing::info!(identity = bus.identity(), version = kubus_proto::VERSION, "connected to NATS");
    kubus_client::metrics::spawn_server(&bus);
    let election = ElectionConfig::new(LEASE, bus.identity());
    let role = if arguments.sole_replica { Role::Sole } else { Role::OneOfSeveral };
    replica::run(role, &bus, election, profiles, shutdown).await.context("the scheduler failed")
}
