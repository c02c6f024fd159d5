//! Decides whether a namespace may have a certificate for its names, and how each name is validated.

use crate::hash;
use crate::requests::{NAMES_LIMIT, Request, Requests};
use kubus_acme_types::internal::{ANY_NAMESPACE, Reason, Report, Settings, is_within};
use kubus_proto::selector::is_dns_subdomain;
use std::collections::BTreeMap;
use std::net::IpAddr;

const LABEL_LIMIT_BYTES: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Validation {
    Http,
    Dns { zone: String },
}

fn invalid(message: impl AsRef<str>) -> Report {
    Report::new(Reason::InvalidCertificateRequest, message)
}

/// `held` are the names that this Secret got last time.
pub fn admit(
    settings: &Settings,
    requests: &Requests,
    namespace: &str,
    request: &Request,
    held: &[u64],
) -> Result<BTreeMap<String, Validation>, Report> {
    if let Some(message) = request.invalid {
        return Err(invalid(message));
    }
    if request.names.len() > NAMES_LIMIT {
        return Err(invalid(format!("a certificate can have {NAMES_LIMIT} names; use several Secrets")));
    }
    let admit = |name: &String| Ok((name.clone(), admit_name(settings, requests, namespace, name, held)?));
    request.names.iter().map(admit).collect()
}

fn admit_name(
    settings: &Settings,
    requests: &Requests,
    namespace: &str,
    name: &str,
    held: &[u64],
) -> Result<Validation, Report> {
    let base = name.strip_prefix("*.").unwrap_or(name);
    let has_valid_labels = is_dns_subdomain(base) && base.split('.').all(|label| label.len() <= LABEL_LIMIT_BYTES);
    if !has_valid_labels || !base.contains('.') || base.parse::<IpAddr>().is_ok() {
        return Err(invalid(format!("{name} is not a fully qualified DNS name")));
    }
    let owners = owners(settings, base);
    let is_owner = owners.contains(&namespace);
    let remedy = format!("an administrator can add {base}={namespace} to acme-domain-owners");
    let not_owned = |cause: &str| Err(Report::new(Reason::HostNotOwned, format!("{name} {cause}; {remedy}")));
    if !is_owner && !owners.is_empty() && !owners.contains(&ANY_NAMESPACE) {
        return not_owned("is reserved for another namespace");
    }
    // The update key proves control of every name in the zone, also of those outside the cluster. So DNS-01 needs an owner.
    let zones = settings.dns_zones.iter().filter(|zone| is_within(base, zone));
    let zone = zones.max_by_key(|zone| zone.len());
    if base != name && zone.is_none() {
        return Err(invalid(format!("the wildcard {name} needs DNS-01, but is in none of acme-dns-zones")));
    }
    if base != name && !is_owner {
        return not_owned("could cover the hosts of other namespaces");
    }
    // Age cannot decide between two namespaces, because a tenant can add a host to an old object.
    if !is_owner && !held.contains(&hash(name)) && is_contested(requests, namespace, name) {
        return not_owned("is also a host of another namespace");
    }
    Ok(zone.filter(|_| !owners.is_empty()).map_or(Validation::Http, |zone| Validation::Dns { zone: zone.clone() }))
}

/// The owners of the longest domain that contains `name`.
fn owners<'a>(settings: &'a Settings, name: &str) -> Vec<&'a str> {
    let domains = settings.owners().map(|(domain, _)| domain);
    let longest = domains.filter(|domain| is_within(name, domain)).max_by_key(|domain| domain.len());
    settings.owners().filter(|(domain, _)| Some(*domain) == longest).map(|(_, namespace)| namespace).collect()
}

fn is_contested(requests: &Requests, namespace: &str, name: &str) -> bool {
    // A wildcard of Gateway API covers several labels. One such as `*.com` is nobody's domain.
    let suffixes = name.match_indices('.').map(|(position, _)| &name[position + 1..]);
    let wildcards = suffixes.filter(|suffix| suffix.contains('.')).map(|suffix| format!("*.{suffix}"));
    let mut claims = wildcards.chain([name.to_owned()]).filter_map(|host| requests.claims.get(&host)).flatten();
    claims.any(|claim| claim.namespace != namespace && !claim.parents.iter().any(|parent| parent == namespace))
}
