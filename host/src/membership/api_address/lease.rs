//! The Lease that names the holder of the API address, with the standbys' complaints and the holder's clients.

use crate::connection::SYSTEM_NAMESPACE;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kubus_client::{Api, Bus, BusError, Patch};
use kubus_liveness::address::EXPIRY;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const NAME: &str = "kubus-api-address";
/// Followed by the standby's address. The value is the holder.
const COMPLAINT_PREFIX: &str = "kubus.io/unreachable-from-";
/// The addresses and ports of the holder's clients, separated by spaces.
const CLIENTS: &str = "kubus.io/clients";

/// The Lease as it was last read or written. Hosts are named by their addresses.
pub struct AddressLease {
    leases: Api<Lease>,
    lease: Lease,
    /// When its last renewal was first seen.
    changed: Instant,
}

impl AddressLease {
    pub fn new(bus: &Bus) -> Self {
        Self { leases: Api::namespaced(bus, SYSTEM_NAMESPACE), lease: Lease::default(), changed: Instant::now() }
    }

    /// Empty if there is none.
    pub fn holder(&self) -> &str {
        self.lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
    }

    pub fn unchanged(&self) -> Duration {
        self.changed.elapsed()
    }

    pub fn clients(&self) -> &str {
        self.annotations().find(|(key, _)| *key == CLIENTS).map_or("", |(_, clients)| clients)
    }

    /// The hosts that cannot reach the current holder at the address.
    pub fn complainants(&self) -> impl Iterator<Item = &str> {
        let current = self.annotations().filter(|(_, value)| *value == self.holder());
        current.filter_map(|(key, _)| key.strip_prefix(COMPLAINT_PREFIX))
    }

    fn annotations(&self) -> impl Iterator<Item = (&str, &str)> {
        self.lease.metadata.annotations.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub async fn read(&mut self) -> Result<(), BusError> {
        let lease = self.leases.get_opt(NAME).await?;
        self.remember(lease.unwrap_or_default());
        Ok(())
    }

    /// Adds or withdraws the complaint of `standby`.
    pub async fn set_complaint(&mut self, standby: &str, complains: bool) -> Result<(), BusError> {
        let key = format!("{COMPLAINT_PREFIX}{standby}");
        let patch = json!({"metadata": {"annotations": {key: complains.then(|| self.holder())}}});
        let lease = self.leases.patch(NAME, Patch::Merge(&patch)).await?;
        self.remember(lease);
        Ok(())
    }

    /// Renews the Lease, or gives it to another `holder`. It fails if the Lease has changed since it was read.
    pub async fn write(&mut self, holder: &str, clients: &str) -> Result<(), BusError> {
        let now = MicroTime(jiff::Timestamp::now());
        let mut metadata = self.lease.metadata.clone();
        metadata.name = Some(NAME.to_owned());
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.insert(CLIENTS.to_owned(), clients.to_owned());
        let mut spec = LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            lease_duration_seconds: EXPIRY.as_secs().try_into().ok(),
            renew_time: Some(now.clone()),
            ..self.lease.spec.clone().unwrap_or_default()
        };
        if holder != self.holder() && !holder.is_empty() {
            annotations.retain(|key, _| !key.starts_with(COMPLAINT_PREFIX));
            spec.acquire_time = Some(now);
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        let lease = Lease { metadata, spec: Some(spec) };
        let written = match lease.metadata.resource_version {
            Some(_) => self.leases.replace(NAME, &lease).await?,
            None => self.leases.create(&lease).await?,
        };
        self.remember(written);
        Ok(())
    }

    fn remember(&mut self, lease: Lease) {
        // A complaint changes only the metadata.
        if lease.spec != self.lease.spec {
            self.changed = Instant::now();
        }
        self.lease = lease;
    }
}
