//! Decides the next step for each certificate: refuse it, wait, poll its renewal information, check its names, or order it.
//! Pure.

mod admission;
mod limits;
mod names;
mod outcome;
mod renewal;
mod status;
#[cfg(test)]
mod tests;

pub use admission::{Validation, challenge_name};
pub use outcome::{Outcome, Problems};
pub use renewal::Window;
pub use status::{Change, Statuses, unknown_since};

use crate::certificate::Certificate;
use crate::requests::{NAMES_LIMIT, Request, Requests, Source};
use crate::{Key, hash};
use admission::Admission;
use jiff::{SignedDuration, Timestamp};
use kubus_api::acme::{DomainOwners, NamespaceState, Order, Reason, Record, Report, Settings, Validity, event_prefix};
use names::{Names, Need, Renewal, covers};
use renewal::Advice;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const CERTIFICATES_PER_NAMESPACE: usize = 100;
const TASKS_LIMIT: usize = 8;
const TASKS_PER_NAMESPACE: usize = 2;
/// Names that have failed before are often slow, so they get only this part of the tasks.
const RETRIES_DIVISOR: usize = 2;
/// Pairs of an object and a Secret that get events. The queue of events is shared with all other controllers.
const REPORTS_PER_NAMESPACE: usize = 300;
/// Events expire after an hour, and `kubus why` needs the last one.
pub const EVENT_INTERVAL: SignedDuration = SignedDuration::from_mins(20);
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
    /// Whether `current` is from this CA, is due, and has all of these names.
    pub is_renewal: bool,
    /// The names that `current` is valid for, if it is from this CA.
    served: Names,
    /// Whether one of the names has failed before.
    is_retry: bool,
    inputs: u64,
}

impl Task {
    /// Whether a check with these problems is likely to lead to an order. The retries of a bad name spare the CA.
    pub fn may_be_ordered_despite(&self, problems: &Problems) -> bool {
        let is_needed = |name: &String| self.is_renewal || !self.served.contains(name);
        problems.is_empty() || self.names.keys().any(|name| is_needed(name) && !problems.contains_key(name))
    }

    fn expiry(&self) -> Option<Timestamp> {
        self.current.as_ref().map(|current| current.validity.not_after)
    }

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
    /// A certificate has at most one task. The value is whether that is a retry.
    running: BTreeMap<Key, bool>,
    /// The inputs that were checked since the last plan, and the names that passed.
    checked: BTreeMap<Key, (u64, Names)>,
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
        requests.sort_by_key(|(key, _)| {
            let record = self.state.get(&key.0).and_then(|state| state.certificates.get(&key.1));
            let name_retry_at = record.and_then(|record| record.failing.values().map(|failing| failing.until).min());
            (!self.checked.contains_key(key), record.and_then(|record| record.retry_at).max(name_retry_at))
        });
        let plan = Plan { tasks: Vec::new(), events: Vec::new(), wake_at: now + RESYNC_INTERVAL };
        let admission =
            Admission { settings, owners: DomainOwners::new(settings.owners()), requests: &observed.requests };
        let mut planner = Planner { memory: self, admission, settings, observed, now, plan };
        for (key, request) in requests {
            let report = planner.reconcile(key, request);
            planner.report(key, request, &report);
        }
        planner.memory.checked.clear();
        planner.plan
    }

    /// Makes the next plan report every certificate again.
    pub fn forget_reports(&mut self) {
        self.reported.clear();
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
    admission: Admission<'a>,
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
            record = Record { inputs, held: record.held, dropped: record.dropped, ..Record::default() };
            // A request over the limit may not list all its names.
            if request.names.len() <= NAMES_LIMIT {
                let requested = Vec::from_iter(request.names.iter().map(hash));
                record.held.retain(|name| requested.contains(name));
                record.dropped.retain(|name| requested.contains(name));
            }
        }
        if let Some(source) = request.sources.first() {
            record.source = format!("{}/{}", source.kind.to_ascii_lowercase(), source.name);
        }
        let suitable = self.advance(key, request, &mut record);
        let report = record.problem.clone().unwrap_or_else(|| match suitable {
            Some(validity) => Report::new(Reason::CertificateIssued, format!("valid until {}", validity.not_after)),
            None => Report::new(Reason::CertificatePending, "it is being checked and ordered"),
        });
        self.state(key).certificates.insert(key.1.clone(), record);
        report
    }

    /// Starts the next task, if one is needed. Returns the validity of a certificate that has the right names.
    fn advance(&mut self, key: &Key, request: &Request, record: &mut Record) -> Option<Validity> {
        let current = self.observed.certificates.get(key);
        record.validity = current.map(|current| current.validity);
        let of_this_ca = current.filter(|current| current.ca == self.ca());
        let no_names = Names::new();
        let issued = of_this_ca.map_or(&no_names, |current| &current.names);
        let (names, refusal) = self.admission.admit(&key.0, request, record, issued);
        let (served, missing): (Names, Names) = names.keys().cloned().partition(|name| covers(issued, name));
        let task = Task {
            step: Step::Check,
            key: key.clone(),
            names,
            addresses: request.addresses.clone(),
            current: current.cloned(),
            is_renewal: false,
            served: served.clone(),
            is_retry: false,
            inputs: record.inputs,
        };
        let in_use = of_this_ca.filter(|_| !served.is_empty());
        let renewal = in_use.map_or(Some(Renewal::NotDue), |current| self.renewal(current, &task));
        let has_surplus = in_use.is_some() && request.fault().is_none() && !issued.is_subset(&request.names);
        let validity = record.validity.filter(|_| missing.is_empty() && !has_surplus);
        if let Some(renewal) = renewal {
            let lacks_names = request.names.iter().any(|name| !covers(issued, name));
            record.is_partial = in_use.is_some() && renewal == Renewal::NotDue && lacks_names;
            let need = Need { served, missing, has_surplus, renewal };
            if need.is_met() {
                record.failing.clear();
                record.problem = None;
            } else {
                self.obtain(task, &need, record);
            }
        }
        record.problem = record.problem.take().or(refusal);
        validity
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

    /// Keeps the renewal information of `current` fresh. `None` until it has been polled.
    fn renewal(&mut self, current: &Certificate, task: &Task) -> Option<Renewal> {
        let advice =
            self.memory.advice.get(&task.key).filter(|advice| advice.fingerprint == current.fingerprint).copied();
        if advice.is_none_or(|advice| self.has_come(advice.poll_at)) && !self.memory.checked.contains_key(&task.key) {
            self.start(Task { step: Step::PollRenewal, ..task.clone() });
        }
        let due_at = renewal::due_at(current, advice?.window);
        Some(match self.has_come(due_at) {
            true if self.has_come(renewal::urgent_at(current, due_at)) => Renewal::Urgent,
            true => Renewal::Due,
            false => Renewal::NotDue,
        })
    }

    /// The names that wait neither for their backoff nor for a limit. `passed` is the result of a check that has just ended.
    fn ready_names(&mut self, task: &Task, passed: Option<&Names>, record: &mut Record) -> Names {
        let mut ready = Names::new();
        for name in task.names.keys() {
            // A name whose backoff has ended during the check waits for the next, or slow names could take turns for ever.
            let is_unchecked = passed.is_some_and(|passed| !passed.contains(name));
            if record.failing.get(&hash(name)).is_some_and(|failing| !self.has_come(failing.until) || is_unchecked) {
                continue;
            }
            match limits::name_delay(&self.memory.state, self.ca(), name) {
                Some((until, report)) if !self.has_come(until) => _ = record.problem.get_or_insert(report),
                _ => _ = ready.insert(name.clone()),
            }
        }
        ready
    }

    fn obtain(&mut self, mut task: Task, need: &Need, record: &mut Record) {
        let key = task.key.clone();
        if self.memory.running.contains_key(&key) || record.retry_at.is_some_and(|time| !self.has_come(time)) {
            return;
        }
        let checked = self.memory.checked.remove(&key).filter(|(inputs, _)| *inputs == task.inputs);
        let passed = checked.map(|(_, passed)| passed);
        let ready = self.ready_names(&task, passed.as_ref(), record);
        let Some(names) = need.choose(&ready, record) else { return };
        task.names.retain(|name, _| names.contains(name));
        task.is_renewal = need.renewal != Renewal::NotDue
            && task.current.as_ref().is_some_and(|current| names.is_subset(&current.names));
        let name_failures = names.iter().filter_map(|name| Some(record.failing.get(&hash(name))?.orders)).max();
        task.is_retry = name_failures.is_some();
        let expiry = task.expiry();
        let domains: BTreeSet<u64> = task.names.keys().map(|name| hash(limits::registered_domain(name))).collect();
        let order = Order {
            time: self.now,
            secret: key.1.clone(),
            ca: self.ca(),
            names: task.name_hashes(),
            domains: domains.into_iter().collect(),
            // A tenant can write any certificate into its Secret, so only the record proves a renewal.
            is_renewal: task.is_renewal && names.iter().all(|name| record.held.contains(&hash(name))),
            ..Order::default()
        };
        if let Some((until, report)) = limits::delay(&self.memory.state, &key.0, &order) {
            self.has_come(until);
            record.problem = Some(report);
        } else if passed.is_none_or(|passed| !names.is_subset(&passed)) {
            self.start(task);
        } else if self.start(Task { step: Step::Order, ..task }) {
            record.failed_checks = 0;
            record.failed_orders = record.failed_orders.saturating_add(1);
            let failures = record.failed_orders.saturating_add(name_failures.unwrap_or_default());
            record.retry_at = Some(self.now + outcome::order_backoff(failures, expiry, self.now));
            self.state(&key).orders.push(order);
        }
    }

    /// Returns whether there was room for the task. The end of another task causes the next plan.
    fn start(&mut self, task: Task) -> bool {
        let running = &mut self.memory.running;
        let has_room = |divisor: usize, only_retries: bool| {
            let counted = running.iter().filter(|(_, is_retry)| **is_retry || !only_retries);
            let in_namespace = counted.clone().filter(|(key, _)| key.0 == task.key.0).count();
            counted.count() < TASKS_LIMIT / divisor && in_namespace < TASKS_PER_NAMESPACE / divisor
        };
        let starts = !running.contains_key(&task.key)
            && has_room(1, false)
            && (!task.is_retry || has_room(RETRIES_DIVISOR, true));
        if starts {
            running.insert(task.key.clone(), task.is_retry);
            self.plan.tasks.push(task);
        }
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
