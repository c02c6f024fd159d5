//! Records when the checker last worked, and reports that to the API servers.

use crate::metrics::Metrics;
use crate::{elapsed, lock};
use futures::StreamExt;
use jiff::Timestamp;
use kubus_api::problems::checker::{PAUSE_LIMIT, Report, Unknown, request_subject, response_subject};
use kubus_client::Bus;
use kubus_proto::{clock, codec};

#[derive(Debug)]
pub struct Progress {
    is_leading: bool,
    /// When the results were last current and stored, or else the start of the term or of the process.
    confirmed: Timestamp,
    /// The error of the last step.
    error: Option<String>,
}

impl Default for Progress {
    fn default() -> Self {
        Self { is_leading: false, confirmed: clock::now(), error: None }
    }
}

impl Progress {
    pub fn set_leading(&mut self, is_leading: bool, now: Timestamp) {
        self.is_leading = is_leading;
        // Winning the Lease again does not repair a failure.
        if is_leading && self.error.is_none() {
            self.confirmed = now;
        }
    }

    /// Takes the result of a step: the time up to which the stored problems are current, or its error.
    pub fn record(&mut self, result: Result<Timestamp, String>) {
        self.error = result.map(|confirmed| self.confirmed = confirmed).err();
    }

    pub fn report(&self, now: Timestamp) -> Report {
        if !self.is_leading {
            return Report::Standby(self.confirmed);
        }
        if elapsed(self.confirmed, now) <= PAUSE_LIMIT {
            return Report::Current;
        }
        let cause = match self.error {
            Some(_) => "the controller manager cannot read or store them",
            None => "the controller manager's checks make no progress",
        };
        let error = self.error.clone();
        Report::Failing(Unknown { since: self.confirmed, cause: cause.to_owned(), error, lacks_leader: false })
    }
}

/// Responds until the connection closes. It needs a task of its own, so that it can report a checker that is stuck.
pub async fn serve_progress(bus: Bus, metrics: Metrics) {
    let Some(nats) = bus.nats() else { return };
    let mut requests = match nats.subscribe(request_subject(bus.identity())).await {
        Ok(requests) => requests,
        Err(error) => return tracing::warn!(%error, "cannot subscribe to requests for the checker's progress"),
    };
    while requests.next().await.is_some() {
        let report = lock(&metrics.progress).report(clock::now());
        let payload = codec::encode(&report).unwrap_or_default();
        if let Err(error) = nats.publish(response_subject(bus.identity()), payload.into()).await {
            tracing::warn!(%error, "cannot report the checker's progress");
        }
    }
}
