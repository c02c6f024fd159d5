//! Clients for backends and authentication servers that may use TLS. Connections are pooled per address and per
//! setting, so that a route never reuses one that was made with another's certificate or without verification.

use crate::backend_stream::PodConnector;
use crate::http2::IDLE_TIMEOUT;
use crate::proxy::{PING_INTERVAL, client_builder};
use crate::secrets::Contents;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector};
use hyper_util::client::legacy::Client;
use kubus_http::tls::{ServerVerifier, client_config};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// How to use TLS to a server.
#[derive(Clone, Debug, Default)]
pub struct BackendTls {
    /// The client certificate and the CA.
    pub secret: Option<Arc<Contents>>,
    /// The client certificate, if it is in another Secret.
    pub client: Option<Arc<Contents>>,
    pub verifies: bool,
    pub name: String,
    pub sends_name: bool,
    /// If there are any, the certificate must have one of these DNS names or URIs instead of `name`.
    pub alternative_names: Vec<String>,
}

impl BackendTls {
    fn configuration(&self, is_http2: bool) -> Result<ClientConfig, rustls::Error> {
        let verifier = if self.verifies {
            let authority = self.secret.as_ref().and_then(|secret| secret.authority.as_ref().ok());
            let authority = authority.ok_or_else(|| rustls::Error::General("there is no CA".to_owned()))?;
            let names = self.alternative_names.clone();
            ServerVerifier::for_backend(authority.roots.clone(), authority.revocations.clone(), names)
                .map_err(|error| rustls::Error::General(error.to_string()))?
        } else {
            ServerVerifier::insecure()
        };
        let client = self.client.as_ref().or(self.secret.as_ref());
        let identity = client.and_then(|secret| secret.certificate.as_ref().ok());
        let mut configuration = client_config(verifier, identity.cloned());
        configuration.enable_sni = self.sends_name;
        configuration.alpn_protocols = if is_http2 { vec![b"h2".to_vec()] } else { Vec::new() };
        Ok(configuration)
    }

    pub fn connector(
        &self,
        address: SocketAddr,
        is_http2: bool,
    ) -> Result<HttpsConnector<PodConnector>, rustls::Error> {
        let name = ServerName::try_from(self.name.clone()).unwrap_or_else(|_| address.ip().into());
        let name = Arc::new(FixedServerNameResolver::new(name));
        Ok(HttpsConnector::new(PodConnector::new(address), self.configuration(is_http2)?, false, name))
    }
}

/// A client for one address. A request's scheme decides whether it uses TLS.
pub type TlsClient<B> = Client<HttpsConnector<PodConnector>, B>;
/// The address, the Secrets' versions, the server's names, and whether to verify, to send the name and to use HTTP/2.
type PoolKey = (SocketAddr, [Option<String>; 2], String, Vec<String>, [bool; 3]);

pub struct TlsClients<B>(Mutex<HashMap<PoolKey, (TlsClient<B>, Instant)>>);

impl<B: http_body::Body<Data: Send> + Send> TlsClients<B> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    pub fn of(
        &self,
        address: SocketAddr,
        tls: &BackendTls,
        is_http2: bool,
        now: Instant,
    ) -> Result<TlsClient<B>, rustls::Error> {
        let versions = [&tls.secret, &tls.client].map(|secret| secret.as_ref().map(|secret| secret.version.clone()));
        let key = (
            address,
            versions,
            tls.name.clone(),
            tls.alternative_names.clone(),
            [tls.verifies, tls.sends_name, is_http2],
        );
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((client, used)) = clients.get_mut(&key) {
            *used = now;
            return Ok(client.clone());
        }
        clients.retain(|_, (_, used)| now.duration_since(*used) < IDLE_TIMEOUT);
        let connector = tls.connector(address, is_http2)?;
        let client = client_builder().http2_only(is_http2).http2_keep_alive_interval(PING_INTERVAL).build(connector);
        clients.insert(key, (client.clone(), now));
        Ok(client)
    }
}
