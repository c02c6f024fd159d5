//! Connections to pods over HTTP/2. Each pod has a client of its own: hyper's would otherwise tell every pod its address for
//! the name that the request was sent to.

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

#[doc(hidden)]
pub use crate::compat::http2::*;

/// How long a client is kept for a pod that nobody asks. Requests that are under way go on without it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Connects to one pod, whatever the request calls it.
#[derive(Clone)]
pub struct PodConnector {
    connector: HttpConnector,
    pod: Uri,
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

/// A client of one pod.
pub type PodClient = Client<PodConnector, RetryableBody<Incoming>>;

/// The clients of all pods that were asked lately.
#[derive(Default)]
pub struct Clients(Mutex<HashMap<SocketAddr, (PodClient, Instant)>>);

impl Clients {
    /// The client of a pod.
    pub fn of(&self, pod: SocketAddr, now: Instant) -> PodClient {
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((client, used)) = clients.get_mut(&pod) {
            *used = now;
            return client.clone();
        }
        clients.retain(|_, (_, used)| now.duration_since(*used) < IDLE_TIMEOUT);
        let to_pod = Uri::builder().scheme("http").authority(pod.to_string()).path_and_query("/").build();
        // It is made of parts that are good each.
        let to_pod = PodConnector { connector: connector(), pod: to_pod.unwrap_or_default() };
        let client: PodClient =
            client_builder().http2_only(true).http2_keep_alive_interval(KEEPALIVE_INTERVAL).build(to_pod);
        clients.insert(pod, (client.clone(), now));
        client
    }
}
