//! Cluster DNS. Each node serves it from its own cache, so it works while the control plane is down. Other names are
//! forwarded to the host's name servers.
//! <https://github.com/kubernetes/dns/blob/master/docs/specification.md>

mod cache;
mod forwarder;
pub mod records;
mod response;
pub(super) mod server;
mod service;
mod settings;
mod socket;
mod upstream;
pub mod zone;

use forwarder::Forwarder;
use records::{Lookup, QueryType, Records};
use std::sync::{PoisonError, RwLock};
use zone::Zone;

#[doc(hidden)]
pub use crate::compat::dns::*;

/// The state of the node's DNS server.
#[derive(Debug, Default)]
pub(super) struct DnsState {
    cluster: RwLock<Zone>,
    /// Resolves all other names.
    pub(super) forwarder: Forwarder,
}

impl DnsState {
    /// Replaces the records of a Service; `None` removes them.
    pub(super) fn set(&self, service: super::cache::Key, names: Option<Records>) {
        self.cluster.write().unwrap_or_else(PoisonError::into_inner).set(service, names);
    }

    /// Looks up a name in the cluster zone.
    fn lookup(&self, name: &str, wanted: QueryType) -> Lookup {
        self.cluster.read().unwrap_or_else(PoisonError::into_inner).lookup(name, wanted)
    }
}
