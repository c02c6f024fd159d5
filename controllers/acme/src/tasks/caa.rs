//! Finds CAA records (RFC 8659) that would make the CA refuse an order. The CA enforces them, so what Kubus cannot
//! determine is left to it.

use super::Attempt;
use super::delegation::Solver;
use hickory_proto::rr::rdata::CAA;
use hickory_proto::rr::{RData, RecordType};
use kubus_api::acme::{Reason, Report};

impl Attempt<'_> {
    pub async fn check_caa(&self, name: &str, solver: &Solver) -> Result<(), Report> {
        let base = name.trim_start_matches("*.");
        let Some((domain, records)) = self.closest_caa(base).await else { return Ok(()) };
        let identities = self.directory().await.unwrap_or_default().meta.caa_identities;
        let Some(identity) = identities.first() else { return Ok(()) };
        let method = if *solver == Solver::Http { "http-01" } else { "dns-01" };
        let Some(tag) = forbidding_tag(&records, base != name, &identities, method) else { return Ok(()) };
        let message = format!(
            "the CAA records of {domain} do not allow this CA to issue for {name} by {method}; add: {domain}. CAA 0 {tag} {identity:?}"
        );
        Err(Report::new(Reason::CaaForbids, message))
    }

    async fn closest_caa<'n>(&self, mut domain: &'n str) -> Option<(&'n str, Vec<CAA>)> {
        loop {
            let found = self.resolver.lookup(domain, RecordType::CAA).await.ok()?.into_iter();
            let records: Vec<_> =
                found.filter_map(|data| if let RData::CAA(caa) = data { Some(caa) } else { None }).collect();
            if !records.is_empty() {
                return Some((domain, records));
            }
            domain = domain.split_once('.')?.1;
        }
    }
}

/// The tag of the records that apply, if none of them allows the CA and the validation method.
fn forbidding_tag(records: &[CAA], is_wildcard: bool, identities: &[String], method: &str) -> Option<&'static str> {
    let tagged = |tag: &'static str| records.iter().filter(move |record| record.tag.eq_ignore_ascii_case(tag));
    let tag = if is_wildcard && tagged("issuewild").next().is_some() { "issuewild" } else { "issue" };
    let allows = |record: &CAA| {
        let value = String::from_utf8_lossy(&record.value);
        let mut parts = value.split(';').map(str::trim);
        let issuer = parts.next().unwrap_or_default();
        let methods = parts.find_map(|parameter| parameter.strip_prefix("validationmethods="));
        identities.iter().any(|identity| identity.eq_ignore_ascii_case(issuer))
            && methods.is_none_or(|methods| methods.split(',').any(|allowed| allowed == method))
    };
    (tagged(tag).next().is_some() && !tagged(tag).any(allows)).then_some(tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caa_records_forbid_other_cas_and_methods() {
        for (text, is_wildcard, expected) in [
            ("iodef mailto:a@b.test", false, None),
            ("issue other.test|ISSUE CA.test ; accounturi=x", false, None),
            ("issue other.test", true, Some("issue")),
            ("issue ;", false, Some("issue")),
            ("issue ca.test|issuewild ;", false, None),
            ("issue ca.test|issuewild ;", true, Some("issuewild")),
            ("issue ;|issuewild ca.test", true, None),
            ("issue ca.test; validationmethods=http-01", false, Some("issue")),
            ("issue ca.test; validationmethods=http-01,dns-01", false, None),
        ] {
            let record = |(tag, value): (&str, &str)| {
                let mut record = CAA::new_issue(false, None, Vec::new());
                record.tag = tag.into();
                record.value = value.into();
                record
            };
            let records: Vec<_> = text.split('|').filter_map(|line| line.split_once(' ')).map(record).collect();
            assert_eq!(forbidding_tag(&records, is_wildcard, &["ca.test".into()], "dns-01"), expected, "{text}");
        }
    }
}
