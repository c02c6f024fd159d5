//! `kubus-scheduler`: one replica of the scheduler.

use crate::configuration;
use crate::replica::{self, LEASE};
use anyhow::Context;
use clap::Parser;
use kubus_client::election::ElectionConfig;
use kubus_client::{Bus, Credentials};
use std::path::PathBuf;
use std::pin::pin;
use tokio::signal::unix::{SignalKind, signal};

/// Finds a node for each pod that has none.
#[derive(Parser)]
#[command(name = "kubus-scheduler", version = kubus_proto::VERSION)]
struct Arguments {
    /// File that lets this process onto the bus.
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// A KubeSchedulerConfiguration whose profiles say how pods are placed; without it there is `default-scheduler`
    #[arg(long, value_name = "FILE", env = "KUBUS_SCHEDULER_CONFIG")]
    config: Option<PathBuf>,
}

/// Runs `kubus-scheduler` with the arguments of this process.
pub fn main() -> anyhow::Result<()> {
    kubus_client::process::run("info", Box::pin(run()))
}

async fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let profiles = configuration::load(arguments.config.as_deref())?;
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
    tracing::info!(identity = bus.identity(), version = kubus_proto::VERSION, "on the bus");
    kubus_client::metrics::spawn_server(&bus);
    let election = ElectionConfig::new(LEASE, bus.identity());
    replica::run(&bus, election, profiles, shutdown).await.context("the scheduler cannot go on")
}
