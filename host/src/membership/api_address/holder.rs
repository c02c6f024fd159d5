//! Has the API address on this host's interface while the Lease names this host.

use super::clients::Clients;
use super::election::Confirmation;
use super::{INTERVAL, interface};
use kubus_liveness::address::HOLD_LIMIT;
use kubus_os::arp::Interface;
use kubus_os::starvation::stretch;
use std::net::SocketAddrV4;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The kernel removes the address after this time, so a holder that crashes or freezes does not keep it.
const LIFETIME: Duration = Duration::from_secs(3);
/// A new holder announces the address in every round while its predecessor may still have it, and then once in that time.
const ANNOUNCEMENT_ROUNDS: u64 = HOLD_LIMIT.as_secs() / INTERVAL.as_secs();
/// The consecutive failures to set the address after which another host should try.
const FAILURES_LIMIT: u32 = 2;

pub struct Holder<'a> {
    pub interface: &'a Interface,
    pub address: SocketAddrV4,
    pub clients: &'a Clients,
    pub confirmation: watch::Receiver<Confirmation>,
}

fn lifetime() -> Duration {
    stretch(LIFETIME).min(HOLD_LIMIT)
}

impl Holder<'_> {
    /// Returns why this host cannot hold the address.
    pub async fn run(&self) -> anyhow::Error {
        let ip = *self.address.ip();
        let mut confirmation = self.confirmation.clone();
        while confirmation.changed().await.is_ok() {
            // The response to an older request may have waited while this process was frozen.
            if !self.is_confirmed() {
                continue;
            }
            eprintln!("Holding the API address {ip} on {}", self.interface.name);
            let reason = tokio::select! {
                biased;
                reason = self.loss() => reason,
                never = self.clients.follow(self.address) => never,
                lapse = self.extend() => match lapse {
                    Ok(()) => "this host stalled for longer than its lifetime",
                    Err(error) => return error.context(format!("cannot use {}", self.interface.name)),
                },
            };
            // Otherwise its lifetime ends.
            _ = interface::release(self.interface, ip).await;
            eprintln!("Giving up the API address {ip}: {reason}");
            confirmation.mark_unchanged();
        }
        anyhow::anyhow!("the election ended")
    }

    fn is_confirmed(&self) -> bool {
        self.confirmation.borrow().is_some_and(|sent| sent.elapsed() < lifetime())
    }

    /// Returns why the address must go.
    async fn loss(&self) -> &'static str {
        let mut confirmation = self.confirmation.clone();
        loop {
            let Some(sent) = *confirmation.borrow_and_update() else { return "another host has the Lease" };
            // Not stretched, since a successor relies on it.
            if !matches!(timeout_at(sent + HOLD_LIMIT, confirmation.changed()).await, Ok(Ok(()))) {
                return "the Lease could not be read";
            }
        }
    }

    /// Adds the address and extends its lifetime. It returns if that was too late, since another host may have it now.
    async fn extend(&self) -> anyhow::Result<()> {
        let ip = *self.address.ip();
        let mut expiry = Instant::now() + lifetime();
        let mut round: u64 = 0;
        let mut failures = 0;
        while Instant::now() < expiry {
            let began = Instant::now();
            let lifetime = lifetime();
            let is_new = round < ANNOUNCEMENT_ROUNDS;
            // Without a current Lease, an announcement could take the clients from a new holder.
            let announces = self.is_confirmed() && (is_new || round.is_multiple_of(ANNOUNCEMENT_ROUNDS));
            let held = interface::hold(self.interface, ip, lifetime).await;
            match held.and_then(|()| if announces { interface::announce(self.interface, ip) } else { Ok(()) }) {
                Ok(()) => {
                    expiry = began + lifetime;
                    failures = 0;
                }
                Err(error) if failures == FAILURES_LIMIT => return Err(error),
                Err(_) => failures += 1,
            }
            if round == 0 {
                self.clients.abort_stalled(self.address).await;
            }
            if announces && is_new {
                // Without this, the clients only notice later.
                _ = self.clients.reset_inherited(self.address);
            }
            round += 1;
            sleep_until(began + INTERVAL).await;
        }
        Ok(())
    }
}
