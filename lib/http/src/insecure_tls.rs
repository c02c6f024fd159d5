//! TLS without certificate verification, for probes and proxies to pods, whose certificates have no known CA. As in
//! Kubernetes, the authenticated path to the node identifies the peer and TLS only encrypts.

use crate::tls::{ServerVerifier, client_config};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Handshake timeout in milliseconds.
const HANDSHAKE_MS: u64 = 10_000;

static CONNECTOR: LazyLock<TlsConnector> =
    LazyLock::new(|| Arc::new(client_config(ServerVerifier::insecure(), None)).into());

/// Performs a TLS handshake over `connection`, accepting any certificate.
pub async fn connect<C: AsyncRead + AsyncWrite + Unpin>(connection: C) -> io::Result<TlsStream<C>> {
    let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
    let connecting = CONNECTOR.connect(name, connection);
    tokio::time::timeout(Duration::from_millis(HANDSHAKE_MS), connecting).await.map_err(io::Error::other)?
}
