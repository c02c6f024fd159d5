//! The outgoing connection to one member.

use super::{Direct, Endpoint, HANDSHAKE_TIMEOUT, frames, lock};
use crate::raft::wire;
use bytes::Bytes;
use futures::{FutureExt, TryStreamExt};
use kubus_os::starvation::stretch;
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

/// After this long without any response, new calls go over NATS. Heartbeats must resume well within the leader's lease.
const STALL: Duration = Duration::from_millis(200);
/// After this long without any response, the connection is closed.
const STALL_LIMIT: Duration = Duration::from_secs(3);

/// Every so many heartbeats, a ping keeps the other member from closing an idle connection.
const HEARTBEATS_PER_PING: u64 = 8;

/// An open connection.
pub struct Link {
    sender: frames::Sender,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    /// The calls without a response. Each heartbeat removes those whose caller has left.
    pending: HashMap<u64, oneshot::Sender<Bytes>>,
    /// The time of the first call since the last response.
    waiting_since: Option<Instant>,
    /// Whether the last introduction succeeded.
    is_introduced: bool,
    is_closed: bool,
}

impl State {
    fn stall(&self) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Link {
    pub fn is_usable(&self) -> bool {
        let state = lock(&self.state);
        state.is_introduced && state.stall() < stretch(STALL)
    }

    /// Returns the response, or `None` if the connection closes first.
    pub async fn call(&self, name: &str, payload: &[u8]) -> Option<Bytes> {
        let (sender, response) = oneshot::channel();
        let id = {
            let mut state = Some(lock(&self.state)).filter(|state| !state.is_closed)?;
            let id = state.last_id + 1;
            state.last_id = id;
            state.pending.insert(id, sender);
            state.waiting_since.get_or_insert_with(Instant::now);
            id
        };
        self.sender.send(id, name, payload).await?;
        response.await.ok()
    }

    fn receive(&self, frame: frames::Frame) {
        let mut state = lock(&self.state);
        state.waiting_since = None;
        if let Some(caller) = state.pending.remove(&frame.id) {
            _ = caller.send(frame.payload);
        }
    }

    /// Records the result of an introduction. Fails if the connection has stalled for too long.
    fn check(&self, is_introduced: bool, is_ping_due: bool) -> io::Result<()> {
        let stall = {
            let mut state = lock(&self.state);
            state.is_introduced = is_introduced;
            state.pending.retain(|_, caller| !caller.is_closed());
            state.stall()
        };
        // The only call may be a slow one, such as a write that waits for a webhook.
        if is_ping_due || stall >= stretch(STALL) {
            self.call(wire::rpc::PING, &[]).now_or_never();
        }
        if stall < stretch(STALL_LIMIT) { Ok(()) } else { Err(ErrorKind::TimedOut.into()) }
    }
}

/// Removes a member's link and fails its calls when it is dropped.
struct Registration<'a>(&'a Direct, u64);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if let Some(link) = lock(&self.0.links).remove(&self.1) {
            *lock(&link.state) = State { is_closed: true, ..State::default() };
        }
    }
}

/// Connects to `target` again and again. It logs each distinct error once.
pub async fn maintain(direct: &Direct, target: u64, mut introduced: watch::Receiver<Option<Endpoint>>) {
    let mut logged = String::new();
    while introduced.changed().await.is_ok() {
        let endpoint = introduced.borrow_and_update().clone();
        if let Some(endpoint) = endpoint
            && let Err(error) = serve(direct, target, &endpoint, &mut introduced).await
            && error.to_string() != logged
        {
            tracing::warn!(member = target, address = %endpoint.0, %error, "no direct connection; using NATS");
            logged = error.to_string();
        }
    }
}

async fn serve(
    direct: &Direct,
    target: u64,
    endpoint: &Endpoint,
    introduced: &mut watch::Receiver<Option<Endpoint>>,
) -> io::Result<()> {
    let (stream, key_id) = timeout(stretch(HANDSHAKE_TIMEOUT), direct.listener.identity.connect(endpoint.0)).await??;
    if key_id != endpoint.1 {
        return Err(io::Error::other("its certificate is not the one that the member named over NATS"));
    }
    let (sender, writing, responses) = frames::split(stream);
    let link = Arc::new(Link { sender, state: Mutex::new(State { is_introduced: true, ..State::default() }) });
    lock(&direct.links).insert(target, link.clone());
    let _registration = Registration(direct, target);
    let checking = async {
        let mut heartbeats: u64 = 0;
        while introduced.changed().await.is_ok() {
            heartbeats += 1;
            let is_introduced = introduced.borrow_and_update().as_ref() == Some(endpoint);
            link.check(is_introduced, heartbeats.is_multiple_of(HEARTBEATS_PER_PING))?;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        ended = responses.map_ok(|frame| link.receive(frame)).try_collect::<()>() => ended,
        ended = writing => ended,
        ended = checking => ended,
    }
}
