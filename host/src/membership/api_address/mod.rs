//! The API's virtual IP. The supervisors of the control planes elect its holder.

mod clients;
mod election;
mod holder;
mod interface;
mod lease;
mod probe;
mod split;
mod status;

pub use probe::{check_unused, is_neighbor, wait_until_unused};
pub use status::status;

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::membership::link::{self, Outcome};
use crate::progress::step;
use anyhow::{Context, ensure};
use clients::Clients;
use election::Election;
use holder::Holder;
use kubus_client::{Bus, Credentials};
use kubus_liveness::ALERT_INTERVAL;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How often the Lease is read, the holder extends the address's lifetime, and a standby probes the address.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause of a host that cannot hold the address, in which another takes it.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long `kubus up` waits for the address.
const START_TIMEOUT: Duration = Duration::from_secs(15);

/// Fails if this host cannot hold the address.
pub fn check(spec: &ClusterSpec) -> anyhow::Result<()> {
    let Some(address) = spec.api_address() else { return Ok(()) };
    let (ip, interface) = (address.ip(), interface::of(spec.address).context("--api-address")?);
    let (name, subnet) = (&interface.name, interface.address.trunc());
    ensure!(nix::unistd::geteuid().is_root(), "--api-address: only root can add {ip} to {name}; use sudo");
    ensure!(
        interface.has_room_for((*ip).into()),
        "--api-address: {ip} is not a host address in {subnet}, the subnet of {name}, so ARP cannot move it"
    );
    Ok(())
}

/// Waits until some control plane has the address. The host is up even if none does.
pub async fn wait(spec: &ClusterSpec, home: &Home) {
    let Some(address) = spec.api_address() else { return };
    let progress = step(format!("Waiting for a control plane to hold {}", address.ip()));
    match timeout(START_TIMEOUT, wait_for_gateway(address.into())).await {
        Ok(()) => progress.done(format!("The API is at https://{address}")),
        Err(_) => eprintln!("Warning: nothing responds at {address} yet; see {}", home.log("supervisor").display()),
    }
}

async fn wait_for_gateway(address: SocketAddr) {
    while link::exchange(address).await != Outcome::Open {
        sleep(ALERT_INTERVAL).await;
    }
}

/// Competes for the address until it is dropped.
pub async fn follow(spec: ClusterSpec, home: Home) {
    let mut printed = String::new();
    while let Err(error) = compete(&spec, &home).await {
        if format!("{error:#}") != printed {
            printed = format!("{error:#}");
            eprintln!("Not holding the API address: {printed}");
        }
        sleep(RETRY_DELAY).await;
        split::wait_for_end(&home).await;
    }
}

/// Returns an error once this host cannot have the address, and then releases the Lease.
async fn compete(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let (Some(address), Some(id), Some(port)) = (spec.api_address(), spec.replica(), spec.gateways.first()) else {
        return Ok(());
    };
    check(spec)?;
    let interface = interface::of(spec.address)?;
    // A component's requests do not wait behind those of users.
    let file = home.credentials(&format!("controllers-{id}"));
    let bus = Bus::connect_renewing(&Credentials::load(&file)?, &file).await;
    wait_for_gateway(SocketAddr::new(spec.address, *port)).await;
    let clients = Clients::default();
    let mut election = Election::new(&bus, home, id, spec.advertised_address().to_string(), &clients);
    let (sender, confirmation) = watch::channel(None);
    let holder = Holder { interface: &interface, address, clients: &clients, confirmation };
    let error = tokio::select! {
        error = holder.run() => error,
        () = election.run(address.into(), &sender) => anyhow::anyhow!("the election ended"),
        () = split::wait_for_start(home, &bus, sender.subscribe()) => {
            anyhow::anyhow!("a cluster that was recovered without this host has it; see: kubus status")
        }
    };
    // It fails if this host did not have the address.
    _ = interface::release(&interface, *address.ip()).await;
    election.resign().await;
    Err(error)
}
