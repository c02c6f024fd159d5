//! HTTP/2 clients for backends. Each pod has its own, because a shared hyper client connects to the request's
//! `:authority`, which would then have to be the pod's address instead of the requested host.

use crate::proxy::{KEEPALIVE_INTERVAL, client_builder, connector};
use crate::retryable_body::RetryableBody;
use http::Uri;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tower::Service;

/// How long an unused client is cached. Dropping it does not affect in-flight requests.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Connects to a fixed pod, regardless of the request's URI.
#[derive(Clone)]
pub struct PodConnector {
    connector: HttpConnector,
    pod: Uri,
}

impl PodConnector {
    pub(crate) fn new(pod: SocketAddr) -> Self {
        let uri = Uri::builder().scheme("http").authority(pod.to_string()).path_and_query("/").build();
        // All parts are valid, so building the URI cannot fail.
        Self { connector: connector(), pod: uri.unwrap_or_default() }
    }
}

impl Service<Uri> for PodConnector {
    type Response = <HttpConnector as Service<Uri>>::Response;
    type Error = <HttpConnector as Service<Uri>>::Error;
    type Future = <HttpConnector as Service<Uri>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.connector.poll_ready(context)
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        self.connector.call(self.pod.clone())
    }
}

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
        let client: PodClient = client_builder()
            .http2_only(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .build(PodConnector::new(pod));
        clients.insert(pod, (client.clone(), now));
        client
    }
}
