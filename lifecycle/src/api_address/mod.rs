//! The API's virtual IP. The control planes whose gateways serve compete for a Lease, and its holder has the address.

mod interface;

use super::Home;
use super::progress::step;
use super::spec::{ClusterSpec, GATEWAY_PORT};
use anyhow::{Context, ensure};
use kubus_client::election::{self, ElectionConfig};
use kubus_client::internal::arp::Interface;
use kubus_client::{Bus, Credentials};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const LEASE: &str = "kubus-api-address";
/// Short, because clients are cut off until it ends. It may start again after the election of a Raft leader.
const LEASE_MS: u64 = 800;
const RENEW_MS: u64 = 200;
/// How long the address outlasts the Lease, so that one slow write does not remove it. If another host has taken it
/// meanwhile, that host's first announcements last longer.
const GRACE: Duration = Duration::from_secs(1);
/// How often the address's lifetime is extended and the gateway is probed.
const INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A new holder announces the address at each of its first rounds, in case a frame is lost, and then every so many.
const FIRST_ANNOUNCEMENTS: u64 = 5;
const ANNOUNCE_EVERY: u64 = 10;
/// The consecutive failures to set the address after which another host should try.
const FAILURES_LIMIT: u32 = 2;
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long `kubus up` waits for the address.
const START_TIMEOUT: Duration = Duration::from_secs(15);

impl ClusterSpec {
    /// Where a control plane serves the API while it holds the virtual IP. The port is the same on every host.
    pub fn api_address(&self) -> Option<SocketAddrV4> {
        self.network.api_address.filter(|_| self.is_control_plane()).map(|ip| SocketAddrV4::new(ip, GATEWAY_PORT))
    }

    /// Applies `--api-address`, whose unspecified address turns it off.
    pub(super) fn change_api_address(&mut self, wanted: Option<Ipv4Addr>) -> anyhow::Result<()> {
        let Some(ip) = wanted else { return Ok(()) };
        self.network.api_address = (!ip.is_unspecified()).then_some(ip);
        if self.network.api_address.is_some() {
            ensure!(!self.is_on_one_machine(), "--api-address: a cluster without --address has only one host");
            ensure!(self.is_control_plane(), "--api-address: this host is a worker; set it on the control planes");
            let is_free = self.control_planes.iter().all(|one| one.address != ip);
            ensure!(is_free, "--api-address: {ip} belongs to a control plane; choose an address that no host has");
        }
        Ok(())
    }
}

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
    let served = async {
        while !responds(address.into()).await {
            sleep(Duration::from_millis(RENEW_MS)).await;
        }
    };
    match timeout(START_TIMEOUT, served).await {
        Ok(()) => progress.done(format!("The API is at https://{address}")),
        Err(_) => eprintln!("Warning: nothing responds at {address} yet; see {}", home.log("supervisor").display()),
    }
}

/// Whether a gateway reacts to a connection. The kernel accepts one even for a frozen process.
async fn responds(address: std::net::SocketAddr) -> bool {
    let probe = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.shutdown().await?;
        stream.read(&mut [0]).await
    };
    matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_)))
}

/// Competes for the address until it is dropped.
pub async fn follow(spec: ClusterSpec, home: Home) {
    let mut printed = String::new();
    loop {
        let Err(error) = compete(&spec, &home).await else { return };
        if format!("{error:#}") != printed {
            printed = format!("{error:#}");
            eprintln!("Not holding the API address: {printed}");
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Returns an error once this host must not have the address, and then releases the Lease.
async fn compete(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let (Some(address), Some(replica), Some(port)) = (spec.api_address(), spec.replica(), spec.gateways.first()) else {
        return Ok(());
    };
    check(spec)?;
    let (interface, gateway) = (interface::of(spec.address)?, (spec.address, *port).into());
    // A component's requests do not wait behind those of users.
    let file = home.credentials(&format!("controllers-{replica}"));
    let bus = Bus::connect_renewing(&Credentials::load(&file)?, &file).await;
    while !responds(gateway).await {
        sleep(Duration::from_millis(RENEW_MS)).await;
    }
    let config = ElectionConfig::new(LEASE, spec.address.to_string());
    let election = election::start(&bus, ElectionConfig { lease_ms: LEASE_MS, renew_ms: RENEW_MS, ..config });
    let failure = async {
        while responds(gateway).await {
            sleep(INTERVAL).await;
        }
        anyhow::anyhow!("this host's gateway does not respond")
    };
    let error = tokio::select! {
        error = failure => error,
        error = hold_while_leading(&interface, address, election.leads()) => error,
    };
    // It fails if this host did not have the address.
    _ = interface::release(&interface, *address.ip()).await;
    election.resign().await;
    Err(error)
}

async fn hold_while_leading(
    interface: &Interface,
    address: SocketAddrV4,
    mut leads: watch::Receiver<bool>,
) -> anyhow::Error {
    let ip = *address.ip();
    while leads.wait_for(|leads| *leads).await.is_ok() {
        eprintln!("Holding the API address {ip} on {}", interface.name);
        let loss = async {
            while leads.wait_for(|leads| !*leads).await.is_ok()
                && timeout(GRACE, leads.wait_for(|leads| *leads)).await.is_ok_and(|regained| regained.is_ok())
            {
            }
        };
        tokio::select! {
            error = hold(interface, ip) => return error,
            () = loss => {}
        }
        eprintln!("Giving up the API address {ip}: the Lease could not be renewed");
        // Otherwise its lifetime ends.
        _ = interface::release(interface, ip).await;
    }
    anyhow::anyhow!("the election ended")
}

async fn hold(interface: &Interface, ip: Ipv4Addr) -> anyhow::Error {
    let (mut round, mut failures) = (0, 0);
    loop {
        let is_due = round < FIRST_ANNOUNCEMENTS || round.is_multiple_of(ANNOUNCE_EVERY);
        let held = interface::hold(interface, ip)
            .await
            .and_then(|()| if is_due { interface::announce(interface, ip) } else { Ok(()) });
        match held {
            Ok(()) => failures = 0,
            Err(error) if failures == FAILURES_LIMIT => return error.context(format!("cannot use {}", interface.name)),
            Err(_) => failures += 1,
        }
        round += 1;
        sleep(INTERVAL).await;
    }
}
