//! A model of the supervisor's executor around the production rules for the API address. The Lease is a shared variable,
//! which a host reaches only with a linearizable read of its own.

use super::fault::Kind;
use super::network::Port;
use bytes::Bytes;
use futures::future::{FutureExt, select_ok};
use kubus_liveness::address::{Action, Candidate, HOLD_LIMIT, Holder, Observed};
use kubus_liveness::{ALERT_INTERVAL, ATTEMPTS, SILENCE};
use kubus_os::starvation::stretch;
use kubus_storage::raft::{Replica, Transport};
use kubus_storage::store::Consensus;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

pub const PROBE_RPC: &str = "address";
const INTERVAL: Duration = Duration::from_secs(1);

/// The Lease and the address. Clients follow the announcements of the host that the Lease names.
#[derive(Default)]
pub struct Address {
    pub holder: u64,
    renewed: Duration,
    /// When the holder last read the Lease.
    confirmed: Duration,
    complainants: BTreeSet<u64>,
}

/// Whether clients of the address reach the host of `port`.
pub fn is_served_by(port: &Port, address: &Mutex<Address>) -> bool {
    let address = address.lock().expect("the address");
    let network = port.network.state();
    let is_held = address.holder == port.host && network.now < address.confirmed + HOLD_LIMIT;
    is_held && !network.has(port.host, Kind::Firewalled)
}

pub async fn run(port: Port, replica: Arc<Replica>, address: Arc<Mutex<Address>>) {
    // The holder that was probed last, and whether it responded.
    let (results, mut probed) = watch::channel((0, true));
    tokio::spawn(keep_probing(port.clone(), address.clone(), results));
    let mut candidate = Candidate::new(port.host);
    loop {
        let began = Instant::now();
        let mut is_calm = false;
        if replica.barrier().await.is_ok() {
            let mut address = address.lock().expect("the address");
            let now = port.network.state().now;
            let (probed_holder, has_responded) = *probed.borrow_and_update();
            let observed = Observed {
                holder: Holder::Member(address.holder),
                unchanged: now - address.renewed,
                complainants: address.complainants.clone(),
                is_reachable: (probed_holder == address.holder).then_some(has_responded),
            };
            let table = replica.liveness().table();
            match candidate.step(&table, &observed, now) {
                Action::Keep => address.confirmed = now,
                Action::Renew => (address.renewed, address.confirmed) = (now, now),
                Action::Take => {
                    *address = Address { holder: port.host, renewed: now, confirmed: now, ..Address::default() };
                }
                Action::Stand { complains: true } => _ = address.complainants.insert(port.host),
                Action::Stand { complains: false } => _ = address.complainants.remove(&port.host),
            }
            is_calm = observed.is_reachable != Some(false) && !table.is_in_doubt() && !candidate.is_confirming();
        }
        sleep_until(began + stretch(ALERT_INTERVAL)).await;
        if is_calm {
            let interval =
                if address.lock().expect("the address").holder == port.host { INTERVAL } else { 2 * INTERVAL };
            _ = tokio::time::timeout_at(began + stretch(interval).min(HOLD_LIMIT / 4), probed.changed()).await;
        }
    }
}

async fn keep_probing(port: Port, address: Arc<Mutex<Address>>, results: watch::Sender<(u64, bool)>) {
    loop {
        let began = Instant::now();
        let holder = address.lock().expect("the address").holder;
        let limit = stretch(SILENCE);
        let attempt = async |number: u32| {
            let delay = limit / ATTEMPTS * number;
            sleep(delay).await;
            port.ask(holder, PROBE_RPC, Bytes::new(), limit - delay).await
        };
        let result = (holder, select_ok((0..ATTEMPTS).map(|number| attempt(number).boxed())).await.is_ok());
        results.send_if_modified(|known| std::mem::replace(known, result) != result);
        sleep_until(began + stretch(INTERVAL)).await;
    }
}
