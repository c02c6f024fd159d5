//! The gateway's TLS configuration: its serving certificate and client certificate verification.

pub mod clients;
pub(crate) mod issue;
pub(crate) mod serving;

use clients::ClientVerifier;
use kubus_http::tls::provider;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serving::ServingCertificate;
use std::path::Path;
use std::sync::Arc;

/// Why TLS cannot be configured.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A certificate or key file cannot be read.
    #[error("cannot read {path}: {reason}")]
    Read {
        /// The file.
        path: String,
        /// The cause.
        reason: String,
    },
    /// A file cannot be written.
    #[error("cannot write {path}: {source}")]
    Write {
        /// The file.
        path: String,
        /// The cause.
        source: std::io::Error,
    },
    /// A certificate cannot be issued.
    #[error("cannot issue a certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// The certificate and key do not match or are unsupported.
    #[error("invalid certificate or key: {0}")]
    Use(#[from] rustls::Error),
    /// The CA certificate cannot be used to verify clients.
    #[error("cannot verify client certificates with this CA: {0}")]
    Verify(#[from] rustls::server::VerifierBuilderError),
    /// A certificate cannot be parsed.
    #[error("cannot parse the certificate: {0}")]
    Damaged(String),
}

/// The TLS configuration of a listener.
#[derive(Clone)]
pub struct Tls {
    /// Used for the handshake.
    pub server: Arc<ServerConfig>,
    /// Verifies client certificates after the handshake.
    pub clients: Arc<ClientVerifier>,
}

/// Builds the TLS configuration. Each handshake uses the current certificate of `serving`.
pub fn configuration(serving: &Arc<ServingCertificate>) -> Result<Tls, TlsError> {
    let provider = Arc::new(provider());
    let clients = Arc::new(ClientVerifier::new(&serving.files().authority, provider.clone())?);
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(clients.request.clone()))
        .with_cert_resolver(serving.clone());
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Tls { server: Arc::new(server), clients })
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let error = |reason: String| TlsError::Read { path: path.display().to_string(), reason };
    let found: Vec<CertificateDer> = CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect)
        .map_err(|e: rustls::pki_types::pem::Error| error(e.to_string()))?;
    if found.is_empty() { Err(error("the file contains no PEM certificate".to_owned())) } else { Ok(found) }
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_file(path)
        .map_err(|e| TlsError::Read { path: path.display().to_string(), reason: e.to_string() })
}
