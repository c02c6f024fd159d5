//! The connection manager, which keeps a connection on a NATS server through which it reaches the leader.
//!
//! A pong shows only one hop, and NATS relays a message over at most one route. So a connection counts as healthy while
//! the leader's bookmarks arrive and its requests get responses. Otherwise the manager probes the leader, tests other
//! servers, and moves. `machine` decides, and `executor` acts through a [`Dialer`].

mod executor;
mod flow;
mod machine;
pub(super) mod policy;
mod probe;
mod step;
mod test_connection;

pub use flow::Traffic;
pub use probe::{FULL_PACKET_BYTES, echo_probe};

use super::settings::{Kind, Settings};
use super::transport::Transport;
use super::{Bus, dial};
use crate::Credentials;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use policy::{Policy, Return};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use step::Health;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

/// The NATS client name of test connections. Their end says nothing about their process.
pub const PROBE_NAME: &str = "probe";
/// Where API servers list the NATS servers that lack a route. Node tokens of every release allow this subject.
pub const MISSING_ROUTES: &str = "kubus.touch.missing-routes";

/// The manager's access to the NATS servers, real or simulated.
pub trait Dialer: Send + Sync + 'static {
    /// All servers, by preference.
    fn servers(&self) -> Vec<String>;

    /// The server that the managed connection uses, or is connecting to.
    fn current(&self) -> String;

    /// The managed connection's byte counters.
    fn traffic(&self) -> Traffic;

    /// Whether `server` responds to a new TCP connection. The caller sets the timeout.
    fn greets<'a>(&'a self, server: &'a str) -> BoxFuture<'a, bool>;

    /// Opens a separate connection to `server`, or fails after a timeout.
    fn dial<'a>(&'a self, server: &'a str) -> BoxFuture<'a, Option<Arc<dyn Transport>>>;

    /// Makes the managed connection reconnect to `server`, with its subscriptions.
    fn move_to<'a>(&'a self, server: &'a str) -> BoxFuture<'a, ()>;

    /// Updates the list of servers.
    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// What a connection and its manager share.
#[derive(Default)]
pub(super) struct Signals {
    /// A request has no response.
    pub suspicion: Notify,
    /// The connection has subscribed to bookmarks.
    pub subscribed: Notify,
    health: watch::Sender<Health>,
}

/// A connection's manager. Until it is started, the connection counts as healthy.
#[derive(Default)]
pub(super) struct Manager {
    pub signals: Arc<Signals>,
    running: OnceLock<(Arc<dyn Dialer>, AbortOnDropHandle<()>)>,
}

impl Manager {
    pub(super) fn has_path(&self) -> bool {
        !self.signals.health.borrow().is_path_lost
    }

    pub(super) async fn path_found(&self) {
        let mut health = self.signals.health.subscribe();
        _ = health.wait_for(|health| !health.is_path_lost).await;
    }

    pub(super) fn is_silent(&self) -> bool {
        self.signals.health.borrow().is_silent
    }
}

pub(super) fn start(bus: &Bus, dialer: Arc<dyn Dialer>, policy: Policy) {
    bus.inner.manager.running.get_or_init(|| {
        let executor = executor::Executor::new(&bus.inner, dialer.clone(), policy);
        (dialer, AbortOnDropHandle::new(tokio::spawn(kubus_os::panics::fatal(executor.run().map(drop)))))
    });
}

/// Like [`Bus::connect_node`], but uses only the listed servers, and leaves one only if it does not respond.
pub async fn connect_pinned(credentials: &Credentials, file: &Path, heartbeat: Duration) -> Bus {
    dial::connect_retrying(Settings { kind: Kind::Pinned, ..Settings::daemon(credentials, file, heartbeat) }).await
}

/// Manages a bus on a simulated transport until the bus is dropped.
pub fn manage(bus: &Bus, dialer: Arc<dyn Dialer>) {
    start(bus, dialer, Policy::new(bus.identity(), Return::Soon, bus.heartbeat()));
}

/// Reports that the simulated transport of `bus` has reconnected.
pub fn reconnected(bus: &Bus) {
    bus.inner.link.send_modify(|link| link.losses += 1);
    bus.inner.replies.interrupt();
}

/// Yields whenever `bus` is connected after it may have lost messages.
pub fn reconnects(bus: &Bus) -> BoxStream<'static, ()> {
    let reconnects = futures::stream::unfold(bus.link(), |mut link| async move {
        link.changed().await.ok()?;
        link.wait_for(|link| link.connected).await.map(drop).ok()?;
        Some(((), link))
    });
    reconnects.boxed()
}

/// The URL of the server that `bus` uses, if it is managed.
pub fn current_server(bus: &Bus) -> Option<String> {
    bus.inner.manager.running.get().map(|(dialer, _)| dialer.current())
}

/// Makes the manager check that messages reach the leader.
pub fn suspect(bus: &Bus) {
    bus.inner.manager.signals.suspicion.notify_one();
}

/// `false` while the leader has been out of reach for longer than an election or a move takes.
pub fn has_path(bus: &Bus) -> bool {
    bus.inner.manager.has_path()
}

/// Completes once [`has_path`] is `false`, or the bus has been dropped.
pub fn path_lost(bus: &Bus) -> BoxFuture<'static, ()> {
    let mut health = bus.inner.manager.signals.health.subscribe();
    Box::pin(async move { _ = health.wait_for(|health| health.is_path_lost).await })
}

/// Keeps [`has_path`] current also while `bus` has no watches or requests.
pub async fn monitor_path(bus: &Bus) {
    if bus.inner.manager.running.get().is_some() {
        // It fails only on a closed connection.
        _ = bus.bookmarks().await;
    }
}
