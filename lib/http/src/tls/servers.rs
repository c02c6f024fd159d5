//! Verifies server certificates against a CA bundle, or accepts any.

use super::{algorithms, check_time, has_issued, parse, signature, verifying_provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::public_key::PublicKey;

/// The shortest RSA modulus that ring verifies.
const SHORTEST_MODULUS_BYTES: usize = 256;
/// The size of an uncompressed point on P-521. TLS 1.2 lets such a key sign with any hash.
const P521_POINT_BYTES: usize = 133;

/// Decides whether a client trusts a server.
#[derive(Debug)]
pub struct ServerVerifier(Option<Bundle>);

#[derive(Debug)]
struct Bundle {
    certificates: Vec<CertificateDer<'static>>,
    /// `None` on a system without CAs, which can still use plain HTTP.
    chains: Option<Arc<WebPkiServerVerifier>>,
    alternative_names: Vec<String>,
}

impl Bundle {
    /// Whether a server's certificate is marked `CA:true`, and comes directly from a trusted CA. `openssl req -x509`
    /// marks it so by default. Go accepts that, and rustls does not.
    fn has_issued_serving_ca(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let Some(leaf) = parse(certificate).ok().filter(is_unrestricted_ca) else { return false };
        let issuers = self.certificates.iter().filter_map(|issuer| parse(issuer).ok());
        issuers.filter(is_unrestricted_ca).any(|issuer| check_time(&issuer, now).is_ok() && has_issued(&issuer, &leaf))
    }
}

/// Only rustls evaluates constraints, so a certificate that has any is left to it.
fn is_unrestricted_ca(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca()
        && certificate.extensions().iter().all(|extension| match extension.parsed_extension() {
            ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
            ParsedExtension::ExtendedKeyUsage(usage) => usage.server_auth || usage.any,
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_) => true,
            _ => !extension.critical,
        })
}

/// The configuration of a client that presents `identity` if the server asks for a certificate.
#[expect(clippy::disallowed_methods)]
pub fn client_config(verifier: ServerVerifier, identity: Option<Arc<CertifiedKey>>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(crate::tls::provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    }
}

fn chain_verifier(
    roots: Arc<RootCertStore>,
    revocations: Vec<CertificateRevocationListDer<'static>>,
) -> Result<Arc<WebPkiServerVerifier>, VerifierBuilderError> {
    WebPkiServerVerifier::builder_with_provider(roots, verifying_provider()).with_crls(revocations).build()
}

fn has_name(certificate: &CertificateDer<'_>, wanted: &str) -> Option<bool> {
    if let Ok(host) = ServerName::try_from(wanted) {
        return Some(verify_server_name(&ParsedCertificate::try_from(certificate).ok()?, &host).is_ok());
    }
    let parsed = parse(certificate).ok()?;
    let mut names = parsed.subject_alternative_name().ok()??.value.general_names.iter();
    Some(names.any(|name| matches!(name, GeneralName::URI(name) | GeneralName::DNSName(name) if *name == wanted)))
}

impl ServerVerifier {
    /// Accepts any certificate. The peer is anonymous, so its certificate must not be used after the handshake.
    pub fn insecure() -> Self {
        Self(None)
    }

    /// Accepts a chain that ends in `roots`, and a certificate that is itself one of `certificates`, as with
    /// self-signed webhooks.
    pub fn trusting(
        certificates: Vec<CertificateDer<'static>>,
        roots: RootCertStore,
    ) -> Result<Self, VerifierBuilderError> {
        let chains = Some(chain_verifier(Arc::new(roots), Vec::new())?);
        Ok(Self(Some(Bundle { certificates, chains, alternative_names: Vec::new() })))
    }

    /// Trusts the system's CAs, and also `certificates`.
    #[expect(clippy::disallowed_methods)]
    pub fn system_and(mut certificates: Vec<CertificateDer<'static>>) -> Self {
        certificates.extend(rustls_native_certs::load_native_certs().certs);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let chains = chain_verifier(Arc::new(roots), Vec::new()).ok();
        Self(Some(Bundle { certificates, chains, alternative_names: Vec::new() }))
    }

    /// Accepts a chain that ends in `roots` and is not revoked. If there are `alternative_names`, the certificate must
    /// have one of these DNS names or URIs instead of the server's name.
    pub fn for_backend(
        roots: Arc<RootCertStore>,
        revocations: Vec<CertificateRevocationListDer<'static>>,
        alternative_names: Vec<String>,
    ) -> Result<Self, VerifierBuilderError> {
        let chains = Some(chain_verifier(roots, revocations)?);
        Ok(Self(Some(Bundle { certificates: Vec::new(), chains, alternative_names })))
    }

    /// Where any certificate is accepted, the signature authenticates nobody. So one that Go can verify and ring
    /// cannot is no reason to fail.
    fn skips(&self, certificate: &CertificateDer<'_>) -> bool {
        let has_unsupported_key = || {
            parse(certificate).is_ok_and(|certificate| match certificate.public_key().parsed() {
                Ok(PublicKey::RSA(key)) => key.modulus.len() < SHORTEST_MODULUS_BYTES,
                Ok(PublicKey::EC(point)) => point.data().len() == P521_POINT_BYTES,
                _ => false,
            })
        };
        self.0.is_none() && has_unsupported_key()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        revocation: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(bundle) = &self.0 else { return Ok(ServerCertVerified::assertion()) };
        if bundle.certificates.contains(certificate) || bundle.has_issued_serving_ca(certificate, now) {
            check_time(&parse(certificate)?, now)?;
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            return Ok(ServerCertVerified::assertion());
        }
        let chains = bundle.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        match chains.verify_server_cert(certificate, intermediates, name, revocation, now) {
            // rustls checks the name only after the chain.
            Ok(_)
            | Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !bundle.alternative_names.is_empty() => {
                let is_named = bundle.alternative_names.iter().any(|name| has_name(certificate, name) == Some(true));
                is_named.then(ServerCertVerified::assertion).ok_or(CertificateError::NotValidForName.into())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.skips(certificate) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => signature::tls12(message, certificate, signed, &algorithms()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.skips(certificate) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => signature::tls13(message, certificate, signed, &algorithms()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
