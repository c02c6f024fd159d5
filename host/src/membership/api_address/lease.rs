//! The Lease of the API's address: reads it, and executes what `decision.rs` decides.

use super::clients::Clients;
use super::complaints::{self, Verdict};
use super::decision::{ACCEPT_TIMEOUT, Action, DURATION, HOLD_LIMIT, Observed, QUIET_RENEWAL, decide, is_own};
use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::connection::SYSTEM_NAMESPACE;
use k8s_openapi::api::coordination::v1::Lease;
use kubus_client::{Api, Bus, Patch};
use kubus_os::starvation::{is_starved, stretch};
use kubus_proto::json::text;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

const NAME: &str = "kubus-api-address";
/// How long counting the members may delay a renewal.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(100);
/// A standby asks for a renewal by copying the Lease's `renewTime` here, so the renewal itself ends the request.
const RENEWAL_REQUEST: &str = "kubus.io/renew-after";
/// The interval of reads while the Lease is in doubt.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The holder must see a request and renew within [`DURATION`].
const HOLDER_INTERVAL: Duration = Duration::from_millis(400);
/// A standby that reaches the address only has to notice a resignation.
const STANDBY_INTERVAL: Duration = Duration::from_millis(800);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The first reads after a successful one time out sooner, since NATS may send them to a host that is gone.
const SHORT_READS: u32 = 3;
const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new holder has to add and announce the address before complaints count.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// How long a host that could not be reached declines the Lease, unless it reaches its successor. If a firewall separates
/// all control planes, the address would otherwise keep moving.
const DECLINE_TIME: Duration = Duration::from_secs(600);

pub async fn accepts(address: SocketAddr) -> bool {
    matches!(timeout(stretch(ACCEPT_TIMEOUT), TcpStream::connect(address)).await, Ok(Ok(_)))
}

pub struct Candidate<'a> {
    bus: Bus,
    home: Home,
    identity: String,
    api_address: SocketAddr,
    clients: &'a Clients,
    /// As it was last read or written; null if there is none.
    lease: Value,
    /// When the last renewal in `lease` was first seen.
    changed: Instant,
    /// When the request to renew it again was first seen.
    requested: Option<Instant>,
    /// When its holder was first seen.
    acquired: Instant,
    /// When this host handed the Lease over.
    handed_over: Option<Instant>,
    failed_reads: u32,
}

impl<'a> Candidate<'a> {
    pub fn new(bus: Bus, home: Home, host: IpAddr, api_address: SocketAddr, clients: &'a Clients) -> Self {
        let identity = host.to_string();
        let now = Instant::now();
        Self {
            bus,
            home,
            identity,
            api_address,
            clients,
            lease: Value::Null,
            changed: now,
            requested: None,
            acquired: now,
            handed_over: None,
            failed_reads: 0,
        }
    }

    /// Never returns. `renewed` is when the last request that confirmed this host as the holder was sent, or `None` if
    /// another host has the Lease.
    pub async fn compete(&mut self, gateway: SocketAddr, renewed: &watch::Sender<Option<Instant>>) {
        let other_holder = watch::Sender::new(None);
        let verdict = watch::Sender::new(Verdict::Unknown);
        let probes = complaints::observe(self.api_address, gateway, other_holder.subscribe(), &verdict);
        let rounds = async {
            loop {
                let began = Instant::now();
                let mut interval = RETRY_INTERVAL;
                if self.read().await.is_ok() {
                    let is_standby = !is_own(self.holder(), &self.identity) && !self.holder().is_empty();
                    let other = is_standby.then(|| self.holder().to_owned());
                    if *other_holder.borrow() != other {
                        other_holder.send_replace(other);
                        verdict.send_replace(Verdict::Unknown);
                    }
                    if is_standby {
                        renewed.send_if_modified(|renewed| renewed.take().is_some());
                    }
                    let verdict = *verdict.borrow();
                    // A holder that does not renew loses the Lease without complaints.
                    if is_standby && self.changed >= began {
                        // After a failure, the next round tries again.
                        _ = self.record(verdict).await;
                    }
                    interval = self.act(verdict, began, renewed).await;
                }
                sleep_until(began + stretch(RETRY_INTERVAL)).await;
                let mut verdicts = verdict.subscribe();
                let due = began + stretch(interval).min(QUIET_RENEWAL);
                _ = timeout_at(due, verdicts.wait_for(|verdict| verdict.is_in_doubt())).await;
            }
        };
        tokio::join!(probes, rounds);
    }

    /// Acts on the Lease whose read was sent at `read_at`, and returns the interval to the next read.
    async fn act(&mut self, verdict: Verdict, read_at: Instant, renewed: &watch::Sender<Option<Instant>>) -> Duration {
        let observed = Observed {
            holder: self.holder(),
            unchanged: self.changed.elapsed(),
            requested: self.requested.map(|at| at.elapsed()),
            is_settled: renewed.borrow().is_some() && !complaints::exist(&self.lease),
            verdict,
            is_starved: is_starved(),
        };
        match decide(&self.identity, &observed) {
            Action::Keep => {
                renewed.send_replace(Some(read_at));
                return HOLDER_INTERVAL;
            }
            Action::Wait => return STANDBY_INTERVAL,
            Action::Write => self.renew_or_hand_over(renewed).await,
            // After a failure, the next round tries again.
            Action::RequestRenewal => _ = self.annotate(RENEWAL_REQUEST, self.lease["spec"]["renewTime"].clone()).await,
            Action::TakeOver { after } => {
                let due = Instant::now() + after;
                // A holder that is starved, or behind an MTU black hole, still accepts connections.
                if verdict == Verdict::Unreachable || !accepts(self.api_address).await {
                    sleep_until(due).await;
                    self.renew_or_hand_over(renewed).await;
                }
            }
        }
        RETRY_INTERVAL
    }

    async fn renew_or_hand_over(&mut self, renewed: &watch::Sender<Option<Instant>>) {
        let sent = Instant::now();
        let successor = self.successor().await;
        if self.write(&successor.clone().unwrap_or_else(|| self.identity.clone())).await.is_err() {
            return;
        }
        renewed.send_replace(successor.is_none().then_some(sent));
        self.handed_over = successor.as_ref().map(|_| sent).or(self.handed_over);
    }

    async fn successor(&self) -> Option<String> {
        if !complaints::exist(&self.lease) || self.holder() != self.identity || self.acquired.elapsed() < SETTLING_TIME
        {
            return None;
        }
        // The saved list also has the hosts whose join failed, and they never complain.
        let members = match timeout(MEMBERS_TIMEOUT, crate::connection::status(&self.bus)).await {
            Ok(Ok(status)) if !status.members.is_empty() => status.members.len(),
            _ => ClusterSpec::existing(&self.home).ok()?.control_planes.len(),
        };
        complaints::successor(&self.lease, &self.identity, members.saturating_sub(1))
    }

    /// Adds or withdraws this standby's complaint.
    async fn record(&mut self, verdict: Verdict) -> anyhow::Result<()> {
        self.handed_over.take_if(|at| verdict == Verdict::Reachable || at.elapsed() > DECLINE_TIME);
        let key = complaints::key(&self.identity);
        let value =
            (verdict == Verdict::Unreachable).then(|| complaints::value(self.holder(), self.handed_over.is_none()));
        if self.lease["metadata"]["annotations"][&key].as_str() == value.as_deref() {
            return Ok(());
        }
        if value.is_some() {
            eprintln!(
                "{} does not respond at {}; asking it to hand that address over",
                self.holder(),
                self.api_address
            );
        }
        self.annotate(&key, value.into()).await
    }

    fn leases(&self, deadline: Duration) -> Api<Value> {
        Api::<Lease>::namespaced(&self.bus.with_deadline(deadline), SYSTEM_NAMESPACE).cast()
    }

    async fn annotate(&mut self, key: &str, value: Value) -> anyhow::Result<()> {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        let lease = self.leases(DURATION).patch(NAME, Patch::Merge(&patch)).await?;
        self.remember(lease);
        Ok(())
    }

    /// Lets another host take over at once. Otherwise the Lease ends.
    pub async fn resign(&mut self) {
        let release = async {
            if self.read().await.is_ok() && is_own(self.holder(), &self.identity) {
                _ = self.write("").await;
            }
        };
        _ = timeout(RESIGN_TIMEOUT, release).await;
    }

    fn holder(&self) -> &str {
        text(&self.lease["spec"]["holderIdentity"])
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        let deadline = if self.failed_reads < SHORT_READS { DURATION } else { REQUEST_TIMEOUT };
        let leases = self.leases(stretch(deadline).min(HOLD_LIMIT));
        self.failed_reads = self.failed_reads.saturating_add(1);
        let lease = leases.get_opt(NAME).await?.unwrap_or_default();
        self.failed_reads = 0;
        self.remember(lease);
        Ok(())
    }

    /// Fails if the Lease has changed since it was read.
    async fn write(&mut self, holder: &str) -> anyhow::Result<()> {
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
        let seconds = 2 * QUIET_RENEWAL.as_secs();
        let mut spec =
            json!({"holderIdentity": holder, "leaseDurationSeconds": seconds, "renewTime": now, "acquireTime": now});
        let old = &self.lease["spec"];
        let is_takeover = !old.is_null() && !holder.is_empty() && holder != self.holder();
        spec["leaseTransitions"] = (old["leaseTransitions"].as_i64().unwrap_or(0) + i64::from(is_takeover)).into();
        if !is_takeover && old["acquireTime"].is_string() {
            spec["acquireTime"] = old["acquireTime"].clone();
        }
        let mut metadata = self.lease.get("metadata").cloned().unwrap_or_else(|| json!({"name": NAME}));
        if is_takeover {
            complaints::clear(&mut metadata);
        }
        if self.holder() == self.identity {
            self.clients.record(&mut metadata);
        }
        let lease =
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec});
        let leases = self.leases(stretch(REQUEST_TIMEOUT).min(HOLD_LIMIT));
        let written =
            if self.lease.is_null() { leases.create(&lease).await? } else { leases.replace(NAME, &lease).await? };
        self.remember(written);
        Ok(())
    }

    fn remember(&mut self, lease: Value) {
        if text(&lease["spec"]["holderIdentity"]) != self.holder() {
            self.acquired = Instant::now();
            if text(&lease["spec"]["holderIdentity"]) == self.identity {
                self.clients.inherit(&lease);
            }
        }
        // A complaint changes only the metadata.
        if lease["spec"] != self.lease["spec"] {
            self.changed = Instant::now();
            self.requested = None;
        }
        if lease["metadata"]["annotations"][RENEWAL_REQUEST] == lease["spec"]["renewTime"] {
            self.requested.get_or_insert_with(Instant::now);
        }
        self.lease = lease;
    }
}
