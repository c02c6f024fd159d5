//! Checks that the Secrets of an Ingress hold what it uses them for.

use super::ingress::setting;
use super::tls;
use crate::cache::Filter;
use crate::finding::Finding;
use crate::phrase::{Name, phrase};
use crate::text::enumerate;
use crate::typed::{Ingress, OrEmpty};
use crate::view::{Lookup, SECRET, View};
use kubus_proto::json::entries;

/// Annotations that name a Secret, and the key that it needs.
const KEYS: [(&str, &str); 2] = [("auth-secret", "auth"), ("auth-tls-secret", "ca.crt")];

/// A Secret without which access control refuses every request.
pub fn access_problem(view: &View, ingress: Ingress) -> Option<Finding> {
    KEYS.into_iter().find_map(|(annotation, key)| {
        let name = setting(ingress, annotation)?.rsplit('/').next()?;
        let is_off = key == "ca.crt" && setting(ingress, "auth-tls-verify-client") == Some("off");
        if is_off || !kubus_proto::selector::is_dns_subdomain(name) {
            return None;
        }
        let summary = phrase!("refuses its requests: it cannot use its {}", annotation);
        let secret = match view.optional(|| view.get(SECRET, ingress.namespace(), name)) {
            Lookup::Missing(secret) => return Some(Finding::missing(summary, secret)),
            other => other.found()?,
        };
        let keys = Vec::from_iter(entries(&secret.json["data"]).map(|(key, _)| key.as_str()));
        if keys.contains(&key) || key == "auth" && setting(ingress, "auth-secret-type") == Some("auth-map") {
            return None;
        }
        let others = (!keys.is_empty()).then(|| phrase!(", only {}", Name(enumerate(&keys))));
        let finding = Finding::unhealthy("KeyNotFound", summary).next(secret.reference().command("edit"));
        Some(finding.caused_by(secret.reference(), phrase!("has no key {}{}", key, others)))
    })
}

/// Whether each of `hosts` gets a valid certificate from another TLS entry of the namespace.
pub fn has_other_certificate(view: &View, ingress: Ingress, hosts: &[&str]) -> bool {
    let all: Vec<Ingress> = view.list_of(ingress.namespace(), Filter::All).unwrap_or_default();
    let is_served = |host: &&str| {
        let entries = all.iter().flat_map(|other| other.spec.tls.or_empty());
        let listing = entries.filter(|entry| entry.hosts.or_empty().iter().any(|listed| listed == host));
        listing.flat_map(|entry| &entry.secret_name).any(|secret| {
            view.get(SECRET, ingress.namespace(), secret).found().is_some()
                && tls::problem(view, ingress.namespace(), secret, &[host]).is_none()
        })
    };
    !hosts.is_empty() && hosts.iter().all(is_served)
}
