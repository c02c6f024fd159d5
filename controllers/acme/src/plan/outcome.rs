//! Applies the outcome of a task, and backs off after a failure.

use super::renewal::{self, Advice, Window};
use super::{Memory, Step, Task, limits};
use crate::hash;
use jiff::{SignedDuration, Timestamp};
use kubus_api::acme::{Order, Reason, Record, Report};
use std::collections::{BTreeMap, BTreeSet};

/// The seconds between failed checks, which count against none of the CA's limits.
const CHECK_BACKOFF_S: [i64; 8] = [5, 5, 10, 20, 40, 60, 120, 300];
/// The seconds between failed orders. Let's Encrypt allows 5 failures an hour, and one a day in the long run.
const ORDER_BACKOFF_S: [i64; 8] = [15, 120, 900, 3_600, 10_800, 21_600, 43_200, 86_400];
/// No wait is longer than this part of the time between now and a certificate's expiry.
const EXPIRY_DIVISOR: i32 = 8;
/// The CA tries only one of a name's addresses, so while a server is down, each order is another chance.
const FREQUENT_BACKOFF: SignedDuration = SignedDuration::from_hours(1);
/// Let's Encrypt pauses a name after 1,152 failures in a row.
const FREQUENT_ORDERS_LIMIT: u32 = 900;
/// The time for the watch to deliver a Secret that has changed.
const WATCH_DELAY: SignedDuration = SignedDuration::from_secs(3);

/// By name.
pub type Problems = BTreeMap<String, Report>;

#[derive(Debug)]
pub enum Outcome {
    /// The other names have passed.
    Checked(Problems),
    Issued,
    /// The Secret is not the one that the plan saw.
    Stale,
    /// `retry_at` is the CA's `Retry-After`.
    Polled {
        window: Option<Window>,
        retry_at: Option<Timestamp>,
    },
    Failed {
        report: Report,
        /// The names that caused it, if that is known.
        problems: Problems,
        retry_at: Option<Timestamp>,
        may_be_issued: bool,
    },
}

fn backoff(steps: &[i64], failures: u32) -> SignedDuration {
    SignedDuration::from_secs(steps[(failures as usize).clamp(1, steps.len()) - 1])
}

/// `expiry` is that of the certificate which the order would save.
pub fn order_backoff(failures: u32, expiry: Option<Timestamp>, now: Timestamp) -> SignedDuration {
    let limit = expiry.map_or(SignedDuration::MAX, |expiry| expiry.duration_since(now).abs() / EXPIRY_DIVISOR);
    backoff(&ORDER_BACKOFF_S, failures).min(limit).max(backoff(&ORDER_BACKOFF_S, 1))
}

fn with_next_order(report: &Report, next: Timestamp) -> Report {
    Report::new(report.reason, format!("{report}; the next order is at {next:.0}"))
}

/// Makes the problems of the names that of the certificate. A new leader has only the earlier summary.
fn summarize(record: &mut Record) {
    let reports = Vec::from_iter(record.failing.values().filter_map(|failing| failing.problem.as_ref()));
    let messages = BTreeSet::from_iter(reports.iter().map(|report| report.message.as_str()));
    if let Some(first) = reports.first() {
        record.problem = Some(Report::new(first.reason, Vec::from_iter(messages).join("; ")));
    } else if record.failing.is_empty() {
        record.problem = None;
    }
}

fn apply_check(record: &mut Record, task: &Task, problems: &Problems, now: Timestamp) {
    for name in task.names.keys() {
        let failing = record.failing.entry(hash(name)).or_default();
        failing.checks = if problems.contains_key(name) { failing.checks.saturating_add(1) } else { 0 };
        if let Some(report) = problems.get(name) {
            failing.until = now + backoff(&CHECK_BACKOFF_S, failing.checks);
            failing.problem = Some(report.clone());
        }
    }
    record.failing.retain(|_, failing| failing.checks > 0 || failing.orders > 0);
    summarize(record);
}

fn apply_issuance(record: &mut Record, task: &Task, now: Timestamp) {
    let issued = task.name_hashes();
    record.failing.retain(|name, _| !issued.contains(name));
    record.dropped.append(&mut record.held);
    record.dropped.retain(|name| !issued.contains(name));
    record.held = issued;
    record.failed_orders = 0;
    record.retry_at = Some(now + WATCH_DELAY);
    summarize(record);
}

/// Only the names with `problems` back off, so the others are ordered again at once.
fn apply_refusal(record: &mut Record, task: &Task, order: &mut Order, problems: &Problems, now: Timestamp) {
    order.failed_names = problems.keys().map(hash).collect();
    for (name, report) in problems {
        let failing = record.failing.entry(hash(name)).or_default();
        failing.orders = failing.orders.saturating_add(1);
        let mut wait = order_backoff(failing.orders, task.expiry().filter(|_| task.served.contains(name)), now);
        // A provider's refusal counts against none of the CA's limits on failures.
        let may_pass_soon = matches!(report.reason, Reason::HttpPortClosed | Reason::DnsUpdateFailed);
        if may_pass_soon && failing.orders < FREQUENT_ORDERS_LIMIT {
            wait = wait.min(FREQUENT_BACKOFF);
        }
        failing.until = (now + wait).max(order.retry_at.unwrap_or(now));
        failing.problem = Some(with_next_order(report, failing.until));
    }
    record.failed_orders = 0;
    record.retry_at = None;
    summarize(record);
}

impl Memory {
    pub fn finish(&mut self, task: &Task, outcome: Outcome, now: Timestamp) {
        self.running.remove(&task.key);
        let (namespace, secret) = &task.key;
        let state = self.state.entry(namespace.clone()).or_default();
        let order = state.orders.iter_mut().rfind(|order| task.step == Step::Order && order.secret == *secret);
        // If the request has changed or is gone, the next plan resets or removes the record.
        let record = state.certificates.entry(secret.clone()).or_default();
        record.inputs = task.inputs;
        match outcome {
            Outcome::Checked(problems) => {
                apply_check(record, task, &problems, now);
                let passed = task.names.keys().filter(|name| !problems.contains_key(*name)).cloned().collect();
                self.checked.insert(task.key.clone(), (task.inputs, passed));
            }
            Outcome::Stale => record.retry_at = Some(now + WATCH_DELAY),
            Outcome::Issued => {
                if let Some(order) = order {
                    order.is_issued = Some(true);
                }
                apply_issuance(record, task, now);
            }
            Outcome::Polled { window, retry_at } => {
                let Some(fingerprint) = task.current.as_ref().map(|current| current.fingerprint) else { return };
                let earlier = self.advice.get(&task.key).filter(|advice| advice.fingerprint == fingerprint);
                let window = window.or(earlier.and_then(|advice| advice.window));
                let poll_at = renewal::next_poll(retry_at, now);
                self.advice.insert(task.key.clone(), Advice { fingerprint, window, poll_at });
            }
            Outcome::Failed { report, mut problems, retry_at, may_be_issued } => {
                let retry_at = retry_at.map(|time| time.min(now + limits::WEEK));
                if let Some(order) = order {
                    order.is_issued = (!may_be_issued).then_some(false);
                    order.retry_at = retry_at;
                    // If the CA names no cause, the new names are suspected, since the others have been issued before.
                    if problems.is_empty() && !task.served.is_empty() {
                        let new = task.names.keys().filter(|name| !task.served.contains(*name));
                        problems.extend(new.map(|name| (name.clone(), report.clone())));
                    }
                    if !problems.is_empty() {
                        return apply_refusal(record, task, order, &problems, now);
                    }
                    let next =
                        (now + order_backoff(record.failed_orders, task.expiry(), now)).max(retry_at.unwrap_or(now));
                    record.retry_at = Some(next);
                    record.problem = Some(with_next_order(&report, next));
                } else {
                    record.failed_checks = record.failed_checks.saturating_add(1);
                    record.retry_at = retry_at.max(Some(now + backoff(&CHECK_BACKOFF_S, record.failed_checks)));
                    record.problem = Some(report);
                }
            }
        }
    }
}
