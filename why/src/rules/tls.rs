//! Checks the certificate in a TLS Secret.

use super::follow;
use crate::finding::Finding;
use crate::object::Object;
use crate::text::enumerate;
use crate::view::{Lookup, SECRET, View};
use base64::Engine;
use jiff::Timestamp;
use kubus_proto::internal::json::text;
use x509_parser::prelude::{GeneralName, parse_x509_pem};

/// The parts of a certificate that clients check.
struct Certificate {
    not_after: Timestamp,
    names: Vec<String>,
}

fn certificate(secret: &Object) -> Option<Certificate> {
    let bytes = base64::engine::general_purpose::STANDARD.decode(text(&secret.json["data"]["tls.crt"])).ok()?;
    let (_, pem) = parse_x509_pem(&bytes).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let alternatives = certificate.subject_alternative_name().ok().flatten();
    let names = alternatives.iter().flat_map(|extension| &extension.value.general_names);
    let names =
        names.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(name.to_lowercase()) } else { None });
    let not_after = Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()?;
    Some(Certificate { not_after, names: names.collect() })
}

fn replace(secret: &Object) -> String {
    let own = secret.reference();
    let create = own.command_in_namespace(&format!("create secret tls {} --cert=FILE --key=FILE", secret.name()));
    format!("{create} --dry-run=client -o yaml | kubus apply -f -")
}

pub fn secret(view: &View, secret: &Object) -> Finding {
    let finding = match certificate(secret) {
        None => Finding::unhealthy("InvalidCertificate", "has no PEM certificate in tls.crt"),
        Some(_) if text(&secret.json["data"]["tls.key"]).is_empty() => {
            Finding::unhealthy("InvalidCertificate", "has no tls.key")
        }
        Some(Certificate { not_after, .. }) if not_after < view.now() => {
            Finding::unhealthy("CertificateExpired", format!("has a certificate that expired at {not_after}"))
        }
        Some(Certificate { not_after, .. }) => {
            return Finding::healthy(format!("has a certificate that is valid until {not_after}"));
        }
    };
    finding.next(replace(secret))
}

/// Why a Secret cannot serve TLS for these hosts.
pub fn problem(view: &View, namespace: &str, name: &str, hosts: &[&str]) -> Option<Finding> {
    let summary = "has no valid TLS certificate";
    let found = match view.get(SECRET, namespace, name) {
        Lookup::Found(found) => found,
        other => return follow(view, other, summary),
    };
    let inner = secret(view, found).about(found.reference());
    if inner.is_problem() {
        return Some(Finding::through(summary, inner));
    }
    // Tutorials make certificates with only a common name, which curl accepts.
    let names = Some(certificate(found)?.names).filter(|names| !names.is_empty())?;
    let covers = |name: &String, host: &str| {
        name == host
            || name.strip_prefix("*.").is_some_and(|parent| host.split_once('.').is_some_and(|own| own.1 == parent))
    };
    let host = hosts.iter().find(|host| !names.iter().any(|name| covers(name, host)))?;
    let predicate = format!("has a certificate for {}, not for {host}", enumerate(&names));
    Some(
        Finding::unhealthy("CertificateHostMismatch", summary)
            .caused_by(found.reference(), &predicate)
            .next(replace(found)),
    )
}
