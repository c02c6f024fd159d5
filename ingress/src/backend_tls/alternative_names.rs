//! Accepts a backend's certificate by the `subjectAltNames` of a BackendTLSPolicy instead of the server name.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::Arc;
use x509_parser::extensions::GeneralName;

#[derive(Debug)]
pub struct Verifier {
    pub chain: Arc<WebPkiServerVerifier>,
    pub names: Vec<String>,
}

fn has_name(certificate: &CertificateDer<'_>, name: &str) -> Option<bool> {
    if let Ok(host) = ServerName::try_from(name) {
        return Some(verify_server_name(&ParsedCertificate::try_from(certificate).ok()?, &host).is_ok());
    }
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let mut all = parsed.subject_alternative_name().ok()??.value.general_names.iter();
    Some(all.any(|own| matches!(own, GeneralName::URI(own) | GeneralName::DNSName(own) if *own == name)))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // rustls checks the name only after the chain.
        match self.chain.verify_server_cert(leaf, intermediates, name, ocsp, now) {
            Ok(_)
            | Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => {}
            Err(error) => return Err(error),
        }
        let is_named = self.names.iter().any(|name| has_name(leaf, name) == Some(true));
        is_named.then(ServerCertVerified::assertion).ok_or(CertificateError::NotValidForName.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
