//! Versions of API groups that other servers in the cluster serve: an APIService names the Service, and requests go on to
//! it with the name of who asks.
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/api-extension/apiserver-aggregation/>

mod documents;
mod identity;
mod proxy;
pub(crate) mod remote;
mod wanted;
mod watches;

#[doc(hidden)]
pub use crate::compat::aggregation::*;
pub use documents::{extend, without_watch};
pub use identity::{FRONT_PROXY, trust_of_others};
pub use proxy::Sent;
pub use remote::{Remote, find};
pub use wanted::Wanted;

use crate::webhook::trust::{OwnCertificate, Trust};
use arc_swap::ArcSwap;
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The one built-in group that an APIService can take over, as metrics-server does.
pub(crate) const METRICS_GROUP: &str = "metrics.k8s.io";
/// Most requests that are passed on at a time.
const IN_FLIGHT_LIMIT: usize = 256;

/// What an apiserver knows of the others, and how it speaks with them.
pub struct Aggregation {
    trust: Trust,
    in_flight: Semaphore,
    known: ArcSwap<Vec<Known>>,
    pub(crate) watches: watches::Watches,
}

/// A server as it was seen last.
#[derive(Clone, Debug)]
pub struct Known {
    /// Which one.
    pub remote: Remote,
    /// Its `APIResourceList`; none while it does not answer.
    pub resources: Option<Value>,
}

impl Default for Aggregation {
    fn default() -> Self {
        Self::with(Trust::default())
    }
}

impl Aggregation {
    /// The same with a certificate by which the others know that users' names can be believed.
    pub fn showing(own: OwnCertificate) -> Self {
        Self::with(Trust::showing(own))
    }

    fn with(trust: Trust) -> Self {
        Self {
            trust,
            in_flight: Semaphore::new(IN_FLIGHT_LIMIT),
            known: ArcSwap::default(),
            watches: watches::Watches::default(),
        }
    }

    /// All there are, as they were seen last.
    pub fn known(&self) -> Arc<Vec<Known>> {
        self.known.load_full()
    }

    /// Replaces the result of the last availability check.
    pub(crate) fn set_known(&self, known: Vec<Known>) {
        self.known.store(Arc::new(known));
    }
}
