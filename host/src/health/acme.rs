//! Automatic certificates in `kubus status`, from the ACME controller's saved state.

use crate::connection::SYSTEM_NAMESPACE;
use crate::progress::print_line;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kubus_api::ConditionStatus;
use kubus_api::acme::{AcmeLedger, AutoCertificate, Record, Saved};
use kubus_client::{Api, Bus};
use serde_json::Value;

/// With this part of its lifetime left, a certificate is a problem even if the controller has recorded no failure.
const OVERDUE_DIVISOR: i32 = 8;
/// Its holder runs the ACME controller.
const LEASE: &str = "kube-controller-manager";
/// For a failover or a restart, and for the difference between clocks.
const LEASE_GRACE_S: i64 = 30;

/// Prints the certificates, and returns those that are not being renewed.
pub async fn status(bus: &Bus) -> Vec<String> {
    print(bus).await.unwrap_or_else(|error| vec![format!("cannot list the automatic certificates: {error:#}")])
}

/// Since when, and why, the saved state is out of date.
async fn staleness(bus: &Bus) -> anyhow::Result<Option<String>> {
    let lease = Api::<Lease>::namespaced(bus, SYSTEM_NAMESPACE).get(LEASE).await?;
    if let Some(since) = abandoned_since(&lease, Timestamp::now()) {
        return Ok(Some(format!("unknown since {since:.0}: no controller manager is running; run: kubus up")));
    }
    for certificate in Api::<AutoCertificate>::all(bus).list().await? {
        let mut conditions = certificate.status.conditions.into_iter();
        if let Some(unknown) = conditions.find(|condition| condition.status == ConditionStatus::Unknown) {
            return Ok(Some(unknown.message));
        }
    }
    Ok(None)
}

fn abandoned_since(lease: &Lease, now: Timestamp) -> Option<Timestamp> {
    let spec = lease.spec.as_ref()?;
    let renewed = spec.renew_time.as_ref()?.0;
    let limit = i64::from(spec.lease_duration_seconds.unwrap_or_default()) + LEASE_GRACE_S;
    (now.duration_since(renewed).as_secs() > limit).then_some(renewed)
}

async fn print(bus: &Bus) -> anyhow::Result<Vec<String>> {
    // Undecoded, so that a damaged ledger is reported.
    let saved = Saved::new(&Api::<AcmeLedger>::all(bus).cast::<Value>().list().await?);
    let staleness = staleness(bus).await?;
    let no_problem = if staleness.is_some() { "unknown" } else { "-" };
    let mut problems = saved.damage;
    problems.extend(staleness.map(|why| format!("the state of the automatic certificates is {why}")));
    print_line!("\n{:<32} {:<21} PROBLEM", "AUTOMATIC CERTIFICATE", "EXPIRES");
    for (namespace, state) in &saved.state {
        for (secret, record) in &state.certificates {
            let name = format!("{namespace}/{secret}");
            let expiry = record.validity.map_or("-".to_owned(), |validity| validity.not_after.to_string());
            print_line!(
                "{name:<32} {expiry:<21} {}",
                record.problem.as_ref().map_or(no_problem, |report| report.reason.as_str())
            );
            if let Some(problem) = expiry_problem(record, Timestamp::now()) {
                problems
                    .push(format!("the certificate {name} {problem}; see: kubus why -n {namespace} {}", record.source));
            }
        }
    }
    Ok(problems)
}

/// A site that has no certificate yet is its tenant's concern, and does not make the cluster unhealthy.
fn expiry_problem(record: &Record, now: Timestamp) -> Option<String> {
    let validity = record.validity?;
    let verb = if validity.not_after < now { "expired" } else { "expires" };
    let is_overdue = validity.last_part(OVERDUE_DIVISOR) < now;
    if record.is_partial && record.problem.is_some() && !is_overdue {
        return Some("lacks some of its names".to_owned());
    }
    let is_at_risk = record.problem.is_some() || is_overdue;
    is_at_risk.then(|| format!("{verb} at {} and is not being renewed", validity.not_after))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::acme::{Reason, Report, Validity};

    #[test]
    fn failing_or_overdue_renewal_is_a_problem() {
        let day = |number: i64| Timestamp::from_second(number * 86_400).expect("a time");
        let valid = Record { validity: Some(Validity { not_before: day(0), not_after: day(90) }), ..Record::default() };
        assert_eq!(expiry_problem(&valid, day(76)), None);
        assert!(expiry_problem(&valid, day(80)).expect("overdue").starts_with("expires at 1970-04-01"));
        assert!(expiry_problem(&valid, day(91)).expect("expired").starts_with("expired"));
        let failing = Record { problem: Some(Report::new(Reason::CaaForbids, "")), ..valid };
        assert!(expiry_problem(&failing, day(60)).is_some());
        let partial = Record { is_partial: true, ..failing.clone() };
        assert!(expiry_problem(&partial, day(10)).expect("partial").starts_with("lacks"));
        assert_eq!(expiry_problem(&Record { validity: None, ..failing }, day(60)), None);
    }
}
