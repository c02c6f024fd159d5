//! HTTP/2 clients for backends. Each pod has its own, because a shared hyper client connects to the request's
//! `:authority`, which would then have to be the pod's address instead of the requested host.

use crate::backend_stream::PodConnector;
use crate::proxy::{PING_INTERVAL, client_builder};
use crate::retryable_body::RetryableBody;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long an unused client is cached. Dropping it does not affect in-flight requests.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP/2 client for one pod.
pub type PodClient = Client<PodConnector, RetryableBody<Incoming>>;

/// A cache of clients by pod address.
#[derive(Default)]
pub struct Clients(Mutex<HashMap<SocketAddr, (PodClient, Instant)>>);

impl Clients {
    /// Returns the client for `pod`, creating it if necessary.
    pub fn of(&self, pod: SocketAddr, now: Instant) -> PodClient {
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((client, used)) = clients.get_mut(&pod) {
            *used = now;
            return client.clone();
        }
        clients.retain(|_, (_, used)| now.duration_since(*used) < IDLE_TIMEOUT);
        let client: PodClient =
            client_builder().http2_only(true).http2_keep_alive_interval(PING_INTERVAL).build(PodConnector::new(pod));
        clients.insert(pod, (client.clone(), now));
        client
    }
}
