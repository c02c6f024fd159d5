//! Selects the TLS certificate for each handshake by SNI. Certificates come from Secrets, with a self-signed default
//! for other hosts.

use crate::authority::Authority;
use crate::table::{Key, Query, Table};
use crate::termination::Termination;
use arc_swap::ArcSwap;
use k8s_openapi::api::core::v1::Secret;
use kubus_http::tls::provider;
use kubus_http::tls::{CertificateRequest, certified_key};
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

/// Common name of the self-signed default certificate.
const DEFAULT_COMMON_NAME: &str = "Kubernetes Ingress Controller Fake Certificate";

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The Secret lacks this key.
    #[error("the Secret has no {0}")]
    Missing(&'static str),
    /// A value is not valid PEM.
    #[error("{part} is not valid PEM: {error}")]
    Unreadable {
        /// The key in the Secret.
        part: &'static str,
        /// The cause.
        error: rustls::pki_types::pem::Error,
    },
    /// The certificate and key do not match or are unsupported.
    #[error(transparent)]
    Unusable(#[from] rustls::Error),
    /// The default certificate cannot be generated.
    #[error("cannot generate a certificate: {0}")]
    Unmade(#[from] rcgen::Error),
}

/// Parses a Secret of type `kubernetes.io/tls`.
pub fn read(secret: &Secret) -> Result<CertifiedKey, CertificateError> {
    let part = |name: &'static str| {
        let found = secret.data.as_ref().and_then(|data| data.get(name)).filter(|part| !part.0.is_empty());
        found.map(|part| part.0.as_slice()).ok_or(CertificateError::Missing(name))
    };
    let unreadable = |part| move |error| CertificateError::Unreadable { part, error };
    let (chain, key) = (part("tls.crt")?, part("tls.key")?);
    let chain: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>().map_err(unreadable("tls.crt"))?;
    if chain.is_empty() {
        return Err(CertificateError::Missing("tls.crt"));
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(unreadable("tls.key"))?;
    Ok(certified_key(chain, key)?)
}

fn default_certificate() -> Result<CertifiedKey, CertificateError> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut parameters = rcgen::CertificateParams::new(vec!["ingress.local".to_owned()])?;
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, DEFAULT_COMMON_NAME);
    let certificate = parameters.self_signed(&key)?;
    let key = PrivateKeyDer::try_from(key.serialize_der()).map_err(|why| rustls::Error::General(why.to_owned()))?;
    Ok(CertifiedKey::from_der(vec![certificate.der().clone()], key, &provider())?)
}

/// The loaded certificates, by Secret.
#[derive(Debug)]
pub struct Certificates {
    table: Arc<ArcSwap<Table>>,
    known: RwLock<HashMap<Key, Arc<CertifiedKey>>>,
    default_certificate: Arc<CertifiedKey>,
}

impl Certificates {
    /// Creates an empty store. `table` maps hosts to Secrets.
    pub fn new(table: Arc<ArcSwap<Table>>) -> Result<Self, CertificateError> {
        Ok(Self { table, known: RwLock::default(), default_certificate: Arc::new(default_certificate()?) })
    }

    /// Sets or removes the certificate of the Secret `key`.
    pub fn put(&self, key: &Key, certificate: Option<CertifiedKey>) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        match certificate {
            Some(certificate) => drop(known.insert(key.clone(), Arc::new(certificate))),
            None => drop(known.remove(key)),
        }
    }

    fn of_host(&self, host: &str) -> Arc<CertifiedKey> {
        // In this order, because a certificate is removed after the table that needs it has been replaced.
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        let table = self.table.load();
        let loaded = || known.get(table.certificate(host)?);
        table.served_certificate(host).or_else(loaded).unwrap_or(&self.default_certificate).clone()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // rustls lowercases the server name.
        Some(self.of_host(hello.server_name().unwrap_or_default()))
    }
}

/// Builds the TLS configuration of the HTTPS listener.
pub fn configuration(certificates: Arc<Certificates>) -> Result<Arc<ServerConfig>, CertificateError> {
    let mut server = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(certificates);
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(server))
}

/// The configuration for one handshake: `base`, unless a Gateway listener has the certificate, or the host requires one
/// from the client. Also returns whether it does.
pub(crate) fn choose(base: &Arc<ServerConfig>, table: &Table, query: &Query<'_>) -> (Arc<ServerConfig>, bool) {
    let of_ingresses = || table.candidates(query).filter(|one| one.with_ingresses).map(|one| one.paths);
    let termination = table.termination(query);
    let clients = termination.and_then(|termination| termination.clients.as_ref());
    let authorities = of_ingresses().flat_map(|paths| &paths.client_auth).map(|auth| &auth.authority);
    let mut authorities = authorities.chain(clients.into_iter().flat_map(|clients| &clients.authorities)).peekable();
    let asking = authorities.peek().is_some().then(|| {
        // A listener must not lock out an Ingress's clients. The requests for its own routes are checked anyway.
        let is_alone = of_ingresses().all(|paths| paths.ingress_owners.is_empty());
        with_verifier(base, verifier(authorities, is_alone && clients.is_some_and(|clients| clients.is_required)))
    });
    let mut own = asking.and_then(Result::ok);
    let asks = own.is_some();
    if let Some(certificate) = termination.and_then(|termination| termination.certificate(query.host)) {
        own.get_or_insert_with(|| ServerConfig::clone(base)).cert_resolver =
            Arc::new(SingleCertAndKey::from(certificate.clone()));
    }
    (own.map_or_else(|| base.clone(), Arc::new), asks)
}

/// The configuration for a connection of a TLSRoute, whose protocol the controller does not know.
pub(crate) fn for_stream(base: &ServerConfig, termination: &Termination, name: &str) -> Option<Arc<ServerConfig>> {
    let mut server = match &termination.clients {
        Some(clients) => with_verifier(base, verifier(clients.authorities.iter(), clients.is_required)).ok()?,
        None => base.clone(),
    };
    server.alpn_protocols.clear();
    server.cert_resolver = Arc::new(SingleCertAndKey::from(termination.certificate(name)?.clone()));
    Some(Arc::new(server))
}

fn verifier<'a>(
    authorities: impl Iterator<Item = &'a Arc<Authority>>,
    is_required: bool,
) -> Arc<dyn ClientCertVerifier> {
    let authorities: Vec<_> = authorities.collect();
    let hints = authorities.iter().flat_map(|authority| authority.roots.subjects()).collect();
    let issuers = authorities.iter().map(|authority| authority.clients.clone()).collect();
    Arc::new(if is_required {
        CertificateRequest::required(hints, issuers)
    } else {
        CertificateRequest::optional(hints)
    })
}

pub(crate) fn has_name(certificate: &CertifiedKey, name: &str) -> bool {
    let leaf = certificate.end_entity_cert().and_then(ParsedCertificate::try_from);
    leaf.is_ok_and(|leaf| ServerName::try_from(name).is_ok_and(|name| verify_server_name(&leaf, &name).is_ok()))
}

/// Derives from `base` a configuration that asks the client for its certificate.
fn with_verifier(base: &ServerConfig, verifier: Arc<dyn ClientCertVerifier>) -> Result<ServerConfig, rustls::Error> {
    let mut server = ServerConfig::builder_with_provider(base.crypto_provider().clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(base.cert_resolver.clone());
    server.alpn_protocols.clone_from(&base.alpn_protocols);
    // The configuration lasts for one connection, so no session could be resumed.
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok(server)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::ByteString;

    fn secret(parts: &[(&str, &str)]) -> Secret {
        let data = parts.iter().map(|(name, text)| ((*name).to_owned(), ByteString(text.as_bytes().to_vec())));
        Secret { data: Some(data.collect()), ..Secret::default() }
    }

    #[test]
    fn secrets_are_read_and_shown_to_their_hosts() {
        let pair = || rcgen::generate_simple_self_signed(vec!["foo.com".to_owned()]).expect("a certificate");
        let (one, other) = (pair(), pair());
        let (certificate, key) = (one.cert.pem(), one.signing_key.serialize_pem());
        for (parts, expected) in [
            (&[("tls.crt", "")][..], "the Secret has no tls.crt"),
            (&[("tls.crt", "x"), ("tls.key", &key)], "the Secret has no tls.crt"),
            (&[("tls.crt", &certificate)], "the Secret has no tls.key"),
            (&[("tls.crt", &certificate), ("tls.key", "x")], "tls.key is not valid PEM"),
            (
                &[("tls.crt", &certificate), ("tls.key", &other.signing_key.serialize_pem())],
                "keys may not be consistent",
            ),
        ] {
            let error = read(&secret(parts)).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        let key_of = ("a".to_owned(), "keys".to_owned());
        let table = Table { certificates: [("foo.com".to_owned(), key_of.clone())].into(), ..Table::default() };
        let all = Certificates::new(Arc::new(ArcSwap::from_pointee(table))).expect("our own");
        let shown = |host: &str| all.of_host(host).cert[0].clone();
        let default_certificate = shown("foo.com");
        all.put(&key_of, Some(read(&secret(&[("tls.crt", &certificate), ("tls.key", &key)])).expect("a pair")));
        assert_eq!((&shown("foo.com"), shown("bar.com")), (one.cert.der(), default_certificate.clone()));
        all.put(&key_of, None);
        assert_eq!(shown("foo.com"), default_certificate);
    }
}
