//! Verifies the signature of a handshake, which proves that the peer has the key of its certificate.

use super::{is_parsed_by_rustls, parse};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, DigitallySignedStruct, Error};

pub(crate) fn tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if is_parsed_by_rustls(certificate) {
        return crypto::verify_tls12_signature(message, certificate, signed, algorithms);
    }
    let certificate = parse(certificate)?;
    let key = &certificate.public_key().subject_public_key.data;
    let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
    let is_valid = algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok());
    is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
}

pub(crate) fn tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if is_parsed_by_rustls(certificate) {
        return crypto::verify_tls13_signature(message, certificate, signed, algorithms);
    }
    let certificate = parse(certificate)?;
    crypto::verify_tls13_signature_with_raw_key(message, &certificate.public_key().raw.into(), signed, algorithms)
}
