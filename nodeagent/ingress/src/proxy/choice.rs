//! Chooses backends with the balancer, and probes those that have failed.

use super::Proxy;
use crate::backend_stream::PodConnector;
use crate::balancer::Balancer;
use http::Uri;
use std::net::SocketAddr;
use std::sync::{MutexGuard, PoisonError};
use std::time::Instant;
use tower::ServiceExt;

impl Proxy {
    /// Picks a backend that is not in `tried`. Returns `None` if all were tried.
    pub(crate) fn choose_backend(
        &self,
        backends: &[SocketAddr],
        tried: &[SocketAddr],
        seed: usize,
    ) -> Option<SocketAddr> {
        let mut balancer = self.balancer();
        let probed = balancer.start_probe(backends, seed, Instant::now());
        let chosen = balancer.choose(backends, tried, seed);
        drop(balancer);
        if let Some(backend) = probed {
            tokio::spawn(self.clone().probe(backend));
        }
        chosen
    }

    /// Avoids `backend` until it accepts a connection.
    pub(crate) fn avoid_backend(&self, backend: SocketAddr) {
        self.balancer().mark_failed(backend, Instant::now());
    }

    async fn probe(self, backend: SocketAddr) {
        if PodConnector::new(backend).oneshot(Uri::default()).await.is_ok() {
            self.balancer().mark_recovered(backend);
        }
    }

    fn balancer(&self) -> MutexGuard<'_, Balancer> {
        self.inner.balancer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
