//! Derives the AutoCertificates from the state. Pure.

use super::{Observed, State, covers};
use crate::Key;
use crate::requests::NAMES_LIMIT;
use jiff::Timestamp;
use kubus_api::acme::{AutoCertificateStatus, READY, Reason, Record, Report, UP_TO_DATE};
use kubus_api::{Condition, ConditionStatus, condition};
use std::collections::{BTreeMap, BTreeSet};

/// What the AutoCertificates should show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statuses {
    Known(BTreeMap<Key, AutoCertificateStatus>),
    /// The controller has not been able to read or save its state since this time.
    UnknownSince(Timestamp),
}

/// What to do with one AutoCertificate.
pub enum Change {
    Write(AutoCertificateStatus),
    Delete,
}

/// Tenants read it, so the cause, which may name another namespace, is only in the log.
pub fn unknown_since(time: Timestamp) -> Report {
    let message = format!("unknown since {time:.0}: the controller manager cannot read or save its state; see its log");
    Report::new(Reason::StateUnknown, message)
}

impl Statuses {
    pub fn new(state: &State, observed: &Observed, now: Timestamp) -> Self {
        let mut all = BTreeMap::new();
        for (key, request) in &observed.requests.by_secret {
            let Some(record) = state.get(&key.0).and_then(|state| state.certificates.get(&key.1)) else { continue };
            let pending = |reason, message: &str| Condition::new(READY, false, reason, message, now);
            let ready = match observed.certificates.get(key) {
                None => pending("NotIssued", "the Secret has no certificate from Kubus"),
                Some(current) if current.validity.not_after < now => pending("Expired", "the certificate has expired"),
                Some(current) => match request.names.iter().find(|name| !covers(&current.names, name)) {
                    Some(name) => pending("NameMissing", &format!("the certificate lacks {name}")),
                    None => {
                        let message = format!("valid until {}", current.validity.not_after);
                        Condition::new(READY, true, Reason::CertificateIssued.as_str(), message, now)
                    }
                },
            };
            let up_to_date = up_to_date(record, &ready, now);
            let retry_at = record.retry_at.max(record.failing.values().map(|failing| failing.until).min());
            let status = AutoCertificateStatus {
                source: record.source.clone(),
                dns_names: request.names.iter().take(NAMES_LIMIT).cloned().collect(),
                validity: record.validity,
                retry_at: retry_at.filter(|_| record.problem.is_some()),
                conditions: vec![ready, up_to_date],
            };
            all.insert(key.clone(), status);
        }
        Self::Known(all)
    }

    /// The objects that need a [`Self::change`].
    pub fn outdated(&self, existing: &BTreeMap<Key, &AutoCertificateStatus>) -> Vec<Key> {
        let mut keys: BTreeSet<&Key> = existing.keys().collect();
        if let Self::Known(all) = self {
            keys.extend(all.keys());
        }
        keys.into_iter().filter(|key| self.change(key, existing.get(*key).copied()).is_some()).cloned().collect()
    }

    /// `None` if the object is as it should be. `before` is its status, if it exists.
    pub fn change(&self, key: &Key, before: Option<&AutoCertificateStatus>) -> Option<Change> {
        let mut status = match self {
            Self::Known(all) => match all.get(key) {
                Some(status) => status.clone(),
                None => return before.map(|_| Change::Delete),
            },
            Self::UnknownSince(time) => {
                let Report { reason, message } = unknown_since(*time);
                let unknown = |kind| Condition::new(kind, ConditionStatus::Unknown, reason.as_str(), &message, *time);
                AutoCertificateStatus { conditions: vec![unknown(READY), unknown(UP_TO_DATE)], ..before?.clone() }
            }
        };
        // A condition keeps its time while it holds, so an idle controller writes nothing.
        let earlier = before.map(|before| before.conditions.clone()).unwrap_or_default();
        for new in std::mem::replace(&mut status.conditions, earlier) {
            condition::set(&mut status.conditions, new);
        }
        if before == Some(&status) { None } else { Some(Change::Write(status)) }
    }
}

fn up_to_date(record: &Record, ready: &Condition, now: Timestamp) -> Condition {
    let not_yet = |reason: Reason, message: &str| Condition::new(UP_TO_DATE, false, reason.as_str(), message, now);
    match &record.problem {
        Some(problem) => not_yet(problem.reason, &problem.message),
        None if ready.status == ConditionStatus::True => Condition { r#type: UP_TO_DATE.to_owned(), ..ready.clone() },
        None => not_yet(Reason::CertificatePending, "it is being checked and ordered"),
    }
}
