//! TLS of the kubelet API. As with a kubelet, the serving certificate is self-signed, since nodes have no CA key.

use kubus_client::certificate::key_id;
use kubus_http::tls::{CertificateRequest, ClientCa};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::{RootCertStore, ServerConfig};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Why TLS cannot be configured.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot issue a serving certificate: {0}")]
    Issue(#[from] rcgen::Error),
    #[error("cannot read the cluster's CA certificate: {0}")]
    Read(#[from] pem::Error),
    #[error("cannot verify clients with the cluster's CA: {0}")]
    Verify(#[from] rustls::server::VerifierBuilderError),
    #[error("invalid certificate: {0}")]
    Use(#[from] rustls::Error),
}

/// The subject of a client certificate that the cluster's CA has signed. Only the API server knows whether it is revoked.
#[derive(Clone)]
pub struct CertifiedUser {
    pub name: String,
    pub groups: Vec<String>,
    pub key_id: String,
    /// Expiry as Unix time.
    pub not_after_s: i64,
}

pub struct Tls {
    /// The handshake accepts any client certificate, so that a token can stand in for an invalid one.
    pub server: Arc<ServerConfig>,
    clients: ClientCa,
}

impl Tls {
    /// `authority` has the cluster's CA certificates in PEM.
    pub fn new(node: &str, address: &str, authority: &str) -> Result<Self, TlsError> {
        let authorities = CertificateDer::pem_slice_iter(authority.as_bytes()).collect::<Result<Vec<_>, _>>()?;
        let mut roots = RootCertStore::empty();
        authorities.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let own = rcgen::CertificateParams::new([node.to_owned(), address.to_owned()])?.self_signed(&pair)?;
        let key = PrivatePkcs8KeyDer::from(pair.serialize_der());
        let mut server = ServerConfig::builder_with_provider(Arc::new(kubus_http::tls::provider()))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::new(CertificateRequest::optional(roots.subjects())))
            .with_single_cert(vec![own.der().clone()], key.into())?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self { server: Arc::new(server), clients: ClientCa::new(authorities, Arc::new(roots), &[])? })
    }

    /// The user of a completed handshake's certificate chain, if it is valid.
    pub fn verify(&self, chain: Option<&[CertificateDer<'_>]>) -> Option<CertifiedUser> {
        let (leaf, intermediates) = chain?.split_first()?;
        self.clients.check(leaf, intermediates, UnixTime::now()).ok()?;
        let (_, certificate) = X509Certificate::from_der(leaf).ok()?;
        let subject = certificate.subject();
        let name = subject.iter_common_name().find_map(|name| name.as_str().ok()).filter(|name| !name.is_empty())?;
        Some(CertifiedUser {
            name: name.to_owned(),
            groups: subject.iter_organization().filter_map(|group| group.as_str().ok()).map(str::to_owned).collect(),
            key_id: key_id(&certificate),
            not_after_s: certificate.validity().not_after.timestamp(),
        })
    }
}
