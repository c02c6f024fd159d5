//! Applies the outcome of a task, and backs off after a failure.

use super::renewal::{self, Advice, Window};
use super::{Memory, Step, Task, limits};
use jiff::{SignedDuration, Timestamp};
use kubus_acme_types::internal::{Record, Report};

/// The seconds between failed checks, which count against none of the CA's limits.
const CHECK_BACKOFF_S: [i64; 8] = [5, 5, 10, 20, 40, 60, 120, 300];
/// The seconds between failed orders. Let's Encrypt allows 5 failures an hour, and one a day in the long run.
const ORDER_BACKOFF_S: [i64; 8] = [15, 120, 900, 3_600, 10_800, 21_600, 43_200, 86_400];
/// The time for the watch to deliver a Secret that has changed.
const WATCH_DELAY: SignedDuration = SignedDuration::from_secs(3);

#[derive(Debug)]
pub enum Outcome {
    Checked,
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
        retry_at: Option<Timestamp>,
        may_be_issued: bool,
    },
}

fn backoff(steps: &[i64], failures: u32) -> SignedDuration {
    SignedDuration::from_secs(steps[(failures as usize).clamp(1, steps.len()) - 1])
}

pub fn order_backoff(failures: u32) -> SignedDuration {
    backoff(&ORDER_BACKOFF_S, failures)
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
            Outcome::Checked => _ = self.checked.insert(task.key.clone(), task.inputs),
            Outcome::Stale => record.retry_at = Some(now + WATCH_DELAY),
            Outcome::Issued => {
                if let Some(order) = order {
                    order.is_issued = Some(true);
                }
                let retry_at = Some(now + WATCH_DELAY);
                *record = Record { inputs: task.inputs, held: task.name_hashes(), retry_at, ..Record::default() };
            }
            Outcome::Polled { window, retry_at } => {
                let Some(fingerprint) = task.current.as_ref().map(|current| current.fingerprint) else { return };
                let earlier = self.advice.get(&task.key).filter(|advice| advice.fingerprint == fingerprint);
                let window = window.or(earlier.and_then(|advice| advice.window));
                let poll_at = renewal::next_poll(retry_at, now);
                self.advice.insert(task.key.clone(), Advice { fingerprint, window, poll_at });
            }
            Outcome::Failed { report, retry_at, may_be_issued } => {
                let retry_at = retry_at.map(|time| time.min(now + limits::WEEK));
                if let Some(order) = order {
                    order.is_issued = (!may_be_issued).then_some(false);
                    order.retry_at = retry_at;
                    let next = (now + order_backoff(record.failed_orders)).max(retry_at.unwrap_or(now));
                    record.retry_at = Some(next);
                    record.problem =
                        Some(Report::new(report.reason, format!("{report}; the next order is at {next:.0}")));
                } else {
                    record.failed_checks = record.failed_checks.saturating_add(1);
                    record.retry_at = retry_at.max(Some(now + backoff(&CHECK_BACKOFF_S, record.failed_checks)));
                    record.problem = Some(report);
                }
            }
        }
    }
}
