//! Watches the host of a backend that has stopped reading.
//!
//! TCP probes a full receive window ever more rarely, up to two minutes apart, and sends no keepalive meanwhile. So the
//! stalled connections to a pod share one more connection, which stays idle and therefore has keepalive.

use super::{PodConnector, SILENCE_LIMIT, is_unreachable};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use http::Uri;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tower::ServiceExt;

/// The least time between two connections, for a backend that closes or refuses them.
const CONNECT_INTERVAL: Duration = Duration::from_secs(1);

type Watch = BoxFuture<'static, ()>;

/// Completes once the pod's host is dead. Its connection closes with the last clone.
pub type Sentinel = Shared<Watch>;

/// Returns the sentinel of `pod`, and starts one if there is none.
pub fn of(pod: SocketAddr) -> Sentinel {
    static RUNNING: Mutex<BTreeMap<SocketAddr, WeakShared<Watch>>> = Mutex::new(BTreeMap::new());
    let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let is_running = |sentinel: &Sentinel| sentinel.peek().is_none();
    if let Some(sentinel) = running.get(&pod).and_then(WeakShared::upgrade).filter(is_running) {
        return sentinel;
    }
    running.retain(|_, sentinel| sentinel.upgrade().is_some());
    let sentinel = watch(pod).boxed().shared();
    running.extend(sentinel.downgrade().map(|weak| (pod, weak)));
    sentinel
}

async fn watch(pod: SocketAddr) {
    // When the pod last refused a connection, unless it has accepted one since.
    let mut refused_at: Option<Instant> = None;
    loop {
        let began = Instant::now();
        match PodConnector::new(pod).oneshot(Uri::default()).await {
            Ok(connection) => {
                refused_at = None;
                // The plain socket, since nothing is written. An HTTP/2 server sends its settings unasked.
                let read = tokio::io::copy(&mut connection.into_inner().socket, &mut tokio::io::sink()).await;
                if read.is_err_and(|error| is_unreachable(&error)) {
                    return;
                }
            }
            // A full accept queue is silent too, but a pod that has closed its port has no such queue.
            Err(error) if is_unreachable(&*error) => {
                if refused_at.is_some_and(|at| at.elapsed() >= SILENCE_LIMIT) {
                    return;
                }
            }
            Err(_) => refused_at = Some(began),
        }
        sleep_until(began + CONNECT_INTERVAL).await;
    }
}
