//! Verifies server certificates against a CA bundle, or accepts any.

use super::{algorithms, check_time, parse, signature};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::extensions::GeneralName;
use x509_parser::public_key::PublicKey;

/// The shortest RSA modulus that ring verifies.
const SHORTEST_MODULUS_BYTES: usize = 256;
/// The size of an uncompressed point on P-521, which ring lacks.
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

/// The configuration of a client that presents `identity` if the server asks for a certificate.
#[expect(clippy::disallowed_methods)]
pub fn client_config(verifier: ServerVerifier, identity: Option<Arc<CertifiedKey>>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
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
    WebPkiServerVerifier::builder_with_provider(roots, Arc::new(ring::default_provider()))
        .with_crls(revocations)
        .build()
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
    fn skips(&self, certificate: &CertificateDer<'_>, scheme: SignatureScheme) -> bool {
        let has_unsupported_key = || {
            parse(certificate).is_ok_and(|certificate| match certificate.public_key().parsed() {
                Ok(PublicKey::RSA(key)) => key.modulus.len() < SHORTEST_MODULUS_BYTES,
                Ok(PublicKey::EC(point)) => point.data().len() == P521_POINT_BYTES,
                _ => false,
            })
        };
        self.0.is_none() && (scheme == SignatureScheme::ECDSA_NISTP521_SHA512 || has_unsupported_key())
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
        if bundle.certificates.contains(certificate) {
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
        match self.skips(certificate, signed.scheme) {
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
        match self.skips(certificate, signed.scheme) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => signature::tls13(message, certificate, signed, &algorithms()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = algorithms().supported_schemes();
        schemes.extend(self.0.is_none().then_some(SignatureScheme::ECDSA_NISTP521_SHA512));
        schemes
    }
}
