//! Diagnoses the objects whose turn it is, and passes the verdicts to the tracker.

use crate::action::{self, Action};
use crate::agenda::{Agenda, Urgency};
use crate::lock;
use crate::metrics::Metrics;
use crate::observations::{Failures, failing_pods};
use crate::source::{Cluster, Scoped, SecretResponses, Usage, remove_output};
use crate::symptom::{self, Circumstances, LINES_LIMIT, Symptom, Verdict};
use crate::text::line;
use crate::tracker::Tracker;
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::JobStatus;
use k8s_openapi::api::core::v1::{Event, PodSpec};
use kubus_api::image::DIFFERS_FROM_REGISTRY;
use kubus_api::problems::{Subject, Withdrawal};
use kubus_api::release_guard::Member;
use kubus_client::{Api, Bus, events, stored};
use kubus_os::panics;
use kubus_proto::history::{HISTORY_PATH, History};
use kubus_proto::json::items;
use kubus_proto::kinds::{by_kind, event, node};
use kubus_proto::path::{ResourcePath, encode};
use kubus_proto::pod::statuses;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, clock, codec};
use kubus_why::health::{PURGED_EARLY, REBOOTING, is_down};
use kubus_why::{Health, ObjectRef, Report, event_without_values, explain_redacted};
use nix::time::ClockId;
use serde_json::Value;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the nodes are asked for the pods that fail without a change to any object.
const OBSERVATION_INTERVAL: Duration = Duration::from_secs(30);
/// The shortest time between two such rounds.
const OBSERVATION_PAUSE: Duration = Duration::from_secs(5);
const CONCURRENCY_LIMIT: usize = 4;
/// What a request is assumed to cost NATS and an API server.
const REQUEST_COST: Duration = Duration::from_micros(500);
/// Every cluster has objects with a routine turn, so this long without a verdict means that evaluation has failed.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);
/// A check that misses its deadline by more than this is reported.
const LATENESS_LIMIT: Duration = Duration::from_secs(60);
const EVENTS_READ_LIMIT: usize = 100;

pub struct Evaluator<'a> {
    pub bus: &'a Bus,
    pub cluster: &'a dyn Cluster,
    pub agenda: &'a Mutex<Agenda>,
    pub metrics: &'a Metrics,
    pub tracker: Mutex<Tracker>,
    pub secrets: Mutex<SecretResponses>,
    pub last_verdict: Mutex<Instant>,
    /// Brings the next round of observations forward.
    pub wants_observations: Notify,
    /// What nodes have reported in Events.
    pub node_reports: Mutex<Vec<Symptom>>,
}

impl Evaluator<'_> {
    pub fn is_working(&self) -> bool {
        lock(&self.last_verdict).elapsed() < STALL_TIMEOUT
    }

    /// The time up to which the tracker's problems are current.
    pub fn checked_until(&self, now: Timestamp) -> Timestamp {
        if self.is_working() { now } else { now.saturating_sub(lock(&self.last_verdict).elapsed()).unwrap_or(now) }
    }

    /// Reports that failures are noticed late.
    pub fn lateness(&self) -> Option<Symptom> {
        let overdue = lock(self.agenda).overdue(Instant::now());
        let message =
            "the checks for problems are late, because too many objects fail or the control plane is overloaded";
        let root = Subject::new("", "Check", "", "evaluation");
        (overdue > LATENESS_LIMIT).then(|| Symptom::plain(root, "ChecksLate", message, "kubus why -A"))
    }

    pub async fn run(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.record_deleted_jobs();
            self.schedule_deleted_suspects();
            while let Some(due) = self.next_batch() {
                futures::stream::iter(due)
                    .for_each_concurrent(CONCURRENCY_LIMIT, |subject| self.evaluate(subject))
                    .await;
            }
        }
    }

    pub async fn follow_observations(&self) {
        let mut failures = Failures::default();
        self.read_node_reports().await;
        loop {
            tokio::time::sleep(OBSERVATION_PAUSE).await;
            _ = tokio::time::timeout(OBSERVATION_INTERVAL - OBSERVATION_PAUSE, self.wants_observations.notified())
                .await;
            let (traffic, containers, ()) =
                futures::join!(failing_pods(self.bus), failing_pods(self.bus), self.read_node_reports());
            let round = failures.compare(&traffic, &containers, self.cluster);
            lock(&self.tracker).servers = round.servers;
            let mut agenda = lock(self.agenda);
            for subject in round.suspects {
                if agenda.contains(&subject) {
                    agenda.schedule(subject, Urgency::Changed, Instant::now());
                }
            }
        }
    }

    /// After a failure, the last result stays.
    async fn read_node_reports(&self) {
        let list = |reason: &'static str| async move {
            let selector = format!("involvedObject.kind=Node,reason={reason}");
            Api::<Event>::namespaced(self.bus, events::namespace("")).fields(&selector).list().await
        };
        let Ok(purges) = list(PURGED_EARLY).await else { return };
        let Ok(images) = list(DIFFERS_FROM_REGISTRY).await else { return };
        let is_node = |name: &str| self.cluster.revision(&node::ROW, "", name).is_some();
        let purges = purges.iter().filter_map(|event| action::early_purge(event, is_node, clock::now()));
        let image = images.iter().find_map(|event| action::hidden_registry(event, is_node, clock::now()));
        *lock(&self.node_reports) = purges.chain(image).collect();
    }

    fn record_deleted_jobs(&self) {
        let symptoms = lock(self.agenda).take_deleted_jobs(Instant::now());
        for symptom in symptoms {
            lock(&self.tracker).observe(&symptom.root.clone(), Verdict::Failing(symptom.into()), clock::now());
        }
    }

    /// Only a verdict ends a problem, or an object's time of serving, also when the object is gone.
    fn schedule_deleted_suspects(&self) {
        let mut agenda = lock(self.agenda);
        for subject in lock(&self.tracker).followed() {
            if subject.is_object() && !agenda.contains(subject) {
                agenda.schedule(subject.clone(), Urgency::Suspect, Instant::now());
            }
        }
    }

    fn next_batch(&self) -> Option<Vec<Subject>> {
        let mut agenda = lock(self.agenda);
        agenda.has_budget(Instant::now()).then(|| agenda.due(Instant::now())).filter(|due| !due.is_empty())
    }

    async fn evaluate(&self, subject: Subject) {
        if !lock(self.agenda).start(&subject, Instant::now()) {
            return;
        }
        let Self { bus, cluster, .. } = *self;
        let source =
            Scoped { bus, cluster, secrets: &self.secrets, namespace: &subject.namespace, usage: Mutex::default() };
        let revision = || {
            let kind = cluster.kind(&subject.api_version, &subject.kind)?;
            cluster.revision(kind, &subject.namespace, &subject.name)
        };
        let revision_before = revision();
        let is_record = action::is_record(&subject);
        let check = async {
            if is_record { self.read_record(&source, &subject).await } else { diagnose(&source, &subject).await }
        };
        let (verdict, busy) = timed(panics::contain(check)).await;
        let cost = busy + REQUEST_COST * lock(&source.usage).requests;
        self.metrics.evaluations.inc();
        self.metrics.evaluation_seconds.inc_by(cost.as_secs_f64());
        let usage = std::mem::take(&mut *lock(&source.usage));
        let urgency = match verdict.flatten().filter(|_| !usage.has_failed) {
            Some(Verdict::Healthy) if self.lacks_proof_of_recovery(&subject, &usage) => Urgency::Watched,
            Some(verdict) => self.record(&subject, verdict),
            None => Urgency::Watched,
        };
        let mut agenda = lock(self.agenda);
        agenda.spend(cost, Instant::now());
        // The caches change before the agenda does, so an object that is created just now gets its turn again.
        match revision() {
            // Only a change can make it news.
            current if is_record && urgency == Urgency::Routine && current == revision_before => {
                agenda.remove(&subject)
            }
            Some(_) => agenda.schedule(subject, urgency, Instant::now()),
            None => agenda.remove(&subject),
        }
    }

    /// A problem that the nodes have measured or observed does not end because they are silent.
    fn lacks_proof_of_recovery(&self, subject: &Subject, usage: &Usage) -> bool {
        let is_unknown = |reason: &str| {
            usage.lacks_measurements && symptom::is_measured(reason)
                || usage.lacks_observations && symptom::is_observed(reason)
        };
        lock(&self.tracker).problems.iter().any(|problem| {
            problem.ended.is_none() && is_unknown(&problem.finding.reason) && problem.affected.contains(subject)
        })
    }

    /// The verdict on an object that may record an action. `None` if it is not known.
    async fn read_record(&self, source: &Scoped<'_>, subject: &Subject) -> Option<Verdict> {
        let object = get(source, subject).await?;
        let Some(action) = Action::from_record(subject, &object, clock::now()) else { return Some(Verdict::Healthy) };
        let mut is_overtaken = false;
        for member in &action.objects {
            is_overtaken = is_overtaken || last_change(source, member).await > Some(action.revision);
        }
        let tracker = lock(&self.tracker);
        let recorded = tracker.problems.iter().find(|problem| problem.object == *subject);
        // History forgets changes, which must not bring back a problem that has ended.
        is_overtaken |= recorded.is_some_and(|problem| problem.ended.is_some());
        let is_listed = action.is_listed(is_overtaken, recorded.is_some());
        Some(if is_listed { Verdict::Failing(action.symptom.into()) } else { Verdict::Healthy })
    }

    /// Returns when the object is diagnosed again.
    fn record(&self, subject: &Subject, verdict: Verdict) -> Urgency {
        *lock(&self.last_verdict) = Instant::now();
        let urgency = match &verdict {
            Verdict::Healthy if symptom::is_route(subject) => Urgency::Exposed,
            Verdict::Healthy if subject.kind == "PersistentVolumeClaim" => Urgency::Measured,
            Verdict::Healthy | Verdict::Withdrawn(_) => Urgency::Routine,
            Verdict::Failing(symptom) if symptom.instance.is_empty() => Urgency::Suspect,
            _ => Urgency::Watched,
        };
        let lacks_server = matches!(&verdict, Verdict::Failing(symptom) if symptom.lacks_server);
        let mut tracker = lock(&self.tracker);
        tracker.observe(subject, verdict, clock::now());
        // Its server must be found before the client gets a problem of its own.
        if lacks_server && tracker.awaits_confirmation(subject) {
            self.wants_observations.notify_one();
        }
        if urgency == Urgency::Suspect && !tracker.awaits_confirmation(subject) { Urgency::Watched } else { urgency }
    }
}

/// Also returns the future's CPU time. On a busy host its elapsed time would use up the budget.
async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let mut future = Box::pin(future);
    let mut busy = Duration::ZERO;
    std::future::poll_fn(move |context| {
        let before = thread_time();
        let poll = future.as_mut().poll(context);
        busy += thread_time().saturating_sub(before);
        poll.map(|output| (output, busy))
    })
    .await
}

fn thread_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}

/// Null if the object does not exist.
async fn get(source: &Scoped<'_>, subject: &Subject) -> Option<Value> {
    let Some(kind) = source.cluster.kind(&subject.api_version, &subject.kind) else { return Some(Value::Null) };
    let response = source
        .serve(ApiRequest::new(Method::Get, ResourcePath::of(kind, &subject.namespace, &subject.name, "")))
        .await?;
    match response.code {
        200 => codec::decode(&response.body).ok(),
        404 => Some(Value::Null),
        _ => None,
    }
}

/// The revision of a user's last change to an object.
async fn last_change(source: &Scoped<'_>, member: &Member) -> Option<u64> {
    let [group, resource, namespace, name] =
        [member.group(), &member.resource, &member.namespace, &member.name].map(encode);
    let query =
        format!("group={group}&resource={resource}&namespace={namespace}&name={name}&controllers=false&limit=1");
    let response = source.serve(ApiRequest { query, ..ApiRequest::new(Method::Get, HISTORY_PATH) }).await?;
    let history: History = codec::decode(&response.body).ok()?;
    history.items.first()?.resource_version.parse().ok()
}

/// `None` if it is not known.
async fn diagnose(source: &Scoped<'_>, subject: &Subject) -> Option<Verdict> {
    let mut object = get(source, subject).await?;
    // Most custom resources without a status are mere configuration, and the search for their dependents is expensive.
    let is_inert = by_kind(&subject.api_version, &subject.kind).is_none()
        && !symptom::is_route(subject)
        && object["status"].is_null()
        && object["metadata"]["deletionTimestamp"].is_null();
    if object.is_null() {
        return Some(Verdict::Withdrawn(Withdrawal::Deleted));
    }
    if is_inert {
        return Some(Verdict::Healthy);
    }
    remove_output(&mut object);
    let report = explain_redacted(source, &object).await;
    let cause = match (report.health, &report.cause) {
        (_, Some(cause)) if cause.reason == REBOOTING => return Some(Verdict::Progressing),
        (Health::Unhealthy, Some(cause)) => cause,
        (Health::Progressing, Some(cause)) if symptom::STEPS.contains(&cause.reason.as_str()) => cause,
        (Health::Progressing, _) => return Some(Verdict::Progressing),
        _ if object["spec"]["replicas"] == 0 => return Some(Verdict::Withdrawn(Withdrawal::ScaledToZero)),
        _ => return Some(Verdict::Healthy),
    };
    let mut root = source.cluster.workload(symptom::subject(&cause.object));
    // A reference to a missing object can have any text as its name and namespace.
    if !root.namespace.is_empty() && !kubus_proto::selector::is_dns_label(&root.namespace)
        || !subject.namespace.is_empty() && !root.namespace.is_empty() && root.namespace != subject.namespace
        || [&root.api_version, &root.kind, &root.name].iter().any(|text| text.is_empty() || line(text) != **text)
    {
        root = subject.clone();
    }
    let circumstances = Circumstances { is_down: is_down(&object), is_retrying: is_retrying(source, &report).await };
    let mut symptom = Symptom::from_report(&report, cause, root, circumstances);
    if subject.kind == "CronJob" && !symptom.instance.is_empty() {
        // Each run has new pods, so only a success starts the delay again.
        symptom.instance = object["status"]["lastSuccessfulTime"].to_string();
    }
    let pod = report.path.iter().rfind(|object| object.kind == "Pod");
    let cached = pod.and_then(|pod| source.cluster.pod(&pod.namespace, &pod.name));
    if let Some(pod) = &cached {
        symptom.finding.restarts =
            statuses(pod).map(|status| u32::from(u16::try_from(status.restart_count).unwrap_or(u16::MAX))).sum();
    }
    // Without the pod's spec, the values of its variables could not be removed from its Events.
    if pod.is_none() || cached.is_some() {
        let spec = cached.as_ref().and_then(|pod| pod.spec.as_ref());
        symptom.finding.events = warnings(source, pod.unwrap_or(&cause.object), spec).await.unwrap_or_default();
    }
    Some(Verdict::Failing(Box::new(symptom)))
}

async fn is_retrying(source: &Scoped<'_>, report: &Report) -> bool {
    let Some(job) = report.path.iter().find(|object| object.kind == "Job") else { return false };
    let job = get(source, &symptom::subject(job)).await.unwrap_or_default();
    let status: JobStatus = kubus_proto::typed::from_value(&job["status"]).unwrap_or_default();
    !status.conditions.iter().flatten().any(|condition| condition.type_ == "Failed" && condition.status == "True")
}

/// The last warning Events of an object.
async fn warnings(source: &Scoped<'_>, object: &ObjectRef, pod: Option<&PodSpec>) -> Option<Vec<String>> {
    let selector = format!("involvedObject.name={},involvedObject.kind={},type=Warning", object.name, object.kind);
    let request = ApiRequest {
        query: format!("fieldSelector={}&limit={EVENTS_READ_LIMIT}", encode(&selector)),
        ..ApiRequest::new(Method::Get, ResourcePath::of(&event::ROW, &object.namespace, "", ""))
    };
    let list: Value = codec::decode(&source.serve(request).await?.body).ok()?;
    let describe = |event: Event| {
        let time = event.last_timestamp.or(event.metadata.creation_timestamp)?.0;
        let message = event.message?;
        let message = pod.map(|pod| event_without_values(&message, pod)).unwrap_or(message);
        Some(line(&format!("{time:.0} {}: {message}", event.reason?)))
    };
    let mut lines: Vec<String> =
        items(&list["items"]).filter_map(|item| describe(stored::from_value(item).ok()?)).collect();
    lines.sort_unstable();
    Some(lines.split_off(lines.len().saturating_sub(LINES_LIMIT)))
}
