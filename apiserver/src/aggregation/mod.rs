//! The aggregation layer. An APIService names the Service that serves a group version, and requests for it are proxied
//! there with the user's identity.
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/api-extension/apiserver-aggregation/>

mod completed;
mod documents;
mod identity;
mod proxy;
pub(crate) mod remote;
mod request_info;
mod watches;

pub(crate) use completed::WriteId;
pub use documents::extend;
pub use identity::{FRONT_PROXY, authentication_config_map};
pub use proxy::ProxyRequest;
pub use remote::{Remote, find};
pub use request_info::RequestInfo;

use crate::webhook::tls::{ClientCertificate, TlsConfigs};
use arc_swap::ArcSwap;
use completed::CompletedWrites;
use serde_json::Value;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Semaphore;

/// The one built-in group that an APIService can take over, as metrics-server does.
pub(crate) const METRICS_GROUP: &str = "metrics.k8s.io";
/// Maximum number of concurrently proxied requests.
const IN_FLIGHT_LIMIT: usize = 256;
/// Maximum size of the responses that are being read, in bytes.
const READING_LIMIT_BYTES: usize = 256 << 20;

/// The client for aggregated API servers, and their last discovery results.
pub struct Aggregation {
    tls_configs: TlsConfigs,
    in_flight: Semaphore,
    reading_bytes: Semaphore,
    discovered: ArcSwap<Vec<DiscoveredServer>>,
    completed_writes: Mutex<CompletedWrites>,
    pub(crate) watches: watches::Watches,
}

/// The last discovery result of an aggregated API server.
#[derive(Clone, Debug)]
pub struct DiscoveredServer {
    /// The server.
    pub remote: Remote,
    /// Its `APIResourceList`; `None` while it is unavailable.
    pub resources: Option<Value>,
}

impl Default for Aggregation {
    fn default() -> Self {
        Self::with(TlsConfigs::default())
    }
}

impl Aggregation {
    /// Authenticates to aggregated API servers with a front-proxy client certificate.
    pub fn with_client_certificate(certificate: ClientCertificate) -> Self {
        Self::with(TlsConfigs::with_client_certificate(certificate))
    }

    fn with(tls_configs: TlsConfigs) -> Self {
        Self {
            tls_configs,
            in_flight: Semaphore::new(IN_FLIGHT_LIMIT),
            reading_bytes: Semaphore::new(READING_LIMIT_BYTES),
            discovered: ArcSwap::default(),
            completed_writes: Mutex::default(),
            watches: watches::Watches::default(),
        }
    }

    pub(crate) fn completed_writes(&self) -> MutexGuard<'_, CompletedWrites> {
        self.completed_writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All aggregated API servers, as of the last availability check.
    pub fn discovered(&self) -> Arc<Vec<DiscoveredServer>> {
        self.discovered.load_full()
    }

    /// Replaces the result of the last availability check.
    pub(crate) fn set_discovered(&self, discovered: Vec<DiscoveredServer>) {
        self.discovered.store(Arc::new(discovered));
    }
}
