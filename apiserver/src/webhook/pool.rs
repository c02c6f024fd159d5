//! Keeps connections to webhooks open between calls, so that a write does not wait for a TLS handshake.

use super::exchange::{self, ExchangeError, Server, broken, dial_failure, tls_failure};
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Maximum number of clients. All are dropped when there are more.
const CLIENTS_LIMIT: usize = 256;
/// Maximum number of idle connections to one webhook.
const IDLE_LIMIT: usize = 32;
/// How long a connection stays idle. It also bounds how long one to a pod that vanished is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

type HttpsClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;
/// The name in the server's certificate, and the address of the TLS configuration, which its client keeps alive. A
/// connection is thus never reused under another CA bundle.
type Key = (String, usize);

/// The open connections.
#[derive(Default)]
pub(super) struct Pool(Mutex<HashMap<Key, HttpsClient>>);

impl Pool {
    /// Sends a request whose URI is a path, and returns as soon as the response begins.
    pub(super) async fn send(
        &self,
        server: &Server,
        tls: Arc<ClientConfig>,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ExchangeError> {
        let Server { host, port, .. } = server;
        let authority = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let mut pooled = request.clone();
        *pooled.uri_mut() = format!("https://{authority}{}", request.uri()).parse::<Uri>().map_err(|e| broken(&e))?;
        match self.client(&server.name, &tls)?.request(pooled).await {
            Ok(response) => Ok(response),
            Err(error) if error.is_connect() => Err(broken(&connect_failure(server, &error))),
            // The webhook may have closed an idle connection just as it was reused.
            Err(_) => exchange::send(server, tls, request).await,
        }
    }

    fn client(&self, name: &str, tls: &Arc<ClientConfig>) -> Result<HttpsClient, ExchangeError> {
        let key = (name.to_owned(), Arc::as_ptr(tls).addr());
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        let name = ServerName::try_from(name.to_owned()).map_err(|error| broken(&error))?;
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let connector = HttpsConnector::new(tcp, tls.clone(), true, Arc::new(FixedServerNameResolver::new(name)));
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_LIMIT)
            .build(connector);
        if clients.len() >= CLIENTS_LIMIT {
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(client)
    }
}

/// Kubernetes' message for the I/O error behind a failed connection.
fn connect_failure(server: &Server, error: &Error) -> String {
    let mut causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let Some(io) = causes.find_map(|cause| cause.downcast_ref::<std::io::Error>()) else { return error.to_string() };
    // The connector wraps the error of a handshake in another I/O error.
    match io.get_ref().and_then(|inner| inner.downcast_ref::<std::io::Error>()) {
        Some(handshake) => tls_failure(handshake),
        None => dial_failure(&server.host, server.port, io),
    }
}
