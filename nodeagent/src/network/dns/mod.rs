//! Names of the cluster, answered on each node from what it knows, also while the control plane is away. All other names are
//! asked where the host asks.
//! <https://github.com/kubernetes/dns/blob/master/docs/specification.md>

mod cache;
mod forwarder;
pub mod records;
pub(super) mod server;
mod settings;
mod upstream;
pub mod zone;

use forwarder::Forwarder;
use records::{Lookup, QueryType, Records};
use std::sync::{PoisonError, RwLock};
use zone::Zone;

#[doc(hidden)]
pub use crate::compat::dns::*;

/// Where the host says whom it asks.
pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";

/// What the node's name server knows.
#[derive(Debug, Default)]
pub(super) struct DnsState {
    cluster: RwLock<Zone>,
    /// Everything else.
    pub(super) forwarder: Forwarder,
}

impl DnsState {
    /// Makes the names of a service these; none where it is gone.
    pub(super) fn set(&self, service: super::cache::Key, names: Option<Records>) {
        self.cluster.write().unwrap_or_else(PoisonError::into_inner).set(service, names);
    }

    /// What the cluster says of a name.
    fn lookup(&self, name: &str, wanted: QueryType) -> Lookup {
        self.cluster.read().unwrap_or_else(PoisonError::into_inner).lookup(name, wanted)
    }
}
