//! API Priority and Fairness: FlowSchemas assign each request to a priority level, which limits how many run at once and
//! queues the rest fairly. Each API server enforces the limits by itself, and a request takes seats by its size.
//! <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/>

mod config;
mod defaults;
mod dispatcher;
mod metrics;

pub use config::{Flow, Request};
pub use defaults::objects as default_objects;
pub(crate) use metrics::SeatMetrics;

use config::Config;
use dispatcher::{Arrival, Dispatcher, Ticket};
use kubus_proto::status::{Cause, FLOW_CONTROL};
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::State;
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
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        let mut inner = self.control.lock();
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
        let refusal = |why: &str| {
            let message = format!("FlowSchema {}, priority level {}: {why}", flow.schema, flow.level);
            ApiError {
                retry_after_seconds: Some(RETRY_AFTER_SECONDS),
                causes: vec![Cause { reason: FLOW_CONTROL.to_owned(), message, field: String::new() }],
                ..ApiError::new(Reason::TooManyRequests, "Too many requests, please try again later.")
            }
        };
        let (waiter, turn) = oneshot::channel();
        let arrival = self.lock().dispatcher.arrive(&flow.level, flow.hash, 1 + bytes / SEAT_BYTES, waiter);
        match arrival {
            Arrival::Exempt => Ok(None),
            Arrival::Seated(ticket) => Ok(Some(Seat { control: self, ticket })),
            Arrival::Queued(ticket) => {
                let seat = Seat { control: self, ticket };
                tokio::time::timeout(QUEUE_TIMEOUT, turn)
                    .await
                    .map(|_| Some(seat))
                    .map_err(|_| refusal("queued for too long"))
            }
            Arrival::Rejected => Err(refusal("no seat and no room in a queue")),
        }
    }
}
