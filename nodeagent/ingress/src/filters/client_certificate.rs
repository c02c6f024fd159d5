//! Client certificates. The handshake only proves that the client has the certificate's key. Each request is then
//! checked against the CA of its own host, so neither a different server name nor an older connection bypasses it.

use super::access::forbidden;
use super::url::expand;
use super::{Exchange, Reply};
use crate::authority::Authority;
use crate::path::VALUE_ESCAPES;
use crate::termination::ClientValidation;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use kubus_proto::ingress_annotations::{ClientCertificate, Verification};
use percent_encoding::utf8_percent_encode;
use regex::bytes::Regex;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::{Arc, Mutex, PoisonError};
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::x509::X509Name;

/// The headers that describe the certificate to the backend.
const HEADERS: [&str; 4] = ["ssl-client-verify", "ssl-client-subject-dn", "ssl-client-issuer-dn", "ssl-client-cert"];
const PEM_LINE_BYTES: usize = 64;

/// What a client presented when it was asked for a certificate.
#[derive(Debug)]
pub struct Presented {
    chain: Vec<CertificateDer<'static>>,
    subject: String,
    issuer: String,
    /// The last CA that the chain was checked against, and the result.
    checked: Mutex<Option<(Arc<Authority>, bool)>>,
}

impl Presented {
    pub fn new(chain: &[CertificateDer<'static>]) -> Self {
        let leaf = chain.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
        let (subject, issuer) =
            leaf.map(|(_, leaf)| (rfc_2253(leaf.subject()), rfc_2253(leaf.issuer()))).unwrap_or_default();
        Self { chain: chain.to_vec(), subject, issuer, checked: Mutex::default() }
    }

    fn is_issued_by(&self, authority: &Arc<Authority>) -> bool {
        let mut checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        checked.take_if(|(known, _)| !Arc::ptr_eq(known, authority));
        checked.get_or_insert_with(|| (authority.clone(), authority.accepts_client(&self.chain, UnixTime::now()))).1
    }

    fn is_issued_by_any(&self, authorities: &[Arc<Authority>]) -> bool {
        // The CA that accepted it last comes first, so that a further request costs no verification.
        let last = self.checked.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let is_known =
            last.is_some_and(|(last, is_valid)| is_valid && authorities.iter().any(|one| Arc::ptr_eq(one, &last)));
        is_known || authorities.iter().any(|authority| self.is_issued_by(authority))
    }
}

/// The certificate that a host requires.
#[derive(Debug)]
pub struct ClientAuth {
    pub settings: ClientCertificate,
    pub authority: Arc<Authority>,
    pub subject: Option<Arc<Regex>>,
}

impl ClientAuth {
    pub fn is_required(&self) -> bool {
        self.settings.verification == Verification::Required
    }

    /// Admits the request and describes its certificate in headers, or rejects it.
    pub fn apply(&self, exchange: &mut Exchange<'_>) -> Result<(), Reply> {
        let connection = exchange.connection;
        if connection.peer.is_tls && connection.presented.is_none() {
            return Err(Reply::misdirected());
        }
        let presented = connection.presented.as_ref().filter(|presented| !presented.chain.is_empty());
        let is_valid = presented.map(|presented| {
            presented.chain.len() - 1 <= self.settings.depth && presented.is_issued_by(&self.authority)
        });
        let problem = match (is_valid, self.settings.verification) {
            (None, Verification::Required) => Some("400 a client certificate is required\n"),
            (Some(false), Verification::Required | Verification::Optional) => {
                Some("400 the client certificate is not valid\n")
            }
            _ => None,
        };
        if let Some(text) = problem {
            return Err(match &self.settings.error_page {
                Some(page) => Reply::redirect(StatusCode::FOUND, &expand(page, exchange, None)),
                None => Reply::new(StatusCode::BAD_REQUEST, text),
            });
        }
        let subject = presented.map_or("", |presented| presented.subject.as_str());
        if self.subject.as_ref().is_some_and(|regex| is_valid != Some(true) || !regex.is_match(subject.as_bytes())) {
            return Err(forbidden());
        }
        describe(exchange, presented.zip(is_valid), self.settings.is_passed);
        Ok(())
    }
}

/// Like [`ClientAuth::apply`], for the routes of a Gateway's listener.
pub fn validate(validation: &ClientValidation, exchange: &mut Exchange<'_>) -> Result<(), Reply> {
    let presented = exchange.connection.presented.as_ref();
    let checked = presented.filter(|presented| !presented.chain.is_empty());
    let checked = checked.map(|presented| (presented, presented.is_issued_by_any(&validation.authorities)));
    if validation.is_required && !checked.is_some_and(|(_, is_valid)| is_valid) {
        return Err(if presented.is_none() { Reply::misdirected() } else { forbidden() });
    }
    describe(exchange, checked, false);
    Ok(())
}

/// Tells the backend about the client's certificate, if it has one, and whether that is valid.
fn describe(exchange: &mut Exchange<'_>, checked: Option<(&Presented, bool)>, is_passed: bool) {
    for name in HEADERS {
        exchange.head.headers.remove(name);
        exchange.head.headers.remove(name.replace('-', "_"));
    }
    let result = checked.map_or("NONE", |(_, is_valid)| if is_valid { "SUCCESS" } else { "FAILED" });
    let mut values = vec![result.to_owned()];
    if let Some((presented, _)) = checked {
        values.extend([presented.subject.clone(), presented.issuer.clone()]);
        values.extend(is_passed.then(|| escaped_pem(&presented.chain[0])));
    }
    HEADERS.into_iter().zip(&values).for_each(|(name, value)| exchange.set_header(name, value));
}

/// A distinguished name as nginx prints it. Separators in values are escaped, so a value cannot pose as an attribute.
fn rfc_2253(name: &X509Name<'_>) -> String {
    let mut parts = Vec::new();
    for attribute in name.iter_attributes() {
        let oid = attribute.attr_type();
        let mut part = oid2abbrev(oid, oid_registry()).map_or_else(|_| oid.to_id_string(), str::to_owned) + "=";
        for byte in attribute.as_slice() {
            match byte {
                b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => part.extend(['\\', char::from(*byte)]),
                b' '..=b'~' if *byte != b'=' => part.push(char::from(*byte)),
                _ => part.push_str(&format!("\\{byte:02X}")),
            }
        }
        parts.push(part);
    }
    parts.reverse();
    parts.join(",")
}

fn escaped_pem(certificate: &[u8]) -> String {
    let encoded = STANDARD.encode(certificate);
    let lines: Vec<_> = encoded.as_bytes().chunks(PEM_LINE_BYTES).map(String::from_utf8_lossy).collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"));
    utf8_percent_encode(&pem, VALUE_ESCAPES).to_string()
}
