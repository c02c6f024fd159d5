//! Pods that are about to end and wait until services lead to others.

use super::slices::{EndpointState, Slices};
use tokio::sync::oneshot;

/// One of them.
#[derive(Debug)]
pub struct Drain {
    /// Its namespace.
    pub namespace: String,
    /// Its address.
    pub address: String,
    /// Told once nothing new comes to the pod: whether anything did before.
    pub done: oneshot::Sender<bool>,
}

/// All that wait.
#[derive(Debug, Default)]
pub struct Drains(Vec<Drain>);

impl Drains {
    /// One more.
    pub fn add(&mut self, drain: Drain) {
        self.0.push(drain);
    }

    /// Answers those that the kernel's table, which is as `slices` want it, does not lead to any more.
    pub fn release(&mut self, slices: &Slices) {
        for drain in std::mem::take(&mut self.0) {
            // Whoever waited may have given up; then it does not matter what is said.
            match slices.endpoint_state(&drain.namespace, &drain.address) {
                EndpointState::Served if drain.done.is_closed() => {}
                EndpointState::Served => self.0.push(drain),
                EndpointState::Terminating => drop(drain.done.send(true)),
                EndpointState::Unserved => drop(drain.done.send(false)),
            }
        }
    }
}
