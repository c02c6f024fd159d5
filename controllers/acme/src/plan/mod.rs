//! Decides the next step for each certificate: refuse it, wait, poll its renewal information, check its names, or order it.
//! Pure.

mod admission;
mod limits;
mod outcome;
mod renewal;
#[cfg(test)]
mod tests;

pub use admission::Validation;
pub use outcome::Outcome;
pub use renewal::Window;

use crate::certificate::Certificate;
use crate::requests::{Request, Requests, Source};
use crate::{Key, hash};
use jiff::{SignedDuration, Timestamp};
use kubus_acme_types::internal::{NamespaceState, Order, Reason, Record, Report, Settings, event_prefix};
use kubus_proto::internal::sort::SharedSort;
use renewal::Advice;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const CERTIFICATES_PER_NAMESPACE: usize = 100;
const TASKS_LIMIT: usize = 8;
const TASKS_PER_NAMESPACE: usize = 2;
/// Pairs of an object and a Secret that get events. The queue of events is shared with all other controllers.
const REPORTS_PER_NAMESPACE: usize = 300;
/// Events expire after an hour, and `kubus why` needs the last one.
const EVENT_INTERVAL: SignedDuration = SignedDuration::from_mins(20);
/// The longest time between two plans.
const RESYNC_INTERVAL: SignedDuration = SignedDuration::from_mins(1);

/// By namespace.
pub type State = BTreeMap<String, NamespaceState>;

#[derive(Debug, Default)]
pub struct Observed {
    pub requests: Requests,
    /// Those in the Secrets that Kubus manages.
    pub certificates: BTreeMap<Key, Certificate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    PollRenewal,
    Check,
    Order,
}

#[derive(Clone, Debug)]
pub struct Task {
    pub step: Step,
    pub key: Key,
    pub names: BTreeMap<String, Validation>,
    /// The cluster's addresses.
    pub addresses: BTreeSet<IpAddr>,
    pub current: Option<Certificate>,
    /// Whether `current` is from this CA and has these names.
    pub is_renewal: bool,
    inputs: u64,
}

impl Task {
    fn name_hashes(&self) -> Vec<u64> {
        self.names.keys().map(hash).collect()
    }
}

/// What to do once [`Memory::state`] has been saved.
#[derive(Debug)]
pub struct Plan {
    pub tasks: Vec<Task>,
    pub events: Vec<(Source, Report)>,
    pub wake_at: Timestamp,
}

/// The last event of each object about each Secret.
type Reported = BTreeMap<(Source, String), (Report, Timestamp)>;

/// A leader's memory. Only `state` outlives it; losing the rest repeats checks and polls, but no order.
#[derive(Debug, Default)]
pub struct Memory {
    pub state: State,
    /// A certificate has at most one task.
    running: BTreeSet<Key>,
    /// The inputs whose check has passed since the last plan.
    checked: BTreeMap<Key, u64>,
    advice: BTreeMap<Key, Advice>,
    /// By namespace.
    reported: BTreeMap<String, Reported>,
}

impl Memory {
    pub fn new(state: State) -> Self {
        Self { state, ..Self::default() }
    }

    pub fn plan(&mut self, settings: &Settings, observed: &Observed, now: Timestamp) -> Plan {
        self.forget(&observed.requests, now);
        let mut requests = Vec::from_iter(&observed.requests.by_secret);
        // An order takes over the place of its check. Then the longest wait comes first, so that failures starve nothing.
        requests.shared_sort_by_key(|(key, _)| {
            let record = self.state.get(&key.0).and_then(|state| state.certificates.get(&key.1));
            (!self.checked.contains_key(key), record.and_then(|record| record.retry_at))
        });
        let plan = Plan { tasks: Vec::new(), events: Vec::new(), wake_at: now + RESYNC_INTERVAL };
        let mut planner = Planner { memory: self, settings, observed, now, plan };
        for (key, request) in requests {
            let report = planner.reconcile(key, request);
            planner.report(key, request, &report);
        }
        planner.memory.checked.clear();
        planner.plan
    }

    fn forget(&mut self, requests: &Requests, now: Timestamp) {
        let find = |namespace: &String, secret: &String| requests.by_secret.get(&(namespace.clone(), secret.clone()));
        self.state.retain(|namespace, state| {
            state.certificates.retain(|secret, _| find(namespace, secret).is_some());
            state.orders.retain(|order| limits::still_counts(order, now));
            *state != NamespaceState::default()
        });
        self.advice.retain(|key, _| requests.by_secret.contains_key(key));
        self.reported.retain(|namespace, reported| {
            reported.retain(|(source, secret), _| {
                find(namespace, secret).is_some_and(|request| request.sources.contains(source))
            });
            !reported.is_empty()
        });
    }
}

struct Planner<'a> {
    memory: &'a mut Memory,
    settings: &'a Settings,
    observed: &'a Observed,
    now: Timestamp,
    plan: Plan,
}

impl Planner<'_> {
    fn state(&mut self, key: &Key) -> &mut NamespaceState {
        self.memory.state.entry(key.0.clone()).or_default()
    }

    /// Updates the record of a certificate, and returns its condition.
    fn reconcile(&mut self, key: &Key, request: &Request) -> Report {
        // The name becomes part of the saved state, whose size must stay bounded.
        if !kubus_proto::selector::is_dns_subdomain(&key.1) {
            let message = request.invalid.unwrap_or("one of its TLS entries lacks a valid secretName");
            return Report::new(Reason::InvalidCertificateRequest, message);
        }
        let records = &mut self.state(key).certificates;
        if !records.contains_key(&key.1) && records.len() >= CERTIFICATES_PER_NAMESPACE {
            let message = format!("the namespace has reached its limit of {CERTIFICATES_PER_NAMESPACE} certificates");
            return Report::new(Reason::RateLimited, message);
        }
        let mut record = records.remove(&key.1).unwrap_or_default();
        let parts = request.names.iter().cloned().chain(self.settings.arguments());
        let inputs = hash(Vec::from_iter(parts).join(" "));
        if record.inputs != inputs {
            // The change may be the remedy, so the backoff starts again. The limits still apply.
            record = Record { inputs, held: record.held, ..Record::default() };
            record.held.retain(|held| request.names.iter().any(|name| hash(name) == *held));
        }
        if let Some(source) = request.sources.first() {
            record.source = format!("{}/{}", source.kind.to_ascii_lowercase(), source.name);
        }
        let current = self.observed.certificates.get(key);
        record.validity = current.map(|current| current.validity);
        let suitable = current.filter(|current| current.names == request.names && current.ca == self.ca());
        match admission::admit(self.settings, &self.observed.requests, &key.0, request, &record.held) {
            Ok(names) => {
                let task = Task {
                    step: Step::Check,
                    key: key.clone(),
                    names,
                    addresses: request.addresses.clone(),
                    current: current.cloned(),
                    is_renewal: suitable.is_some(),
                    inputs,
                };
                if suitable.is_none_or(|current| self.is_due(current, &task, &mut record)) {
                    self.obtain(task, &mut record);
                }
            }
            Err(refusal) => record.problem = Some(refusal),
        }
        let report = record.problem.clone().unwrap_or_else(|| match suitable {
            Some(current) => {
                Report::new(Reason::CertificateIssued, format!("valid until {}", current.validity.not_after))
            }
            None => Report::new(Reason::CertificatePending, "it is being checked and ordered"),
        });
        self.state(key).certificates.insert(key.1.clone(), record);
        report
    }

    fn ca(&self) -> u64 {
        hash(self.settings.directory())
    }

    /// Whether `time` has come. If not, there will be another plan then.
    fn has_come(&mut self, time: Timestamp) -> bool {
        if time > self.now {
            self.plan.wake_at = self.plan.wake_at.min(time);
        }
        time <= self.now
    }

    /// Whether `current` must be renewed now. Keeps its renewal information fresh.
    fn is_due(&mut self, current: &Certificate, task: &Task, record: &mut Record) -> bool {
        let advice =
            self.memory.advice.get(&task.key).filter(|advice| advice.fingerprint == current.fingerprint).copied();
        if advice.is_none_or(|advice| self.has_come(advice.poll_at)) && !self.memory.checked.contains_key(&task.key) {
            self.start(Task { step: Step::PollRenewal, ..task.clone() });
        }
        let Some(advice) = advice else { return false };
        let is_due = self.has_come(renewal::due_at(current, advice.window));
        if !is_due {
            record.problem = None;
        }
        is_due
    }

    fn obtain(&mut self, task: Task, record: &mut Record) {
        if self.memory.running.contains(&task.key) || record.retry_at.is_some_and(|time| !self.has_come(time)) {
            return;
        }
        let key = task.key.clone();
        let domains: BTreeSet<u64> = task.names.keys().map(|name| hash(limits::registered_domain(name))).collect();
        let order = Order {
            time: self.now,
            secret: key.1.clone(),
            ca: self.ca(),
            names: task.name_hashes(),
            domains: domains.into_iter().collect(),
            // A tenant can write any certificate into its Secret, so only the record proves a renewal.
            is_renewal: task.is_renewal && record.held == task.name_hashes(),
            ..Order::default()
        };
        if let Some((until, report)) = limits::delay(&self.memory.state, &key.0, &order) {
            self.has_come(until);
            record.problem = Some(report);
        } else if self.memory.checked.get(&key) != Some(&task.inputs) {
            self.start(task);
        } else if self.start(Task { step: Step::Order, ..task }) {
            record.failed_checks = 0;
            record.failed_orders = record.failed_orders.saturating_add(1);
            record.retry_at = Some(self.now + outcome::order_backoff(record.failed_orders));
            record.problem = None;
            self.state(&key).orders.push(order);
        }
    }

    /// Returns whether there was room for the task. The end of another task causes the next plan.
    fn start(&mut self, task: Task) -> bool {
        let running = &mut self.memory.running;
        let in_namespace = running.iter().filter(|key| key.0 == task.key.0).count();
        let starts =
            running.len() < TASKS_LIMIT && in_namespace < TASKS_PER_NAMESPACE && running.insert(task.key.clone());
        self.plan.tasks.extend(starts.then_some(task));
        starts
    }

    fn report(&mut self, (namespace, secret): &Key, request: &Request, report: &Report) {
        let reported = self.memory.reported.entry(namespace.clone()).or_default();
        for source in &request.sources {
            let subject = (source.clone(), secret.clone());
            let is_current = reported.get(&subject).is_some_and(|(last, time)| {
                let is_recent = self.now.duration_since(*time) < EVENT_INTERVAL;
                last == report && (is_recent || report.reason == Reason::CertificateIssued)
            });
            if !is_current && (reported.len() < REPORTS_PER_NAMESPACE || reported.contains_key(&subject)) {
                reported.insert(subject, (report.clone(), self.now));
                let event = Report::new(report.reason, event_prefix(secret) + &report.message);
                self.plan.events.push((source.clone(), event));
            }
        }
    }
}
