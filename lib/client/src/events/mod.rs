//! Event recording for the scheduler, the controllers and the node agent.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/event-v1/>
//!
//! A [`Correlator`] aggregates identical events into one object with a count and limits how often it is written.
//! [`write_all`] drains a queue through a correlator into a component's [`Sink`].

mod correlator;
mod writer;

pub use correlator::{Correlator, Limits, RateLimit, SERIES_LIMIT, SERIES_WINDOW_SECONDS, Series};
pub use writer::{OnFailure, Sink, WriteError, write_all};

/// The namespace of an event about an object in `object_namespace`, which is empty for cluster-scoped objects.
pub fn namespace(object_namespace: &str) -> &str {
    if object_namespace.is_empty() { "default" } else { object_namespace }
}
