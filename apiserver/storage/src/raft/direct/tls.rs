//! Mutual TLS between API servers. The files are read for each handshake, since certificates are renewed in place.

use kubus_client::certificate;
use kubus_http::tls::provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, CommonState, RootCertStore, ServerConfig};
use std::io::{Error, Result};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// A connection, and the key id of its other end.
type Verified = (TlsStream<TcpStream>, String);

/// The certificate with which an API server opens and accepts direct connections.
pub struct PeerIdentity {
    roots: Arc<RootCertStore>,
    certificate: PathBuf,
    key: PathBuf,
    /// A renewal keeps the key.
    pub(super) key_id: String,
}

impl PeerIdentity {
    /// Checks the files. `ca` is the cluster's CA in PEM.
    pub fn load(ca: &str, certificate: PathBuf, key: PathBuf) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());
        let missing = || Error::other(format!("cannot read a certificate from {}", certificate.display()));
        let key_id = certificate::read(&certificate).ok_or_else(missing)?.key_id;
        let identity = Self { roots: Arc::new(roots), certificate, key, key_id };
        identity.server_config().map(|_| identity)
    }

    fn read(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        let chain = CertificateDer::pem_file_iter(&self.certificate).and_then(Iterator::collect);
        Ok((chain.map_err(Error::other)?, PrivateKeyDer::from_pem_file(&self.key).map_err(Error::other)?))
    }

    fn server_config(&self) -> Result<ServerConfig> {
        let ((chain, key), provider) = (self.read()?, Arc::new(provider()));
        let clients = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider.clone());
        let clients = clients.build().map_err(Error::other)?;
        ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .and_then(|builder| builder.with_client_cert_verifier(clients).with_single_cert(chain, key))
            .map_err(Error::other)
    }

    pub(super) async fn accept(&self, stream: TcpStream) -> Result<Verified> {
        stream.set_nodelay(true)?;
        identify(TlsAcceptor::from(Arc::new(self.server_config()?)).accept(stream).await?.into())
    }

    pub(super) async fn connect(&self, address: SocketAddr) -> Result<Verified> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (chain, key) = self.read()?;
        let config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_protocol_versions(&[&TLS13])
            .and_then(|builder| builder.with_root_certificates(self.roots.clone()).with_client_auth_cert(chain, key))
            .map_err(Error::other)?;
        identify(TlsConnector::from(Arc::new(config)).connect(address.ip().into(), stream).await?.into())
    }
}

fn identify(stream: TlsStream<TcpStream>) -> Result<Verified> {
    let key_id = |state: &CommonState| {
        let (_, leaf) = x509_parser::parse_x509_certificate(state.peer_certificates()?.first()?).ok()?;
        Some(certificate::key_id(&leaf))
    };
    let key_id = key_id(stream.get_ref().1).ok_or_else(|| Error::other("the peer has no certificate"))?;
    Ok((stream, key_id))
}
