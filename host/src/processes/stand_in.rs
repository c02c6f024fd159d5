//! A second gateway, which shares the first one's ports while that restarts.
//!
//! Without it, the host would give up the API address. Moving that breaks every connection to it, also those of the
//! Ingress controller. The stand-in reaches the other hosts' API servers over NATS.

use crate::config::spec::ClusterSpec;
use crate::membership::link::{self, Outcome};
use crate::processes::control::RESTART_GRACE;
use crate::processes::gateway;
use crate::processes::process::{self, Process};
use crate::{Home, file_lock};
use anyhow::ensure;
use nix::fcntl::Flock;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

/// Its prefix makes `kubus down` stop it with the gateways.
pub const NAME: &str = "gateway-stand-in";
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// Runs `work`, which restarts the processes `restarted`, with a stand-in if one of them serves the API address.
pub async fn during<T>(
    spec: &ClusterSpec,
    home: &Home,
    restarted: &[String],
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let replaced = gateway::at_api_address(spec, home);
    let replaced = replaced.filter(|own| restarted.contains(&own.name) && process::running(home, &own.name).is_some());
    let Some(replaced) = replaced else { return work.await };
    let _lock = try_lock(home);
    // A restart may be what repairs this host, so it must not depend on the stand-in.
    if let Err(error) = start(home, Process { name: NAME.to_owned(), ..replaced }).await {
        eprintln!("Warning: the API address may move to another host, which breaks its connections: {error:#}");
    }
    let result = work.await;
    let stopped = stop(home).await;
    result.and_then(|value| stopped.map(|()| value))
}

/// Stops the stand-in of a command that was interrupted.
pub async fn stop_abandoned(home: &Home) -> anyhow::Result<()> {
    if process::running(home, NAME).is_some()
        && let Some(_lock) = try_lock(home)
    {
        stop(home).await?;
    }
    Ok(())
}

/// Held while the stand-in is needed.
fn try_lock(home: &Home) -> Option<Flock<File>> {
    file_lock::try_lock(&home.run_directory().join(format!("{NAME}.lock")))
}

async fn start(home: &Home, mut stand_in: Process) -> anyhow::Result<()> {
    // An interrupted command may have left one.
    stop(home).await?;
    // On the shared ports, either gateway could respond.
    let own_address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    stand_in.arguments.push(format!("--listen={own_address}"));
    process::start(home, &stand_in)?;
    let deadline = Instant::now() + START_TIMEOUT;
    while link::exchange(own_address).await != Outcome::Open {
        let is_starting = process::running(home, NAME).is_some() && Instant::now() < deadline;
        ensure!(is_starting, "{NAME} did not start; see {}", home.log(NAME).display());
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn stop(home: &Home) -> anyhow::Result<()> {
    let home = home.clone();
    tokio::task::spawn_blocking(move || process::stop(&home, &[NAME.to_owned()], RESTART_GRACE)).await?
}
