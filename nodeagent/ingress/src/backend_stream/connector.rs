//! Opens every connection to a backend.

use super::{BackendStream, SILENCE_LIMIT, is_unreachable};
use crate::proxy::{CONNECT_TIMEOUT, RETRY_DELAY};
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use kubus_http::BoxError;
use kubus_http::client::ClientBuilder;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tower::Service;

/// The silence before the first TCP keepalive probe, and between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_PROBES: u32 = (SILENCE_LIMIT.as_secs() / KEEPALIVE_INTERVAL.as_secs()) as u32 - 1;

/// Connects to a fixed pod, regardless of the request's URI.
#[derive(Clone)]
pub struct PodConnector {
    connector: HttpConnector,
    pod: Uri,
    /// When a clone last found the pod unreachable.
    failed_at: Arc<Mutex<Option<Instant>>>,
}

impl PodConnector {
    pub fn new(pod: SocketAddr) -> Self {
        let uri = Uri::builder().scheme("http").authority(pod.to_string()).path_and_query("/").build();
        let mut connector = ClientBuilder::direct_connector(CONNECT_TIMEOUT, KEEPALIVE_INTERVAL);
        connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        // All parts are valid, so building the URI cannot fail.
        Self { connector, pod: uri.unwrap_or_default(), failed_at: Arc::default() }
    }

    async fn connect(mut self) -> Result<TokioIo<BackendStream>, BoxError> {
        // hyper-util lets one HTTP/2 request connect at a time. Those that waited for it share its failure, or each
        // would add a timeout of its own.
        let failed_at = *self.failed_at.lock().unwrap_or_else(PoisonError::into_inner);
        if failed_at.is_some_and(|at| at.elapsed() < RETRY_DELAY) {
            return Err(io::Error::from(io::ErrorKind::HostUnreachable).into());
        }
        let socket = self.connector.call(self.pod).await.inspect_err(|error| {
            if is_unreachable(error) {
                *self.failed_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            }
        })?;
        Ok(TokioIo::new(BackendStream::new(socket.into_inner())))
    }
}

impl Service<Uri> for PodConnector {
    type Response = TokioIo<BackendStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.connector.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().connect())
    }
}
