//! Finds where the CA will look for a name's TXT record: at the end of its CNAMEs, and in the zone that DNS delegates it to.

use super::Attempt;
use super::dns::{self, DnsError};
use super::dns01::failed;
use crate::plan::{Validation, challenge_name};
use hickory_proto::rr::{Name, RData, RecordType};
use kubus_api::acme::{Reason, Report};
use std::net::SocketAddr;

/// It also ends a loop.
const ALIASES_LIMIT: usize = 8;
/// A label that only a wildcard record matches.
const UNUSED_LABEL: &str = "_kubus-wildcard-check";

/// How the challenge of a name is presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Solver {
    Http,
    Update { name: String, zone: String },
    Lego { has_alias: bool },
}

fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

impl Attempt<'_> {
    pub async fn solver(&self, host: &str, validation: Validation) -> Result<Solver, Report> {
        if validation == Validation::Http {
            return Ok(Solver::Http);
        }
        let start = challenge_name(host);
        let target = self.follow_aliases(&start).await;
        let zone = target.as_ref().ok().and_then(|name| self.settings.zone_of(name));
        if zone.is_none() && validation == Validation::DnsIfAliased {
            return Ok(Solver::Http);
        }
        let name = target?;
        let has_alias = name != start;
        let Some(zone) = zone else {
            return Err(failed(match has_alias {
                true => format!("{start} is a CNAME for {name}, which is in none of acme-dns-zones"),
                false => format!("{host} needs DNS-01, but {start} is in none of acme-dns-zones, and has no CNAME"),
            }));
        };
        if self.settings.dns_provider.is_some() {
            return Ok(Solver::Lego { has_alias });
        }
        Ok(Solver::Update { zone: closest_zone(self.primary()?, &name, zone).await?, name })
    }

    async fn follow_aliases(&self, start: &str) -> Result<String, Report> {
        let mut name = start.to_owned();
        for _ in 0..=ALIASES_LIMIT {
            match self.explicit_alias(&name).await {
                Ok(Some(target)) => name = target,
                // The hosts' resolvers need not know a zone for its update to work.
                Err(error) if self.settings.zone_of(&name).is_none() => {
                    return Err(Report::new(Reason::DnsLookupFailed, format!("cannot look up {name}: {error}")));
                }
                Ok(None) | Err(_) => return Ok(name),
            }
        }
        Err(failed(format!("the CNAMEs of {start} form a loop, or a chain of more than {ALIASES_LIMIT}")))
    }

    /// A wildcard CNAME is meant for the site's visitors, and stops matching once the TXT record exists.
    async fn explicit_alias(&self, name: &str) -> Result<Option<String>, DnsError> {
        let Some(target) = self.alias(name).await? else { return Ok(None) };
        let parent = name.split_once('.').map_or(name, |(_, parent)| parent);
        let of_wildcard = self.alias(&format!("{UNUSED_LABEL}.{parent}")).await.unwrap_or_default();
        Ok((of_wildcard.as_ref() != Some(&target)).then_some(target))
    }

    async fn alias(&self, name: &str) -> Result<Option<String>, DnsError> {
        // A resolver would cache the absence of the name, and a private CA may use the same resolver.
        let records = match self.settings.zone_of(name).and(self.primary().ok()) {
            Some(primary) => dns::query(primary, name, RecordType::CNAME).await?,
            None => self.resolver.lookup(name, RecordType::CNAME).await?,
        };
        Ok(records.iter().find_map(|data| if let RData::CNAME(target) = data { Some(text(target)) } else { None }))
    }
}

/// The zone of `name`, which is `listed` or a zone below it. A server accepts a record into the parent, but never serves it.
async fn closest_zone(primary: SocketAddr, mut name: &str, listed: &str) -> Result<String, Report> {
    while name != listed {
        // A hidden primary may refuse queries. If it is down, the update reports that.
        let Ok(response) = dns::exchange(primary, name, RecordType::SOA).await else { break };
        if response.answers.iter().any(|record| matches!(record.data, RData::SOA(_)) && text(&record.name) == name) {
            return Ok(name.to_owned());
        }
        if let Some(referral) = response.authorities.first()
            && let RData::NS(server) = &referral.data
            && !response.authoritative
            && response.answers.is_empty()
        {
            let zone = text(&referral.name);
            let server = text(server);
            return Err(failed(format!("{zone} is delegated to {server}; set acme-dns-server to that zone's primary")));
        }
        name = name.split_once('.').map_or(listed, |(_, parent)| parent);
    }
    Ok(listed.to_owned())
}
