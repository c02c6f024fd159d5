//! Reports that the executor cannot read or save its state, so that no reader takes the last state for the current one.

use crate::executor::EventSink;
use crate::plan::{EVENT_INTERVAL, Observed, Statuses, unknown_since};
use crate::store::StoreError;
use jiff::{SignedDuration, Timestamp};
use kubus_api::acme::{Report, event_prefix};
use kubus_proto::clock;
use std::time::Duration;
use tokio::sync::watch;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A failover of the API servers is shorter, and is not reported.
const GRACE: SignedDuration = SignedDuration::from_secs(15);
/// The queue of events is shared with all other controllers.
const EVENTS_LIMIT: usize = 300;

pub struct Stall<'a> {
    observed: watch::Receiver<Observed>,
    statuses: &'a watch::Sender<Option<Statuses>>,
    events: &'a EventSink,
    since: Option<Timestamp>,
    reported_at: Option<Timestamp>,
}

impl<'a> Stall<'a> {
    pub fn new(
        observed: watch::Receiver<Observed>,
        statuses: &'a watch::Sender<Option<Statuses>>,
        events: &'a EventSink,
    ) -> Self {
        Self { observed, statuses, events, since: None, reported_at: None }
    }

    /// Notes a failure, and returns when the next attempt is due.
    pub async fn wait(&mut self, error: StoreError) {
        tracing::warn!(%error, "cannot read or save the ACME state; no certificate is ordered until that works");
        let now = clock::now();
        let since = *self.since.get_or_insert(now);
        if now >= self.reported_at.map_or(since + GRACE, |time| time + EVENT_INTERVAL) {
            self.reported_at = Some(now);
            self.report(since);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    /// Notes a success. Returns whether the failures were reported.
    pub fn end(&mut self) -> bool {
        self.since = None;
        self.reported_at.take().is_some()
    }

    fn report(&self, since: Timestamp) {
        self.statuses.send_replace(Some(Statuses::UnknownSince(since)));
        let Report { reason, message } = unknown_since(since);
        let observed = self.observed.borrow();
        let requests = observed.requests.by_secret.iter();
        let subjects = requests.flat_map(|(key, request)| request.sources.iter().map(move |source| (source, &key.1)));
        for (source, secret) in subjects.take(EVENTS_LIMIT) {
            (self.events)(source.clone(), Report::new(reason, event_prefix(secret) + &message));
        }
    }
}
