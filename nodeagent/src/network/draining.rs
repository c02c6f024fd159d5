//! Endpoint draining: terminating pods wait until Services no longer route to them.

use super::slices::{EndpointState, Slices};
use tokio::sync::oneshot;

/// A terminating pod that waits.
#[derive(Debug)]
pub struct Drain {
    /// Its namespace.
    pub namespace: String,
    /// Its address.
    pub address: String,
    /// Notified once the pod gets no new connections; true if it was an endpoint.
    pub done: oneshot::Sender<bool>,
}

/// All waiting pods.
#[derive(Debug, Default)]
pub struct Drains(Vec<Drain>);

impl Drains {
    /// Adds a pod.
    pub fn add(&mut self, drain: Drain) {
        self.0.push(drain);
    }

    /// Releases the pods that no longer get new connections. The kernel's table must already reflect `slices`.
    pub fn release(&mut self, slices: &Slices) {
        for drain in std::mem::take(&mut self.0) {
            // A pod that has stopped waiting is dropped.
            match slices.endpoint_state(&drain.namespace, &drain.address) {
                EndpointState::Served if drain.done.is_closed() => {}
                EndpointState::Served => self.0.push(drain),
                EndpointState::Terminating => drop(drain.done.send(true)),
                EndpointState::Unserved => drop(drain.done.send(false)),
            }
        }
    }
}
