//! Certificate verification for every TLS client and server of Kubus.
//!
//! rustls rejects X.509 version 1, which `openssl x509 -req` writes before OpenSSL 3.2. Go and nginx accept it, so a
//! certificate that rustls cannot parse is parsed here.

mod clients;
mod ecdsa_p521;
mod sec1;
mod servers;
pub(crate) mod signature;
#[cfg(test)]
mod tests;

pub use clients::{CertificateRequest, ClientCa};
pub use sec1::to_sec1;
pub use servers::{ServerVerifier, client_config};

use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, InconsistentKeys};
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;

/// The cryptography of every TLS connection.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but its alternative is a second, far larger C library"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    *ecdsa_p521::ALGORITHMS
}

fn verifying_provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { signature_verification_algorithms: algorithms(), ..provider() })
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, Error> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    parsed.map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding.into())
}

fn is_parsed_by_rustls(certificate: &CertificateDer<'_>) -> bool {
    ParsedCertificate::try_from(certificate).is_ok()
}

fn check_time(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let (validity, now) = (certificate.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    Ok(())
}

/// Tries rustls' algorithms, which exclude SHA-1.
fn has_issued(issuer: &X509Certificate<'_>, leaf: &X509Certificate<'_>) -> bool {
    let (key, signed) = (&issuer.public_key().subject_public_key.data, leaf.tbs_certificate.as_ref());
    issuer.subject() == leaf.issuer()
        && algorithms().all.iter().any(|one| one.verify_signature(key, signed, &leaf.signature_value.data).is_ok())
}

/// A chain and its key, to present to a peer. Fails if they do not match.
pub fn certified_key(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Result<CertifiedKey, Error> {
    let key = provider().key_provider.load_private_key(key)?;
    let leaf = chain.first().ok_or(Error::NoCertificatesPresented)?;
    let expected = parse(leaf)?.public_key().raw.to_vec();
    if key.public_key().is_some_and(|own| own.as_ref() != expected.as_slice()) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}
