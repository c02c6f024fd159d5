//! Runs while this replica leads: follows the settings, saves the problems, and then sends the messages.

use crate::agenda::Agenda;
use crate::evaluator::Evaluator;
use crate::metrics::Metrics;
use crate::notifier::Notifier;
use crate::source::Cluster;
use crate::store::{self, EVENTS_LIMIT, EventSink, Saved, Transition};
use crate::symptom::Symptom;
use crate::tracker::Tracker;
use crate::{lock, retention, text, transport};
use kubus_api::problems::{NAMESPACE, SETTINGS_NAME, Settings, Subject};
use kubus_client::controller::next_term;
use kubus_client::{Bus, BusError};
use kubus_proto::clock;
use kubus_proto::kinds::secret;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

const STEP_INTERVAL: Duration = Duration::from_secs(2);
/// After the state could not be saved for this long, messages go out anyway: a full store must not silence the cluster.
pub(crate) const UNSAVED_TIMEOUT: Duration = Duration::from_secs(60);

/// What outlasts a term as the leader.
#[derive(Clone)]
pub struct Config {
    /// A restored copy of a cluster has another one.
    pub cluster_id: String,
    /// Where the open problems are shown.
    pub metrics: Metrics,
}

/// Runs until the election ends. `bus` must carry the leader's fencing token, and `leads` wait for the caches.
pub async fn run(
    bus: Bus,
    config: Config,
    cluster: Arc<dyn Cluster>,
    agenda: Arc<Mutex<Agenda>>,
    mut leads: watch::Receiver<bool>,
) {
    while next_term(&mut leads, lead(&bus, &config, cluster.as_ref(), &agenda)).await.is_continue() {}
}

async fn lead(bus: &Bus, config: &Config, cluster: &dyn Cluster, agenda: &Mutex<Agenda>) {
    let _leading = Leading::new(&config.metrics);
    let saved = loop {
        match Saved::load(bus).await {
            Ok(saved) => break saved,
            Err(error) => {
                tracing::warn!(%error, "cannot read the saved problems; retrying");
                lock(&config.metrics.progress).record(Err(text::line(&error.to_string())));
            }
        }
        tokio::time::sleep(STEP_INTERVAL).await;
    };
    config.metrics.show(&saved.problems);
    let evaluator = Evaluator {
        bus,
        cluster,
        agenda,
        metrics: &config.metrics,
        tracker: Mutex::new(Tracker::new(saved.problems.clone(), clock::now())),
        secrets: Mutex::default(),
        last_verdict: Mutex::new(Instant::now()),
        wants_observations: Notify::new(),
        node_reports: Mutex::default(),
    };
    let (events, transitions) = mpsc::channel(EVENTS_LIMIT);
    let mut term = Term {
        config,
        evaluator: &evaluator,
        notifier: Notifier::new(&config.cluster_id, saved.statuses.clone()),
        saved,
        events,
        revisions: None,
        checks: Vec::new(),
    };
    tokio::select! {
        biased;
        () = term.run() => {}
        () = evaluator.run() => {}
        () = evaluator.follow_observations() => {}
        () = kubus_client::events::write_all(EventSink(bus.clone()), transitions) => {}
    }
}

struct Term<'a> {
    config: &'a Config,
    evaluator: &'a Evaluator<'a>,
    notifier: Notifier,
    saved: Saved,
    events: mpsc::Sender<Transition>,
    /// Those of the settings and the failed checks, once they have been read.
    revisions: Option<[Option<u64>; 2]>,
    checks: Vec<Symptom>,
}

/// Only the leader shows problems and reports progress.
struct Leading<'a>(&'a Metrics);

impl<'a> Leading<'a> {
    fn new(metrics: &'a Metrics) -> Self {
        lock(&metrics.progress).set_leading(true, clock::now());
        Self(metrics)
    }
}

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        lock(&self.0.progress).set_leading(false, clock::now());
        self.0.show(&[]);
    }
}

impl Term<'_> {
    async fn run(&mut self) {
        let Evaluator { tracker, metrics, .. } = self.evaluator;
        let mut sending = JoinSet::new();
        let mut failing_since: Option<Instant> = None;
        loop {
            let read = self.read_inputs().await;
            let result = read.and(self.step().await).map_err(|error| text::line(&error.to_string()));
            for transition in self.saved.transitions.drain(..) {
                _ = self.events.try_send(transition);
            }
            let checked_until = self.evaluator.checked_until(clock::now());
            lock(&metrics.progress).record(result.clone().map(|()| checked_until));
            match result {
                Ok(()) => failing_since = None,
                Err(_) if failing_since.is_some() => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot read the receivers or save the problems; retrying");
                    failing_since = Some(Instant::now());
                }
            }
            let messages = match failing_since {
                // The tracker may have a newer problem by now, which the next leader would not know.
                None => self.notifier.plan(&self.saved.problems, self.evaluator.is_working(), clock::now()),
                Some(since) if since.elapsed() < UNSAVED_TIMEOUT => Vec::new(),
                Some(_) => self.notifier.plan(&lock(tracker).problems, false, clock::now()),
            };
            for message in messages {
                sending.spawn_blocking(move || (transport::send(&message), message));
            }
            tokio::select! {
                biased;
                Some(joined) = sending.join_next() => {
                    let Ok((result, message)) = joined else { return };
                    if let Err(failure) = &result {
                        tracing::warn!(receiver = message.name, cause = failure.cause, "cannot send a notification");
                        metrics.failed.inc();
                    } else {
                        metrics.sent.inc();
                    }
                    self.notifier.finish(&message, result, &mut lock(tracker).problems, clock::now());
                }
                () = tokio::time::sleep(STEP_INTERVAL) => {}
            }
        }
    }

    async fn read_inputs(&mut self) -> Result<(), BusError> {
        let Evaluator { bus, cluster, agenda, .. } = *self.evaluator;
        let deleted = std::mem::take(&mut lock(agenda).deleted_records);
        deleted.iter().for_each(|name| self.saved.note_deleted(name));
        let revisions @ [of_settings, ..] =
            [cluster.revision(&secret::ROW, NAMESPACE, SETTINGS_NAME), Some(lock(agenda).host_changes)];
        if self.revisions == Some(revisions) {
            return Ok(());
        }
        self.checks = store::failed_checks(bus).await?.iter().map(Symptom::from_check).collect();
        let settings = match of_settings {
            Some(_) => store::claim_settings(bus, &self.config.cluster_id).await?,
            None => Ok((Settings::default(), Vec::new())),
        };
        match settings {
            Ok((settings, claimed)) => self.notifier.configure(settings, &claimed),
            Err(error) => {
                let root = Subject::new("", "Check", "", "notifications");
                self.checks.push(Symptom::plain(root, "SettingsDamaged", &error.to_string(), "kubus notify list"));
            }
        }
        self.revisions = Some(revisions);
        Ok(())
    }

    /// Advances the problems, and saves what has changed.
    async fn step(&mut self) -> Result<(), BusError> {
        let Evaluator { bus, metrics, .. } = *self.evaluator;
        let changed = {
            let now = clock::now();
            // Before the tracker's lock, since the evaluator takes the agenda's first.
            let lateness = self.evaluator.lateness();
            let node_reports = lock(&self.evaluator.node_reports).clone();
            let mut tracker = lock(&self.evaluator.tracker);
            if self.revisions.is_some() {
                let symptoms = self.checks.iter().cloned().chain(self.notifier.symptoms()).chain(lateness);
                let symptoms = symptoms.chain(node_reports);
                tracker.observe_checks(symptoms.collect(), now);
            }
            // Routed first, so that a problem that ends at once is still reported.
            self.notifier.route(&mut tracker.problems, now);
            tracker.step(now);
            self.notifier.skip_resolutions(&mut tracker.problems);
            (!self.saved.has(&tracker.problems, &self.notifier.statuses)).then(|| {
                metrics.dropped.inc_by(retention::trim(&mut tracker.problems, now));
                metrics.show(&tracker.problems);
                tracker.problems.clone()
            })
        };
        let Some(problems) = changed else { return Ok(()) };
        self.saved.save(bus, problems, &self.notifier.statuses).await
    }
}
