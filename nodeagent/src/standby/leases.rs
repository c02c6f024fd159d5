//! Requests and grants leases, and keeps the gate in step with them.

use super::gate::{Rules, weaker};
use super::task::Task;
use super::{Message, Refusal};
use kubus_client::peer;
use kubus_failover::{Lease, RENEWAL_INTERVAL, Renewal};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl Task {
    /// Sends it on both paths.
    async fn send(&mut self, node: String, message: Message) {
        let introduction = self.direct.introduce(&node, self.nodes.gateway(&self.shared.node)).await;
        self.direct.send(&node, &message);
        let shared = self.shared.clone();
        // Without NATS this waits, and its content would be stale by then.
        tokio::spawn(tokio::time::timeout(RENEWAL_INTERVAL, async move {
            for message in introduction.map(Message::Introduce).iter().chain([&message]) {
                _ = peer::send(&shared.bus, &shared.node, &node, message).await;
            }
        }));
    }

    /// `None` until the agent has found the pods that were already running.
    fn rules(&self) -> Option<Rules> {
        let mut gated = BTreeMap::new();
        let owners = self.network.pod_addresses()?;
        for entry in self.entries.values().filter(|entry| entry.party.lease() != Lease::NotNeeded) {
            for (address, _) in owners.iter().filter(|(_, uid)| entry.users.contains(*uid)) {
                let lease = gated.entry(*address).or_insert(Lease::NotNeeded);
                *lease = weaker(*lease, entry.party.lease());
            }
        }
        Some(Rules { gated, refused: self.nodes.fenced_addresses(&self.shared.node) })
    }

    pub(super) fn find_users(&mut self) {
        for entry in self.entries.values_mut() {
            if entry.party.needs_renewals() || entry.party.record().is_gated {
                entry.users = self.shared.users.pods_using(&entry.directory(&self.shared));
            }
        }
    }

    fn needs_renewals(&self) -> bool {
        self.entries.values().any(|entry| entry.party.needs_renewals())
    }

    /// Starts a timer and asks for its leases, if that is due.
    pub(super) async fn renew(&mut self, now: Duration) {
        if self.renewed_at.is_some_and(|time| now < time + RENEWAL_INTERVAL) {
            return;
        }
        self.find_users();
        let Some(rules) = self.rules().filter(|rules| *rules != Rules::default() || self.needs_renewals()) else {
            return;
        };
        self.renewed_at = Some(now);
        if let Err(error) = self.gate.start_timer(rules, now).await {
            return tracing::warn!(%error, "cannot load the rules for automatic failover");
        }
        self.timer = Some(now);
        let mut requests: BTreeMap<String, BTreeMap<String, Renewal>> = BTreeMap::new();
        for (name, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.party.needs_renewals()) {
            let renewal = entry.party.renewal(&entry.local(&self.shared, &self.nodes, now), now);
            requests.entry(entry.party.record().spec.standby.clone()).or_default().insert(name.clone(), renewal);
            if entry.party.needs_read(now) {
                entry.needs_read = true;
                entry.request_at = now;
                self.changed.insert(name.clone());
            }
        }
        for (standby, renewals) in requests {
            let fenced =
                renewals.iter().filter(|(_, renewal)| renewal.is_fenced).map(|(name, _)| name.clone()).collect();
            let volumes = renewals.into_iter().map(|(name, renewal)| (name, renewal.is_behind)).collect();
            self.send(standby, Message::Renew { requested_at: now, volumes, fenced }).await;
        }
    }

    /// On the standby.
    pub(super) async fn grant(
        &mut self,
        primary: String,
        requested_at: Duration,
        requests: BTreeMap<String, bool>,
        fenced: &BTreeSet<String>,
    ) {
        let mut volumes = Vec::new();
        for (name, is_behind) in requests {
            let Some(entry) = self.entries.get_mut(&name) else { continue };
            let renewal = Renewal { is_behind, is_fenced: fenced.contains(&name) };
            if entry.party.renew(&primary, renewal, super::now()) && entry.save(&self.shared).await {
                volumes.push(name.clone());
            }
            self.changed.insert(name);
        }
        if !volumes.is_empty() {
            self.send(primary, Message::Grant { requested_at, volumes }).await;
        }
    }

    /// On the primary.
    pub(super) fn granted(&mut self, standby: &str, requested_at: Duration, volumes: Vec<String>) {
        // A later time is from before a boot, and would hide the real grants.
        if Some(requested_at) > self.timer {
            return;
        }
        for name in volumes {
            if let Some(entry) = self.entries.get_mut(&name) {
                entry.party.renewed(standby, requested_at);
                self.changed.insert(name);
            }
        }
    }

    pub(super) async fn load_gate(&mut self) -> Result<(), Refusal> {
        let Some(rules) = self.rules() else { return Ok(()) };
        let keeps_timers = self.needs_renewals();
        let result = self.gate.load(rules, keeps_timers).await;
        for (name, entry) in &mut self.entries {
            let is_loaded = result.is_ok() && entry.party.record().is_gated;
            if std::mem::replace(&mut entry.is_gate_loaded, is_loaded) != is_loaded {
                self.changed.insert(name.clone());
            }
        }
        result.map_err(|error| Refusal::Gate(error.to_string()))
    }

    /// A pod has a new sandbox, and no container yet.
    pub(super) async fn admit(&mut self, uid: &str, is_host_network: bool) -> Result<(), Refusal> {
        self.find_users();
        if !self.entries.values().any(|entry| entry.party.record().is_gated && entry.users.contains(uid)) {
            return Ok(());
        }
        if is_host_network { Err(Refusal::HostNetwork) } else { self.load_gate().await }
    }
}
