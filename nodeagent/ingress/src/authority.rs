//! The CAs in a Secret.

use kubus_http::tls::ClientCa;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use std::sync::Arc;

/// Trusted CAs and their revocation lists.
#[derive(Debug)]
pub struct Authority {
    pub roots: Arc<RootCertStore>,
    pub revocations: Vec<CertificateRevocationListDer<'static>>,
    pub(crate) clients: Arc<ClientCa>,
}

impl Authority {
    /// Reads the values of `ca.crt` and `ca.crl`. The error describes what is wrong with them.
    pub fn read(bundle: Option<&[u8]>, revocations: Option<&[u8]>) -> Result<Self, String> {
        let certificates: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(bundle.ok_or("it has no ca.crt")?).collect();
        let certificates = certificates.map_err(|error| format!("ca.crt is not valid PEM: {error}"))?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| format!("ca.crt has an invalid certificate: {error}"))?;
        }
        let lists: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(revocations.unwrap_or_default()).collect();
        let lists =
            lists.ok().filter(|lists| lists.is_empty() == revocations.is_none()).ok_or("ca.crl is not valid PEM")?;
        let roots = Arc::new(roots);
        let clients = ClientCa::new(certificates, roots.clone(), &lists)
            .map_err(|error| format!("ca.crt or ca.crl cannot be used: {error}"))?;
        Ok(Self { roots, revocations: lists, clients: Arc::new(clients) })
    }

    pub fn accepts_client(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> bool {
        chain.split_first().is_some_and(|(leaf, intermediates)| self.clients.check(leaf, intermediates, now).is_ok())
    }
}
