//! Chooses backends with the balancer, and probes those that have failed.

use super::Proxy;
use crate::backend_stream::PodConnector;
use crate::balancer::Balancer;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Uri;
use std::net::SocketAddr;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tower::ServiceExt;

/// The most backends that one request probes.
const RACE_LIMIT: usize = 8;
/// How long a probe is awaited before the next one starts beside it.
const RACE_STAGGER: Duration = Duration::from_millis(100);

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

    /// Picks a backend after one was down. Its host may have had more of them, and each would cost a timeout. So
    /// this probes several that are not in `tried`, and picks the first that responds. It adds those that fail to `tried`.
    pub(crate) async fn choose_reachable(
        &self,
        backends: &[SocketAddr],
        tried: &mut Vec<SocketAddr>,
        seed: usize,
    ) -> Option<SocketAddr> {
        let mut taken = tried.clone();
        while taken.len() < tried.len() + RACE_LIMIT
            && let Some(backend) = self.choose_backend(backends, &taken, seed)
        {
            taken.push(backend);
        }
        let candidates = taken.split_off(tried.len());
        if candidates.len() < 2 {
            return candidates.first().copied();
        }
        let probe = |(backend, position): (SocketAddr, u32)| async move {
            tokio::time::sleep(RACE_STAGGER * position).await;
            (backend, accepts(backend).await)
        };
        let mut probes: FuturesUnordered<_> = candidates.into_iter().zip(0..).map(probe).collect();
        while let Some((backend, has_accepted)) = probes.next().await {
            if has_accepted {
                return Some(backend);
            }
            self.avoid_backend(backend);
            tried.push(backend);
        }
        None
    }

    /// Avoids `backend` until it accepts a connection.
    pub(crate) fn avoid_backend(&self, backend: SocketAddr) {
        self.balancer().mark_failed(backend, Instant::now());
    }

    async fn probe(self, backend: SocketAddr) {
        if accepts(backend).await {
            self.balancer().mark_recovered(backend);
        }
    }

    fn balancer(&self) -> MutexGuard<'_, Balancer> {
        self.inner.balancer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn accepts(backend: SocketAddr) -> bool {
    PodConnector::new(backend).oneshot(Uri::default()).await.is_ok()
}
