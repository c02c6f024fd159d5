//! The TLS configuration for one registry.

use crate::settings::Tls;
use kubus_http::tls::{self as shared, ServerVerifier, certified_key};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;

/// A field under `tls` that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {cause}")]
pub struct TlsError {
    pub field: &'static str,
    pub cause: String,
}

fn invalid<E: ToString>(field: &'static str) -> impl Fn(E) -> TlsError {
    move |cause| TlsError { field, cause: cause.to_string() }
}

/// It trusts the system's CAs too, because registries redirect to other hosts for tokens and layers.
pub(crate) fn client_config(tls: &Tls) -> Result<ClientConfig, TlsError> {
    let private = tls.ca.as_deref().map(|pem| certificates(pem, "ca_file")).transpose()?.unwrap_or_default();
    let mut roots = RootCertStore::empty();
    private.iter().try_for_each(|certificate| roots.add(certificate.clone())).map_err(invalid("ca_file"))?;
    let verifier = if tls.is_insecure { ServerVerifier::insecure() } else { ServerVerifier::system_and(private) };
    let Some((chain, key)) = &tls.client else { return Ok(shared::client_config(verifier, None)) };
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).or(Err("it has no unencrypted key in PEM format"));
    let identity = certified_key(certificates(chain, "cert_file")?, key.map_err(invalid("key_file"))?);
    Ok(shared::client_config(verifier, Some(Arc::new(identity.map_err(invalid("key_file"))?))))
}

fn certificates(pem: &str, field: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let parsed: Vec<_> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(invalid(field))?;
    if parsed.is_empty() { Err(invalid(field)("it has no certificate in PEM format")) } else { Ok(parsed) }
}
