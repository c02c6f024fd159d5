//! Decides whether a namespace may have a certificate for its names, and how each name is validated.

use super::Names;
use crate::hash;
use crate::requests::{Request, Requests};
use kubus_api::acme::{DomainOwners, Reason, Record, Report, Settings};
use kubus_proto::selector::is_dns_subdomain;
use std::collections::BTreeMap;
use std::net::IpAddr;

const LABEL_LIMIT_BYTES: usize = 63;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    Http,
    Dns,
    /// DNS-01 if a CNAME leads into one of the zones, and otherwise HTTP-01.
    DnsIfAliased,
}

/// The name that the CA looks up for DNS-01.
pub fn challenge_name(name: &str) -> String {
    format!("_acme-challenge.{}", name.trim_start_matches("*."))
}

fn invalid(message: impl AsRef<str>) -> Report {
    Report::new(Reason::InvalidCertificateRequest, message)
}

pub struct Admission<'a> {
    pub settings: &'a Settings,
    pub owners: DomainOwners,
    pub requests: &'a Requests,
}

impl Admission<'_> {
    /// Returns the admitted names and the first refusal. `issued` are the names in the Secret.
    pub fn admit(
        &self,
        namespace: &str,
        request: &Request,
        record: &Record,
        issued: &Names,
    ) -> (BTreeMap<String, Validation>, Option<Report>) {
        let mut refusal = request.fault().map(invalid);
        let names = match refusal {
            None => Vec::from_iter(&request.names),
            // A mistake in a later change stops no renewal.
            Some(_) => {
                issued.iter().filter(|name| request.has_valid_source && record.held.contains(&hash(name))).collect()
            }
        };
        let mut admitted = BTreeMap::new();
        for name in names {
            match self.admit_name(namespace, name, record) {
                Ok(validation) => _ = admitted.insert(name.clone(), validation),
                Err(report) => refusal = refusal.or(Some(report)),
            }
        }
        (admitted, refusal)
    }

    fn admit_name(&self, namespace: &str, name: &str, record: &Record) -> Result<Validation, Report> {
        let base = name.strip_prefix("*.").unwrap_or(name);
        let has_valid_labels = is_dns_subdomain(base) && base.split('.').all(|label| label.len() <= LABEL_LIMIT_BYTES);
        if !has_valid_labels || !base.contains('.') || base.parse::<IpAddr>().is_ok() {
            return Err(invalid(format!("{name} is not a fully qualified DNS name")));
        }
        let is_owner = self.owners.is_owner(base, namespace);
        let remedy = format!("an administrator can add {base}={namespace} to acme-domain-owners");
        let not_owned = |cause: &str| Err(Report::new(Reason::HostNotOwned, format!("{name} {cause}; {remedy}")));
        if self.owners.refuses(base, namespace) {
            return not_owned("is reserved for another namespace");
        }
        // The update key proves control of every name in the zone, also of those outside the cluster. So DNS-01 needs an owner.
        let may_use_dns = !self.owners.of(base).is_empty() && !self.settings.dns_zones.is_empty();
        let is_in_zone = self.settings.zone_of(&challenge_name(name)).is_some();
        if base != name && !is_in_zone && !may_use_dns {
            return Err(invalid(format!(
                "the wildcard {name} needs DNS-01; set acme-dns-zones and acme-domain-owners"
            )));
        }
        if base != name && !is_owner {
            return not_owned("could cover the hosts of other namespaces");
        }
        let is_held = record.held.contains(&hash(name)) || record.dropped.contains(&hash(name));
        // Age cannot decide between two namespaces, because a tenant can add a host to an old object.
        if !is_owner && !is_held && self.is_contested(namespace, name) {
            return not_owned("is also a host of another namespace");
        }
        Ok(match may_use_dns {
            true if is_in_zone || base != name => Validation::Dns,
            true => Validation::DnsIfAliased,
            false => Validation::Http,
        })
    }

    fn is_contested(&self, namespace: &str, name: &str) -> bool {
        // A wildcard of Gateway API covers several labels. One such as `*.com` is nobody's domain.
        let suffixes = name.match_indices('.').map(|(position, _)| &name[position + 1..]);
        let wildcards = suffixes.filter(|suffix| suffix.contains('.')).map(|suffix| format!("*.{suffix}"));
        wildcards.chain([name.to_owned()]).any(|host| {
            let claims = self.requests.claims.get(&host).into_iter().flatten();
            let mut served = claims.filter(|claim| !self.owners.refuses(&host, &claim.namespace));
            served.any(|claim| claim.namespace != namespace && !claim.parents.iter().any(|parent| parent == namespace))
        })
    }
}
