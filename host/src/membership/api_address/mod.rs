//! The API's virtual IP. The control planes whose gateways serve compete for a Lease, and its holder has the address.

mod clients;
mod complaints;
mod decision;
mod interface;
mod lease;
mod load;
mod probe;

pub use probe::{check_unused, is_neighbor, wait_until_unused};

use crate::Home;
use crate::config::spec::{ClusterSpec, ControlPlane};
use crate::membership::link;
use crate::progress::step;
use anyhow::{Context, ensure};
use clients::Clients;
use decision::{ACCEPT_TIMEOUT, HOLD_LIMIT};
use futures::future::join_all;
use kubus_client::{Bus, Credentials};
use kubus_os::arp::Interface;
use kubus_os::starvation::stretch;
use lease::{Candidate, RETRY_INTERVAL};
use load::Load;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a holder that is cut off keeps the address without a renewal. If another host has taken it meanwhile, that
/// host's first announcements last longer.
const ISOLATION_LIMIT: Duration = Duration::from_millis(1_600);
/// The kernel removes the address after this time, so a holder that crashes or freezes does not keep it.
const LIFETIME: Duration = Duration::from_secs(3);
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
            sleep(RETRY_INTERVAL).await;
        }
    };
    match timeout(START_TIMEOUT, served).await {
        Ok(()) => progress.done(format!("The API is at https://{address}")),
        Err(_) => eprintln!("Warning: nothing responds at {address} yet; see {}", home.log("supervisor").display()),
    }
}

/// Whether a gateway reacts to a connection. The kernel accepts one even for a frozen process.
async fn responds(address: SocketAddr) -> bool {
    matches!(timeout(PROBE_TIMEOUT, probe(address)).await, Ok(Ok(_)))
}

async fn probe(address: SocketAddr) -> std::io::Result<usize> {
    link::reaction(TcpStream::connect(address).await?).await
}

/// Competes for the address until it is dropped.
pub async fn follow(spec: ClusterSpec, home: Home) {
    let load = Load::default();
    let attempts = async {
        let mut printed = String::new();
        while let Err(error) = compete(&spec, &home, &load).await {
            if format!("{error:#}") != printed {
                printed = format!("{error:#}");
                eprintln!("Not holding the API address: {printed}");
            }
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::select! {
        // A stall must be known before the timeouts that it has caused.
        biased;
        () = load.measure() => {}
        () = attempts => {}
    }
}

/// Returns an error once this host must not have the address, and then releases the Lease.
async fn compete(spec: &ClusterSpec, home: &Home, load: &Load) -> anyhow::Result<()> {
    let (Some(address), Some(replica), Some(port)) = (spec.api_address(), spec.replica(), spec.gateways.first()) else {
        return Ok(());
    };
    check(spec)?;
    let interface = interface::of(spec.address)?;
    let gateway = SocketAddr::new(spec.address, *port);
    // A component's requests do not wait behind those of users.
    let file = home.credentials(&format!("controllers-{replica}"));
    let bus = Bus::connect_renewing(&Credentials::load(&file)?, &file).await;
    while !responds(gateway).await {
        sleep(RETRY_INTERVAL).await;
    }
    let clients = Clients::default();
    let mut candidate = Candidate::new(bus, home.clone(), spec.address, address.into(), &clients);
    let (sender, renewed) = watch::channel(None);
    let holder = Holder {
        home,
        interface: &interface,
        ip: *address.ip(),
        port: address.port(),
        load,
        clients: &clients,
        renewed,
    };
    let error = tokio::select! {
        () = gateway_failure(gateway, load) => anyhow::anyhow!("this host's gateway does not respond"),
        error = holder.run() => error,
        () = candidate.compete(gateway, &sender) => anyhow::anyhow!("the election ended"),
    };
    // It fails if this host did not have the address.
    _ = interface::release(&interface, *address.ip()).await;
    candidate.resign().await;
    Err(error)
}

/// Returns when the gateway refuses a connection, or does not react in time.
async fn gateway_failure(gateway: SocketAddr, load: &Load) {
    loop {
        let asked = Instant::now();
        let mut response = std::pin::pin!(probe(gateway));
        let mut result = timeout(PROBE_TIMEOUT, &mut response).await;
        if result.is_err() && load.is_high() {
            result = timeout_at(asked + HOLD_LIMIT, response).await;
        }
        load.record(asked);
        if !matches!(result, Ok(Ok(_))) {
            return;
        }
        sleep(INTERVAL).await;
    }
}

/// Has the address while this host has the Lease.
struct Holder<'a> {
    home: &'a Home,
    interface: &'a Interface,
    ip: Ipv4Addr,
    port: u16,
    load: &'a Load,
    clients: &'a Clients,
    /// See [`Candidate::compete`].
    renewed: watch::Receiver<Option<Instant>>,
}

impl Holder<'_> {
    fn address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.ip, self.port)
    }

    async fn run(&self) -> anyhow::Error {
        let mut renewed = self.renewed.clone();
        while renewed.changed().await.is_ok() {
            // The response to an older renewal may have waited while this process was frozen.
            if renewed.borrow().is_none_or(|sent| sent.elapsed() > stretch(LIFETIME).min(HOLD_LIMIT)) {
                continue;
            }
            eprintln!("Holding the API address {} on {}", self.ip, self.interface.name);
            let reason = tokio::select! {
                biased;
                reason = self.loss() => reason,
                never = self.clients.follow(self.address(), INTERVAL) => never,
                lapse = self.extend() => match lapse {
                    Ok(()) => "this host stalled for longer than its lifetime",
                    Err(error) => return error.context(format!("cannot use {}", self.interface.name)),
                },
            };
            // Otherwise its lifetime ends.
            _ = interface::release(self.interface, self.ip).await;
            // Afterwards, since it blocks while the disk hangs.
            eprintln!("Giving up the API address {}: {reason}", self.ip);
            renewed.mark_unchanged();
        }
        anyhow::anyhow!("the election ended")
    }

    /// Returns why the address must go.
    async fn loss(&self) -> &'static str {
        let mut renewed = self.renewed.clone();
        loop {
            let Some(sent) = *renewed.borrow_and_update() else { return "another host has the Lease" };
            let isolation = async {
                tokio::time::sleep_until(sent + stretch(ISOLATION_LIMIT - ACCEPT_TIMEOUT)).await;
                // A refused connection ends the probe at once, and a new leader may yet accept the renewal.
                while tokio::join!(self.reaches_majority(), sleep(stretch(ACCEPT_TIMEOUT))).0 {}
                "the Lease could not be renewed, and most control planes cannot be reached"
            };
            // Not stretched, since the standbys rely on it.
            let expiry = timeout_at(sent + HOLD_LIMIT, isolation);
            tokio::select! {
                biased;
                Ok(()) = renewed.changed() => {}
                reason = expiry => return reason.unwrap_or("the Lease could not be renewed"),
            }
        }
    }

    /// Whether late renewals are due to load, and not to a partition or to hosts that are down.
    async fn reaches_majority(&self) -> bool {
        let Ok(spec) = ClusterSpec::existing(self.home) else { return false };
        // Without routes, this host's gateway and supervisor move to another NATS server.
        let reaches = |member: ControlPlane| async move {
            join_all([member.route, member.client].map(|port| lease::accepts((member.address, port).into())))
                .await
                .contains(&true)
        };
        let probes = spec.control_planes.iter().copied().map(reaches);
        join_all(probes).await.into_iter().filter(|accepts| *accepts).count() > spec.control_planes.len() / 2
    }

    /// Adds the address and extends its lifetime. It returns if that was too late, since another host may have it now.
    async fn extend(&self) -> anyhow::Result<()> {
        let mut expiry = Instant::now() + LIFETIME;
        let mut round: u64 = 0;
        let mut failures = 0;
        while Instant::now() < expiry {
            let began = Instant::now();
            let lifetime = if self.load.is_high() { HOLD_LIMIT } else { LIFETIME };
            let held = interface::hold(self.interface, self.ip, lifetime).await;
            self.load.record(began);
            // Without a current Lease, an announcement could take the clients from a new holder.
            let has_lease = self.renewed.borrow().is_some_and(|sent| sent.elapsed() < ISOLATION_LIMIT);
            let is_due =
                round == 0 || (has_lease && (round < FIRST_ANNOUNCEMENTS || round.is_multiple_of(ANNOUNCE_EVERY)));
            match held.and_then(|()| if is_due { interface::announce(self.interface, self.ip) } else { Ok(()) }) {
                Ok(()) => {
                    expiry = began + lifetime;
                    failures = 0;
                }
                Err(error) if failures == FAILURES_LIMIT => return Err(error),
                Err(_) => failures += 1,
            }
            if is_due && round < FIRST_ANNOUNCEMENTS {
                // Without this, the clients only notice later.
                _ = self.clients.reset_inherited(self.address());
            }
            round += 1;
            tokio::time::sleep_until(began + INTERVAL).await;
        }
        Ok(())
    }
}
