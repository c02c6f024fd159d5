//! The `caBundle` of a webhook's client configuration.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_proto::status::Cause;
use kubus_schema::causes::invalid;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;

/// Why a bundle cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// It is not PEM.
    #[error(transparent)]
    Pem(#[from] rustls::pki_types::pem::Error),
    /// It holds no certificate.
    #[error("there is no certificate in the caBundle, and the system has none")]
    Empty,
    /// A certificate is malformed.
    #[error(transparent)]
    Certificate(#[from] rustls::Error),
}

/// The PEM of a `clientConfig`; empty if it has no bundle.
pub fn of(client_config: &Value) -> Vec<u8> {
    STANDARD.decode(client_config["caBundle"].as_str().unwrap_or_default()).unwrap_or_default()
}

/// Parses a PEM bundle into its certificates and the trust roots that they make.
pub fn parse(pem: &[u8]) -> Result<(Vec<CertificateDer<'static>>, RootCertStore), BundleError> {
    let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if certificates.is_empty() {
        return Err(BundleError::Empty);
    }
    let mut roots = RootCertStore::empty();
    for certificate in &certificates {
        roots.add(certificate.clone())?;
    }
    Ok((certificates, roots))
}

/// Validates the bundle of the `clientConfig` at `path`, if it has one.
pub fn check(path: &str, client_config: &Value) -> Option<Cause> {
    let pem = Some(of(client_config)).filter(|pem| !pem.is_empty())?;
    let detail = format!("unable to load root certificates: {}", parse(&pem).err()?);
    Some(invalid(format!("{path}.caBundle"), client_config["caBundle"].clone(), detail))
}
