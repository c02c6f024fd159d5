//! Routes problems to receivers, and decides when each gets a message. Pure.
//!
//! There is no queue of messages: what a receiver is owed follows from each problem's `deliveries`. So an outage takes no
//! memory, and ends with the current state instead of a replay.

use crate::elapsed;
use crate::message::Message;
use crate::symptom::{RETRY_DELAY, Symptom};
use jiff::Timestamp;
use kubus_client::internal::retry::Backoff;
use kubus_problems_types::internal::{Delivery, Format, Problem, Receiver, ReceiverStatus, Settings, Subject};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest time between two messages that people read. What happens meanwhile goes into one.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(15);
/// The interval of heartbeats, and of the repetitions that keep Alertmanager's alerts firing.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// How long Alertmanager expects a resolved alert to be repeated.
const RESOLVED_REPEAT: Duration = Duration::from_mins(5);
const FIRST_BACKOFF: Duration = Duration::from_secs(2);
const BACKOFF_LIMIT: Duration = Duration::from_secs(60);
const RETRY_AFTER_LIMIT: Duration = Duration::from_mins(15);
/// The most problems in one request, which then stays below the 1 MiB that proxies allow.
pub const BATCH_LIMIT: usize = 50;
const INHERITED: &str =
    "it belongs to the cluster that this one was restored from; to use it here, set its --url again";

/// A message was not accepted.
#[derive(Clone, Debug, Default)]
pub struct Failure {
    pub cause: String,
    pub retry_after: Duration,
}

/// The timing of one receiver's messages. At most one is in flight.
#[derive(Default)]
struct Pace {
    is_sending: bool,
    attempted: Timestamp,
    pause: Duration,
    failures: u32,
}

pub struct Notifier {
    cluster_id: String,
    /// Has the keys of `statuses` once it is configured.
    settings: Option<Settings>,
    paces: BTreeMap<String, Pace>,
    pub statuses: BTreeMap<String, ReceiverStatus>,
}

impl Notifier {
    pub fn new(cluster_id: &str, statuses: BTreeMap<String, ReceiverStatus>) -> Self {
        Self { cluster_id: cluster_id.to_owned(), settings: None, paces: BTreeMap::new(), statuses }
    }

    pub fn configure(&mut self, settings: Settings) {
        self.statuses.retain(|name, _| settings.receivers.contains_key(name));
        self.paces.retain(|name, pace| {
            // A corrected receiver need not wait for its backoff.
            pace.is_sending
                || self.settings.as_ref().is_some_and(|old| old.receivers.get(name) == settings.receivers.get(name))
        });
        for (name, receiver) in &settings.receivers {
            let status = self.statuses.entry(name.clone()).or_default();
            status.is_inherited = receiver.owner.as_ref() != Some(&self.cluster_id);
            if status.is_inherited {
                status.error = None;
                status.test.clone_from(&receiver.test);
                status.test_error = Some(INHERITED.to_owned());
            }
        }
        self.settings = Some(settings);
    }

    /// The receivers that get nothing. The other receivers are told about them.
    pub fn symptoms(&self) -> impl Iterator<Item = Symptom> {
        self.statuses.iter().filter_map(|(name, status)| {
            let cause = status.error.as_deref().or(status.is_inherited.then_some(INHERITED))?;
            let message = format!("receiver {name} gets no notifications: {cause}");
            let root = Subject::new("", "Receiver", "", name);
            let symptom = Symptom::plain(root, "ReceiverFailing", &message, &format!("kubus notify test {name}"));
            Some(Symptom { delay: RETRY_DELAY, ..symptom })
        })
    }

    /// Records in each problem which receivers must learn of it.
    pub fn route(&self, problems: &mut [Problem], now: Timestamp) {
        let Some(settings) = &self.settings else { return };
        for problem in problems {
            let mut deliveries = std::mem::take(&mut problem.deliveries);
            let takes = |receiver: &Receiver, problem: &Problem| {
                receiver.owner.as_ref() == Some(&self.cluster_id)
                    && receiver.format != Format::Heartbeat
                    && problem.severity >= receiver.severity
                    && problem.concerns(&receiver.namespaces)
            };
            deliveries.retain(|name, _| settings.receivers.get(name).is_some_and(|receiver| takes(receiver, problem)));
            if problem.is_open() {
                let silences =
                    settings.silences.values().filter(|silence| silence.until > now && silence.applies_to(problem));
                problem.silenced_until = silences.map(|silence| silence.until).max();
            }
            if problem.silenced_until.is_some() {
                deliveries.retain(|_, delivery| *delivery != Delivery::Pending);
            } else if problem.ended.is_none() {
                for (name, _) in settings.receivers.iter().filter(|(_, receiver)| takes(receiver, problem)) {
                    deliveries.entry(name.clone()).or_insert(Delivery::Pending);
                }
            }
            problem.deliveries = deliveries;
        }
    }

    /// The messages to send now. Each must be passed to [`Self::finish`].
    pub fn plan(&mut self, problems: &[Problem], is_working: bool, now: Timestamp) -> Vec<Message> {
        let Some(settings) = &self.settings else { return Vec::new() };
        // The watchdog is the only one who can report that notifications fail.
        let has_failed_receiver = problems.iter().any(|Problem { object, ended, .. }| {
            ended.is_none()
                && !object.is_object()
                && object.kind == "Receiver"
                && self.statuses.get(&object.name).is_some_and(|status| status.error.is_some())
                && settings.receivers.get(&object.name).is_some_and(|receiver| receiver.format != Format::Heartbeat)
        });
        let mut messages = Vec::new();
        for (name, receiver) in &settings.receivers {
            let Some(status) = self.statuses.get_mut(name).filter(|status| !status.is_inherited) else { continue };
            let pace = self.paces.entry(name.clone()).or_default();
            let is_test = receiver.test.is_some() && receiver.test != status.test;
            let waited = elapsed(pace.attempted, now);
            if pace.is_sending || !is_test && waited < pace.pause {
                continue;
            }
            let cluster = if receiver.cluster_name.is_empty() { &self.cluster_id } else { &receiver.cluster_name };
            let message = if is_test {
                Message::test(name, receiver, cluster, now)
            } else if receiver.format == Format::Heartbeat {
                if !is_working || has_failed_receiver {
                    continue;
                }
                Message::new(name, receiver, cluster, &[])
            } else {
                let selected = select(problems, name, receiver.format, now);
                if selected.is_empty() {
                    status.error = None;
                    continue;
                }
                let has_news = selected.iter().any(|problem| is_news(problem, name));
                if !has_news && pace.failures == 0 && waited < REPEAT_INTERVAL {
                    continue;
                }
                Message::new(name, receiver, cluster, &selected)
            };
            pace.is_sending = true;
            messages.push(message);
        }
        messages
    }

    pub fn finish(&mut self, message: &Message, result: Result<(), Failure>, problems: &mut [Problem], now: Timestamp) {
        let Some(pace) = self.paces.get_mut(&message.name) else { return };
        pace.is_sending = false;
        let Some(status) = self.statuses.get_mut(&message.name) else { return };
        let error = result.as_ref().err().map(|failure| failure.cause.clone());
        if message.is_test {
            status.test.clone_from(&message.receiver.test);
            status.test_error = error;
            return;
        }
        status.error = error;
        pace.attempted = now;
        if let Err(failure) = result {
            // Even a refusal is retried: the administrator may correct the receiver, and nothing is lost then.
            let backoff = Backoff::new(FIRST_BACKOFF, BACKOFF_LIMIT).delay(pace.failures);
            pace.pause = backoff.max(failure.retry_after.min(RETRY_AFTER_LIMIT));
            pace.failures += 1;
            return;
        }
        pace.failures = 0;
        pace.pause = match message.receiver.format {
            Format::Heartbeat => REPEAT_INTERVAL,
            Format::Alertmanager => FIRST_BACKOFF,
            Format::Slack | Format::Ntfy | Format::Webhook => MESSAGE_INTERVAL,
        };
        for sent in &message.problems {
            if let Some(problem) = problems.iter_mut().find(|problem| problem.id == sent.id) {
                let delivery = if sent.is_open() { Delivery::Open(sent.severity) } else { Delivery::Resolved };
                problem.deliveries.insert(message.name.clone(), delivery);
            }
        }
    }
}

fn is_news(problem: &Problem, receiver: &str) -> bool {
    match problem.deliveries.get(receiver) {
        None | Some(Delivery::Resolved) => false,
        Some(Delivery::Pending) => true,
        Some(Delivery::Open(severity)) => {
            !problem.is_open() || *severity < problem.severity && problem.silenced_until.is_none()
        }
    }
}

/// The problems of a receiver's next message, the most urgent first.
fn select<'a>(problems: &'a [Problem], receiver: &str, format: Format, now: Timestamp) -> Vec<&'a Problem> {
    // Alertmanager forgets its alerts when it restarts, and lets them expire.
    let is_repeated = |problem: &Problem| {
        format == Format::Alertmanager
            && problem.deliveries.contains_key(receiver)
            && problem.resolved.is_none_or(|resolved| elapsed(resolved, now) < RESOLVED_REPEAT)
    };
    let mut selected: Vec<&Problem> =
        problems.iter().filter(|problem| is_news(problem, receiver) || is_repeated(problem)).collect();
    selected.sort_by_cached_key(|problem| Reverse((problem.is_open(), problem.severity)));
    if format != Format::Alertmanager {
        selected.truncate(BATCH_LIMIT);
    }
    selected
}
