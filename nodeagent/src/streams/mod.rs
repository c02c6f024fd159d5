//! Serves logs, exec, attach and port-forward over NATS, with backpressure from the client.

use crate::pod::view::View;
use crate::runtime::Runtime;
use crate::stats::Stats;
use crate::sync::Pods;
use futures::StreamExt;
use kubus_client::Bus;
use kubus_client::metrics::Registry;
use kubus_client::stream::{self, StreamReceiver, StreamSender};
use kubus_proto::proxy::KUBELET_PORT;
use kubus_proto::request::REQUEST_TIMEOUT_MS;
use kubus_proto::stream::{OpenStream, Operation};
use prometheus_client::metrics::gauge::Gauge;
use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

mod logs;
mod port;
mod process;

/// Streams of one node at the same time: some for each of its pods, and connections of port-forwards.
const STREAMS_LIMIT: usize = 2_048;
/// Streams that wait for their client or are being refused, at the same time.
const OPENING_LIMIT: usize = 512;
/// How long a finished session is remembered: as long as its request may be retried.
const MEMORY: Duration = Duration::from_millis(REQUEST_TIMEOUT_MS);
/// Delay before subscribing again.
const RETRY: Duration = Duration::from_secs(1);

/// Streams whose client is connected, of all nodes of this process.
static OPEN: LazyLock<Gauge> = LazyLock::new(Gauge::default);

/// Registers the stream metrics.
pub fn register(registry: &mut Registry) {
    let own = registry.sub_registry_with_prefix("kubus_node");
    own.register("streams", "Open log, exec, attach and port-forward streams", OPEN.clone());
}

/// A stream ends with this text on the client's side.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StreamFailure(pub String);

impl StreamFailure {
    fn of(error: impl std::fmt::Display) -> Self {
        Self(error.to_string())
    }
}

/// Serves the streams and the resource usage of `node` until it is dropped.
pub async fn serve(bus: Bus, node: String, pods: Pods, runtime: Arc<dyn Runtime>, stats: Arc<Stats>) {
    let server = Server {
        stats,
        bus,
        pods,
        runtime,
        slots: Arc::new(Semaphore::new(STREAMS_LIMIT)),
        opening: Arc::new(Semaphore::new(OPENING_LIMIT)),
        sessions: Arc::default(),
    };
    loop {
        match stream::listen(&server.bus, &node).await {
            Ok(mut requests) => {
                while let Some(open) = requests.next().await {
                    server.take(open);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot listen for streams"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

#[derive(Clone)]
struct Server {
    bus: Bus,
    pods: Pods,
    runtime: Arc<dyn Runtime>,
    stats: Arc<Stats>,
    slots: Arc<Semaphore>,
    opening: Arc<Semaphore>,
    sessions: Arc<Mutex<Sessions>>,
}

/// Active and recently finished sessions. An API server may retry a request, and its command must not run twice.
#[derive(Default)]
struct Sessions {
    known: HashSet<String>,
    /// Those that have ended, the oldest first.
    ended: VecDeque<(Instant, String)>,
}

impl Sessions {
    /// Takes a session in; `false` where it is known.
    fn begin(&mut self, session: &str, now: Instant) -> bool {
        let is_old = |(ended, _): &(Instant, String)| now.duration_since(*ended) >= MEMORY;
        while self.ended.front().is_some_and(is_old)
            && let Some((_, old)) = self.ended.pop_front()
        {
            self.known.remove(&old);
        }
        self.known.insert(session.to_owned())
    }

    /// A session has ended; one whose client never came may begin again.
    fn end(&mut self, session: String, was_served: bool, now: Instant) {
        if was_served {
            self.ended.push_back((now, session));
        } else {
            self.known.remove(&session);
        }
    }
}

impl Server {
    /// Hands a request to a task of its own.
    fn take(&self, open: OpenStream) {
        let Ok(opening) = self.opening.clone().try_acquire_owned() else {
            tracing::warn!("too many streams are being opened; dropping a request");
            return;
        };
        let session = open.ticket.session.clone();
        if !self.sessions.lock().unwrap_or_else(PoisonError::into_inner).begin(&session, Instant::now()) {
            return;
        }
        let server = self.clone();
        tokio::spawn(async move {
            let accepted = stream::accept(&server.bus, &open).await;
            let was_served = accepted.is_ok();
            match accepted {
                Ok(halves) => {
                    let slot = server.slots.clone().try_acquire_owned().ok();
                    drop(opening);
                    let mut client = halves.0.watcher();
                    let session = server.session(open, halves, slot.is_some());
                    let mut session = std::pin::pin!(kubus_os::panics::contain(session));
                    OPEN.inc();
                    let is_detached = tokio::select! {
                        _ = &mut session => false,
                        () = client.over() => true,
                    };
                    OPEN.dec();
                    if is_detached {
                        // It keeps its slot while it delivers the remaining input.
                        session.await;
                    }
                }
                Err(error) => tracing::debug!(%error, pod = %open.pod, "the client did not accept the stream"),
            }
            server.sessions.lock().unwrap_or_else(PoisonError::into_inner).end(session, was_served, Instant::now());
        });
    }

    async fn session(&self, open: OpenStream, halves: (StreamSender, StreamReceiver), has_slot: bool) {
        let (mut sender, mut receiver) = halves;
        let view = self.pods.in_api(&open.uid).map(|handle| handle.view.borrow().clone());
        let is_for_stats =
            open.uid.is_empty() && matches!(open.operation, Operation::PortForward { port: KUBELET_PORT });
        let result = match view {
            _ if !has_slot => Err(StreamFailure(format!("node {:?} has too many streams", open.ticket.node))),
            _ if is_for_stats => {
                port::carry(self.stats.clone().connect(), &mut sender, &mut receiver).await.map(|()| None)
            }
            Some(view) => run(&view, open.operation, self.runtime.as_ref(), &mut sender, &mut receiver).await,
            None => Err(StreamFailure(format!("pod {:?} is not on this node", open.pod))),
        };
        let (code, error) = match result {
            Ok(code) => (code, String::new()),
            Err(error) => (None, error.to_string()),
        };
        if let Err(error) = sender.end(code, &error).await {
            tracing::debug!(%error, "the stream's client disconnected");
        }
    }
}

async fn run(
    view: &View,
    operation: Operation,
    runtime: &dyn Runtime,
    sender: &mut StreamSender,
    receiver: &mut StreamReceiver,
) -> Result<Option<i32>, StreamFailure> {
    match operation {
        Operation::Logs { .. } => logs::run(view, operation, runtime, sender, receiver).await.map(|()| None),
        Operation::Exec { .. } | Operation::Attach { .. } => {
            process::run(view, operation, runtime, sender, receiver).await
        }
        Operation::PortForward { port } => port::run(view, port, runtime, sender, receiver).await.map(|()| None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_request_begins_nothing_anew() {
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        assert!(sessions.begin("a", now) && !sessions.begin("a", now));
        sessions.end("a".to_owned(), true, now);
        assert!(!sessions.begin("a", now + MEMORY / 2), "it was served a moment ago");
        assert!(sessions.begin("a", now + MEMORY));
        sessions.end("a".to_owned(), false, now + MEMORY);
        assert!(sessions.begin("a", now + MEMORY), "its client never came");
    }
}
