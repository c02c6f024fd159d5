//! The outgoing connection to one member.

use super::{Direct, Endpoint, HANDSHAKE_TIMEOUT, INTRODUCE, frames, lock};
use crate::raft::hedge::Hedge;
use crate::raft::network::response_of;
use crate::raft::{CallError, Transport, wire};
use bytes::Bytes;
use futures::{FutureExt, TryStreamExt};
use kubus_os::starvation::stretch;
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two introductions of the leader, which must soon lose its quorum if it has lost NATS.
const INTERVAL: Duration = Duration::from_millis(500);
/// The pause of another member after a successful one. With all copies of the next, it is within the listener's lifetime.
const FOLLOWER_INTERVAL: Duration = Duration::from_millis(1_250);
/// The copies of an introduction. NATS routes carry events too, and a busy one must not cost the leader its quorum.
const INTRODUCTION: Hedge = Hedge { interval: INTERVAL, copies: 3 };
/// After this long without any response, new calls go over NATS. Heartbeats must resume well within the leader's lease.
const STALL: Duration = Duration::from_millis(200);
/// After this long without any response, the connection is closed.
const STALL_LIMIT: Duration = Duration::from_secs(3);

/// An open connection.
pub struct Link {
    sender: frames::Sender,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    /// The calls without a response. Each interval removes those whose caller has left.
    pending: HashMap<u64, oneshot::Sender<Bytes>>,
    /// The time of the first call since the last response.
    waiting_since: Option<Instant>,
    /// Whether the last introduction succeeded.
    is_introduced: bool,
    /// Whether it timed out.
    is_nats_silent: bool,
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

    pub fn is_nats_silent(&self) -> bool {
        lock(&self.state).is_nats_silent
    }

    /// The pause before the next introduction.
    fn pause(&self, is_leader: bool) -> Duration {
        let state = lock(&self.state);
        match (state.is_nats_silent, state.is_introduced && !is_leader) {
            (true, _) => Duration::ZERO,
            (false, true) => FOLLOWER_INTERVAL,
            (false, false) => stretch(INTERVAL).min(FOLLOWER_INTERVAL),
        }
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
    fn check(&self, introduction: Result<bool, CallError>) -> io::Result<()> {
        let stall = {
            let mut state = lock(&self.state);
            state.is_introduced = introduction == Ok(true);
            state.is_nats_silent = matches!(introduction, Err(CallError::Timeout(_)));
            state.pending.retain(|_, caller| !caller.is_closed());
            state.stall()
        };
        if stall >= stretch(STALL) {
            // The only call may be a slow one, such as a write that waits for a webhook.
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
pub async fn maintain(direct: Arc<Direct>, target: u64, nats: Arc<dyn Transport>) {
    let mut logged = String::new();
    loop {
        if let Ok(endpoint) = introduce(&direct, target, &*nats).await
            && let Err(error) = serve(&direct, target, &endpoint, &*nats).await
            && error.to_string() != logged
        {
            tracing::warn!(member = target, address = %endpoint.0, %error, "no direct connection; using NATS");
            logged = error.to_string();
        }
        sleep(INTERVAL).await;
    }
}

/// Fails if `target` is not reachable over NATS, or accepts no direct connections.
async fn introduce(direct: &Direct, target: u64, nats: &dyn Transport) -> Result<Endpoint, CallError> {
    let send = |limit| {
        let request = nats.ask(target, INTRODUCE, direct.listener.identity.key_id.clone().into(), limit);
        // The timeout of a NATS request does not cover a full send buffer.
        timeout(limit, request).map(move |result| result.unwrap_or(Err(CallError::Timeout(target)))).boxed()
    };
    response_of(target, &INTRODUCTION.run(send).await?)
}

async fn serve(direct: &Direct, target: u64, endpoint: &Endpoint, nats: &dyn Transport) -> io::Result<()> {
    let (stream, key_id) = timeout(stretch(HANDSHAKE_TIMEOUT), direct.listener.identity.connect(endpoint.0)).await??;
    if key_id != endpoint.1 {
        return Err(io::Error::other("its certificate is not the one that the member named over NATS"));
    }
    let (sender, writing, responses) = frames::split(stream);
    let link = Arc::new(Link { sender, state: Mutex::new(State { is_introduced: true, ..State::default() }) });
    lock(&direct.links).insert(target, link.clone());
    let _registration = Registration(direct, target);
    let checking = async {
        loop {
            sleep(link.pause(direct.is_leader.load(Ordering::Relaxed))).await;
            link.check(introduce(direct, target, nats).await.map(|named| named == *endpoint))?;
        }
    };
    tokio::select! {
        biased;
        ended = responses.map_ok(|frame| link.receive(frame)).try_collect::<()>() => ended,
        ended = writing => ended,
        ended = checking => ended,
    }
}
