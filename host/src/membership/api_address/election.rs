//! Reads the Lease and the liveness table, probes the address, and executes what [`kubus_liveness::address`] decides.

use super::INTERVAL;
use super::clients::Clients;
use super::lease::AddressLease;
use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::membership::link::{self, LARGE_BYTES};
use crate::membership::members;
use futures::future::{FutureExt, select_ok};
use kubus_client::Bus;
use kubus_liveness::address::{Action, Candidate, HOLD_LIMIT, Holder, Observed};
use kubus_liveness::{ALERT_INTERVAL, ATTEMPTS, SILENCE, Table};
use kubus_os::starvation::stretch;
use std::net::SocketAddr;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// When the last request that confirmed this host as the holder was sent. `None` if another host has the Lease.
pub type Confirmation = Option<Instant>;

/// The probes of the address while one other host holds it.
#[derive(Clone, Default)]
struct Probes {
    /// Empty while no other host does.
    holder: String,
    is_reachable: Option<bool>,
}

pub struct Election<'a> {
    bus: Bus,
    home: &'a Home,
    id: u64,
    identity: String,
    clients: &'a Clients,
    lease: AddressLease,
    candidate: Candidate,
    started: Instant,
}

impl<'a> Election<'a> {
    pub fn new(bus: &Bus, home: &'a Home, id: u64, identity: String, clients: &'a Clients) -> Self {
        let bus = bus.with_deadline(HOLD_LIMIT);
        let lease = AddressLease::new(&bus);
        Self { bus, home, id, identity, clients, lease, candidate: Candidate::new(id), started: Instant::now() }
    }

    /// Never returns.
    pub async fn run(&mut self, address: SocketAddr, confirmation: &watch::Sender<Confirmation>) {
        let probes = watch::Sender::new(Probes::default());
        let rounds = async {
            let mut changes = probes.subscribe();
            let mut clients = self.clients.subscribe();
            loop {
                let began = Instant::now();
                // After a failure, the next round tries again.
                let is_calm = self.round(&probes, confirmation).await.unwrap_or(false);
                // A standby's probes end its pause.
                let interval = if confirmation.borrow().is_some() { INTERVAL } else { 2 * INTERVAL };
                sleep_until(began + stretch(ALERT_INTERVAL)).await;
                tokio::select! {
                    () = sleep_until(began + stretch(interval).min(HOLD_LIMIT / 4)), if is_calm => {}
                    _ = changes.changed(), if is_calm => {}
                    _ = clients.changed(), if is_calm => {}
                    else => {}
                }
            }
        };
        tokio::join!(keep_probing(address, &probes), rounds);
    }

    /// Returns whether the next round can wait.
    async fn round(
        &mut self,
        probes: &watch::Sender<Probes>,
        confirmation: &watch::Sender<Confirmation>,
    ) -> anyhow::Result<bool> {
        let began = Instant::now();
        self.lease.read().await?;
        let is_own = self.lease.holder() == self.identity;
        let other = if is_own { "" } else { self.lease.holder() };
        if probes.borrow().holder != other {
            probes.send_replace(Probes { holder: other.to_owned(), is_reachable: None });
        }
        // Before the table is read, which may take long.
        confirmation.send_replace(is_own.then_some(began));
        let table = if is_own { Table::default() } else { members::liveness(&self.bus).await? };
        let is_reachable = probes.borrow().is_reachable;
        let observed = self.observed(is_reachable)?;
        match self.candidate.step(&table, &observed, self.started.elapsed()) {
            Action::Keep if self.lease.clients() == self.clients.list() => {}
            Action::Keep | Action::Renew => self.lease.write(&self.identity, &self.clients.list()).await?,
            Action::Take => {
                let sent = Instant::now();
                let inherited = self.lease.clients().to_owned();
                self.clients.inherit(&inherited);
                self.lease.write(&self.identity, &inherited).await?;
                confirmation.send_replace(Some(sent));
            }
            Action::Stand { complains } if complains != observed.complainants.contains(&self.id) => {
                if complains {
                    eprintln!("{} does not respond at the API's address", self.lease.holder());
                }
                self.lease.set_complaint(&self.identity, complains).await?;
            }
            Action::Stand { .. } => {}
        }
        Ok(is_reachable != Some(false) && !table.is_in_doubt() && !self.candidate.is_confirming())
    }

    fn observed(&self, is_reachable: Option<bool>) -> anyhow::Result<Observed> {
        let control_planes = ClusterSpec::existing(self.home)?.control_planes;
        let id_of = |identity: &str| {
            if identity == self.identity {
                return Some(self.id);
            }
            // A host whose join has failed may have left an older entry.
            let entries = control_planes.iter().filter(|entry| entry.address.to_string() == identity);
            entries.map(|entry| entry.id).filter(|id| *id != self.id).max()
        };
        let holder = match self.lease.holder() {
            "" => Holder::Nobody,
            identity => id_of(identity).map_or(Holder::Stranger, Holder::Member),
        };
        let complainants = self.lease.complainants().filter_map(id_of).collect();
        Ok(Observed { holder, unchanged: self.lease.unchanged(), complainants, is_reachable })
    }

    /// Lets another host take over at once. If this fails, the others notice that the address is gone.
    pub async fn resign(&mut self) {
        let release = async {
            if self.lease.read().await.is_ok() && self.lease.holder() == self.identity {
                _ = self.lease.write("", &self.clients.list()).await;
            }
        };
        _ = timeout(SILENCE, release).await;
    }
}

async fn keep_probing(address: SocketAddr, probes: &watch::Sender<Probes>) {
    let mut changes = probes.subscribe();
    loop {
        let holder = changes.borrow_and_update().holder.clone();
        let probing = async {
            loop {
                let began = Instant::now();
                let is_reachable = Some(probe(address).await);
                probes
                    .send_if_modified(|known| std::mem::replace(&mut known.is_reachable, is_reachable) != is_reachable);
                sleep_until(began + stretch(INTERVAL)).await;
            }
        };
        tokio::select! {
            biased;
            _ = changes.wait_for(|probes| probes.holder != holder) => {}
            () = probing, if !holder.is_empty() => {}
        }
    }
}

/// Whether a gateway reacts at `address`. The packets are full, so one behind an MTU black hole does not.
async fn probe(address: SocketAddr) -> bool {
    let limit = stretch(SILENCE);
    let attempt = async |number: u32| {
        sleep(limit / ATTEMPTS * number).await;
        let mut stream = TcpStream::connect(address).await?;
        // A host that is still giving up the address reaches its own gateway.
        if stream.local_addr()?.ip() == address.ip() {
            return Err(std::io::ErrorKind::AddrInUse.into());
        }
        // The gateway may reset the connection, since this is no TLS.
        _ = stream.write_all(&[0; LARGE_BYTES]).await;
        _ = link::reaction(stream).await;
        std::io::Result::Ok(())
    };
    matches!(timeout(limit, select_ok((0..ATTEMPTS).map(|number| attempt(number).boxed()))).await, Ok(Ok(_)))
}
