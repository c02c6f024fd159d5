//! API Priority and Fairness: FlowSchemas assign each request to a priority level, which limits how many run at once and
//! queues the rest fairly. Each API server enforces the limits by itself, and a request takes seats by its size.
//! <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/>

mod config;
mod defaults;
mod dispatcher;
mod metrics;

pub use config::{Flow, Request};
pub use defaults::objects as default_objects;
pub(crate) use metrics::{FlowMetrics, SeatMetrics};

use config::Config;
use dispatcher::{Arrival, Dispatcher, Ticket};
use kubus_proto::status::{Cause, FLOW_CONTROL};
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::State;
use metrics::{Counts, FlowKey};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a request may be queued. Shorter than a bus client's attempt, after which it would send the request again.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(kubus_proto::request::ATTEMPT_TIMEOUT_MS * 2 / 3);
const RETRY_AFTER_SECONDS: u32 = 1;
/// A request takes one more seat for each multiple of this that it sends or lists.
const SEAT_BYTES: usize = 128 << 10;

/// The flow control of one API server.
#[derive(Default)]
pub struct FlowControl(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    config: Arc<Config>,
    dispatcher: Dispatcher<oneshot::Sender<()>>,
    counts: BTreeMap<FlowKey, Counts>,
}

impl Inner {
    fn dispatch(&mut self) {
        while let Some(waiter) = self.dispatcher.next() {
            // A request that gave up releases its seat when it is dropped.
            _ = waiter.send(());
        }
    }
}

/// A request's seats or place in a queue, released on drop.
pub struct Seat<'a> {
    control: &'a FlowControl,
    ticket: Ticket,
    flow: FlowKey,
    is_queued: bool,
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        let mut inner = self.control.lock();
        if let Some(counts) = inner.counts.get_mut(&self.flow) {
            let current = if self.is_queued { &mut counts.queued } else { &mut counts.executing };
            *current -= 1;
        }
        inner.dispatcher.leave(&self.ticket);
        inner.dispatch();
    }
}

impl FlowControl {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn config(&self, state: &State) -> Arc<Config> {
        let (revision, mut inner) = (Config::revision(state), self.lock());
        if revision > inner.config.revision {
            let config = Arc::new(Config::read(state));
            inner.dispatcher.configure(&config.levels);
            inner
                .counts
                .retain(|(_, level), counts| config.levels.contains_key(level) || counts.queued + counts.executing > 0);
            inner.config = config;
            inner.dispatch();
        }
        inner.config.clone()
    }

    /// The flow of a request; `None` if it is exempt.
    pub fn classify(&self, request: &Request<'_>, state: &State) -> Option<Flow> {
        // Whatever the objects say, so that an administrator can always repair them.
        if request.user.groups.iter().any(|group| group == "system:masters") {
            return None;
        }
        self.config(state).classify(request)
    }

    /// Waits for the seats for work on `bytes`, or fails with 429. An exempt request needs none.
    pub async fn admit(&self, flow: Option<&Flow>, bytes: usize) -> Result<Option<Seat<'_>>, ApiError> {
        let Some(flow) = flow else { return Ok(None) };
        let key = || (flow.schema.clone(), flow.level.clone());
        let refusal = |reason: &'static str, why: &str| {
            *self.lock().counts.entry(key()).or_default().rejected.entry(reason).or_default() += 1;
            let message = format!("FlowSchema {}, priority level {}: {why}", flow.schema, flow.level);
            ApiError {
                retry_after_seconds: Some(RETRY_AFTER_SECONDS),
                causes: vec![Cause { reason: FLOW_CONTROL.to_owned(), message, field: String::new() }],
                ..ApiError::new(Reason::TooManyRequests, "Too many requests, please try again later.")
            }
        };
        let (waiter, turn) = oneshot::channel();
        let arrival = self.lock().dispatcher.arrive(&flow.level, flow.hash, 1 + bytes / SEAT_BYTES, waiter);
        let mut seat = match arrival {
            Arrival::Exempt => return Ok(None),
            Arrival::Seated(ticket) => Seat { control: self, ticket, flow: key(), is_queued: false },
            Arrival::Queued(ticket) => {
                self.lock().counts.entry(key()).or_default().queued += 1;
                let seat = Seat { control: self, ticket, flow: key(), is_queued: true };
                if tokio::time::timeout(QUEUE_TIMEOUT, turn).await.is_err() {
                    return Err(refusal("time-out", "queued for too long"));
                }
                seat
            }
            Arrival::Rejected => {
                let has_queues = self.lock().config.levels.get(&flow.level).is_some_and(|limits| limits.queues > 0);
                let reason = if has_queues { "queue-full" } else { "concurrency-limit" };
                return Err(refusal(reason, "no seat and no room in a queue"));
            }
        };
        let mut inner = self.lock();
        let counts = inner.counts.entry(key()).or_default();
        counts.queued -= i64::from(std::mem::take(&mut seat.is_queued));
        counts.executing += 1;
        counts.dispatched += 1;
        Ok(Some(seat))
    }
}
