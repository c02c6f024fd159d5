//! Keeps connections to webhooks open between calls, so that a write does not wait for a TLS handshake.

use super::exchange::{self, ExchangeError, Location, Server, addressed, failure};
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use kubus_http::client::{Client, Idle, RequestError};
use rustls::ClientConfig;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Maximum number of clients. All are dropped when there are more.
const CLIENTS_LIMIT: usize = 256;
/// Maximum number of idle connections to one webhook.
const IDLE_LIMIT: usize = 32;
/// How long a connection stays idle. It also bounds how long one to a pod that vanished is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

type HttpsClient = Client<Full<Bytes>>;
/// The name in the server's certificate, and the address of the TLS configuration, which its client keeps alive. A
/// connection is thus never reused under another CA bundle.
type Key = (String, Location, usize);

/// The open connections.
#[derive(Default)]
pub(super) struct Pool(Mutex<HashMap<Key, HttpsClient>>);

impl Pool {
    /// Sends a request whose URI is a path, and returns as soon as the response begins.
    pub(super) async fn send(
        &self,
        server: &Server,
        location: Location,
        tls: Arc<ClientConfig>,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ExchangeError> {
        match self.client(server, location, &tls)?.request(addressed(server, request.clone())?).await {
            // The webhook may have closed an idle connection just as it was reused.
            Err(RequestError::Broken(_)) => exchange::send(server, location, tls, request).await,
            result => result.map_err(|error| failure(server, &error)),
        }
    }

    fn client(
        &self,
        server: &Server,
        location: Location,
        tls: &Arc<ClientConfig>,
    ) -> Result<HttpsClient, ExchangeError> {
        let key = (server.name.clone(), location, Arc::as_ptr(tls).addr());
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        let client =
            exchange::client(server, location, tls.clone(), Idle { limit: IDLE_LIMIT, timeout: IDLE_TIMEOUT })?;
        if clients.len() >= CLIENTS_LIMIT {
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(client)
    }
}
