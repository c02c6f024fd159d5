//! Sends one request, retrying until it gets a final response or reaches its deadline.

use super::dial::Connection;
use super::leader_change::LeaderChange;
use super::manager::policy::jittered;
use super::replies::{Reply, Slot};
use super::shortcut::Destination;
use super::transfer::{Path, StepError, Upload};
use super::{BusError, api_error, retry};
use crate::{metrics, pieces};
use async_nats::Subject;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use kubus_os::starvation::stretch;
use kubus_proto::atomic::{ATOMIC_APPLY_PATH, ATOMIC_BYTES_LIMIT};
use kubus_proto::request::{ATTEMPT_TIMEOUT_MS, OBJECT_LIMIT_BYTES};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec, rng};
use std::time::Duration;
use tokio::time::Instant;

/// How long reads prefer the leader after one got no response. NATS keeps a frozen API server in the queue group for a while.
const LEADER_READS: Duration = Duration::from_secs(10);
/// The longest gap between chunks on a slow link that still counts as progress.
const CHUNK_GAP: Duration = Duration::from_secs(3);

/// How often a node doubles its attempt timeout. Otherwise the retries of thousands of nodes keep an overloaded API server
/// from ever catching up.
const DOUBLINGS_LIMIT: u32 = 3;

/// The speed at which an attempt expects a message to arrive, 1 Mbit/s. Only its response shows that it has.
const SLOWEST_BYTES_PER_MS: usize = 125;

/// Why the last attempt got no successful response.
enum Failure {
    /// There was no responder, or the attempt timed out.
    NoResponse,
    /// The connection is down.
    Disconnected,
    /// An API server returned an error.
    Rejected(ApiResponse),
    /// Another attempt is due at once, as after a reconnect or a leader change.
    Interrupted,
    /// The response is malformed.
    Undecodable(codec::CodecError),
}

/// The default user agent: the name of the matching Kubernetes component, which users expect in `managedFields`.
fn user_agent(identity: &str) -> &str {
    let role = identity.split(['-', ':']).next().unwrap_or_default();
    match role {
        "node" => "kubelet",
        "scheduler" => "kube-scheduler",
        "controllers" => "kube-controller-manager",
        "apiserver" => "kube-apiserver",
        other => other,
    }
}

/// Retries until there is a final response or `deadline` has passed. All attempts carry the same id, so the API server
/// applies a write only once. `server` is the subject of the only API server that can respond, if there is one.
// Boxed, because every crate that awaits an `async fn` compiles it again, with everything that it awaits.
#[inline(never)]
pub(super) fn send<'a>(
    connection: &'a Connection,
    mut request: ApiRequest,
    server: Option<&'a Subject>,
    deadline: Duration,
) -> BoxFuture<'a, Result<ApiResponse, BusError>> {
    Box::pin(async move {
        let started = Instant::now();
        if request.user_agent.is_empty() {
            request.user_agent = user_agent(&connection.identity).to_owned();
        }
        let route = if request.method.is_write() { "write" } else { "read" };
        let response = send_with_retries(connection, request, server, deadline, started).await;
        let code = response.as_ref().map_or(0, |response| response.code);
        metrics::BUS.duration.observe(started.elapsed().as_secs_f64());
        metrics::BUS.requests.get_or_create(&metrics::BusLabels { route, code }).inc();
        response
    })
}

async fn send_with_retries(
    connection: &Connection,
    request: ApiRequest,
    server: Option<&Subject>,
    deadline: Duration,
    started: Instant,
) -> Result<ApiResponse, BusError> {
    let payload: Bytes = codec::encode(&request)?.into();
    check_size(&request.path, request.body.len(), payload.len(), connection.transport.max_payload())?;
    let is_write = request.method.is_write();
    let mut attempts = Attempts {
        connection,
        request: &request,
        server,
        upload: (is_write && payload.len() > pieces::WHOLE_BYTES).then(|| Upload::new(payload.clone())),
        payload,
        deadline: started + deadline,
        slot: None,
        abandoned: None,
        leader_change: LeaderChange::of(connection, is_write),
        number: 0,
        timeouts: 0,
        tried_leader: false,
        may_take_shortcut: true,
    };
    let mut pauses = 0;
    loop {
        let failure = match attempts.attempt().await {
            Ok(response) => return Ok(response),
            Err(Failure::Interrupted) => {
                attempts.number += 1;
                attempts.timeouts = 0;
                pauses = 0;
                continue;
            }
            Err(Failure::Undecodable(error)) => return Err(error.into()),
            Err(failure) => failure,
        };
        let mut retry_after = Duration::ZERO;
        if let Failure::Rejected(response) = &failure {
            // A gateway passes throttling on to its HTTP client. It must not after an earlier attempt at a write, which
            // may have been applied and would be repeated under a new id, and it cannot once the response has begun.
            let is_relayed =
                connection.identity.starts_with("gateway") && server.is_none() && (attempts.number == 0 || !is_write);
            match retry_delay(response).filter(|_| !(is_relayed && is_throttled(response))) {
                Some(pause) => retry_after = pause,
                None => return finish(failure, connection, started),
            }
        }
        let pause = retry::pause(pauses, rng::fraction()).max(retry_after);
        if Instant::now() + pause >= attempts.deadline {
            return finish(failure, connection, started);
        }
        let is_woken = attempts.back_off(pause, started, retry_after.is_zero()).await;
        pauses = if is_woken { 0 } else { pauses + 1 };
        metrics::BUS.retries.inc();
        attempts.number += 1;
    }
}

/// An attempt whose response may still arrive in the pause before the next. If that response were dropped, the API server
/// would start again, take equally long, and respond in a pause again.
struct Abandoned {
    response: BoxFuture<'static, Option<ApiResponse>>,
    is_forwarded: bool,
}

/// What the attempts of one request share.
struct Attempts<'a> {
    connection: &'a Connection,
    request: &'a ApiRequest,
    server: Option<&'a Subject>,
    payload: Bytes,
    upload: Option<Upload>,
    deadline: Instant,
    slot: Option<Slot>,
    abandoned: Option<Abandoned>,
    leader_change: LeaderChange<'a>,
    /// Counts the attempts, from 0.
    number: u32,
    /// How many have timed out since the last reconnect or leader change.
    timeouts: u32,
    tried_leader: bool,
    may_take_shortcut: bool,
}

impl Attempts<'_> {
    /// Waits for `pause`, or longer during an outage. Returns whether the end of the outage has cut that short.
    async fn back_off(&mut self, pause: Duration, started: Instant, may_wake: bool) -> bool {
        let connection = self.connection;
        let is_node = kubus_proto::subject::node_of(&connection.identity).is_some();
        let has_path = connection.manager.has_path();
        // Leaves time for another attempt.
        let limit = self.deadline.saturating_duration_since(Instant::now()) / 2;
        let outage = jittered(retry::outage_pause(is_node, has_path, started.elapsed()), rng::fraction());
        tokio::select! {
            biased;
            () = tokio::time::sleep(pause.max(stretch(outage).min(limit))) => return false,
            () = self.leader_change.next(), if may_wake => {}
            () = connection.manager.path_found(), if may_wake && !has_path => {}
        }
        if is_node {
            tokio::time::sleep(retry::resume_pause(started.elapsed(), rng::fraction()).min(limit / 2)).await;
        }
        true
    }

    async fn attempt(&mut self) -> Result<ApiResponse, Failure> {
        let connection = self.connection;
        let is_write = self.request.method.is_write();
        let shortcut = connection.shortcut.get().and_then(|slot| slot.get());
        let is_local = is_write && shortcut.is_some_and(|shortcut| shortcut.is_leader());
        let takes_shortcut = self.may_take_shortcut || is_local;
        // Either way to the leader may be the broken one, so the attempts at a write alternate.
        self.may_take_shortcut = is_write && !takes_shortcut;
        let timeout = stretch(attempt_duration(true, self.timeouts + 1, connection.heartbeat));
        let mut path = Path { connection, is_forwarded: takes_shortcut, timeout };
        if let Some(Abandoned { response, is_forwarded }) = self.abandoned.take()
            && let Some(response) = response.now_or_never().flatten()
            && retry::verdict(response.code) == retry::Verdict::Final
        {
            return self.receive(response, Path { is_forwarded, ..path }).await;
        }

        // The transfers are boxed, or every request would allocate their state.
        let message = match &mut self.upload {
            Some(upload) if !is_local => {
                let started = Instant::now();
                let sent = Box::pin(upload.send(path)).await;
                if sent.is_ok() {
                    // A slow link has not used up the time for the request itself.
                    self.deadline += started.elapsed();
                }
                sent.map_err(|error| self.failed_step(error))?
            }
            _ => self.payload.clone(),
        };
        let transit = if is_local { 0 } else { message.len() / SLOWEST_BYTES_PER_MS };
        let transit = Duration::from_millis(transit as u64);
        let pending = takes_shortcut.then(|| take_shortcut(connection, self.request, self.server, &message)).flatten();
        path.is_forwarded = pending.is_some();
        let response = match pending {
            Some(pending) => self.over_shortcut(pending, transit).await?,
            None => self.over_nats(message, transit).await?,
        };
        self.receive(response, path).await
    }

    /// Checks a response, and downloads its body if that comes in pieces.
    async fn receive(&mut self, response: ApiResponse, path: Path<'_>) -> Result<ApiResponse, Failure> {
        if self.upload.as_mut().is_some_and(|upload| upload.restart_after(&response)) {
            return Err(Failure::NoResponse);
        }
        if response.code >= 400 {
            return Err(Failure::Rejected(response));
        }
        if response.content_type != pieces::CONTENT_TYPE {
            return Ok(response);
        }
        Box::pin(path.download(response)).await.map_err(|error| self.failed_step(error))
    }

    fn failed_step(&mut self, error: StepError) -> Failure {
        self.timeouts += u32::from(matches!(error, StepError::TimedOut));
        if self.connection.transport.is_down() { Failure::Disconnected } else { Failure::NoResponse }
    }

    async fn over_shortcut(
        &mut self,
        mut pending: BoxFuture<'static, Option<ApiResponse>>,
        transit: Duration,
    ) -> Result<ApiResponse, Failure> {
        // A read stays in this process, where it cannot be lost.
        let is_write = self.request.method.is_write();
        let response = tokio::select! {
            biased;
            response = &mut pending => response.ok_or(Failure::NoResponse)?,
            () = attempt_timeout(self.connection, 0, transit, self.deadline), if is_write => {
                self.abandoned = Some(Abandoned { response: pending, is_forwarded: true });
                return Err(Failure::NoResponse);
            }
            () = self.leader_change.next(), if is_write => return Err(Failure::NoResponse),
            () = tokio::time::sleep_until(self.deadline), if !is_write => return Err(Failure::NoResponse),
        };
        if !is_write && response.code >= 500 {
            self.connection.local_reads.pause();
        }
        Ok(response)
    }

    async fn over_nats(&mut self, message: Bytes, transit: Duration) -> Result<ApiResponse, Failure> {
        let connection = self.connection;
        if !wait_connected(connection, self.deadline).await {
            return Err(Failure::Disconnected);
        }
        let (reply, mut response) = self.slot.get_or_insert_with(|| connection.replies.register()).attempt(self.number);
        let to_leader =
            self.request.method.is_write() || (!self.tried_leader && connection.read_timed_out.is_within(LEADER_READS));
        let may_be_local = self.number == 0 && !to_leader && self.server.is_none();
        let local = if may_be_local { connection.local_read_subject() } else { None };
        let subject = if to_leader { &connection.write_subject } else { &connection.read_subject };
        let subject = self.server.or(local.as_ref()).unwrap_or(subject);
        self.tried_leader = to_leader;
        let exchange = async {
            connection.transport.publish(subject.clone(), Some(reply.into()), message).await.ok()?;
            (&mut response).await.ok()
        };
        let reply = tokio::select! {
            // `biased` keeps simulations deterministic.
            biased;
            reply = exchange => reply.ok_or(Failure::Disconnected)?,
            () = attempt_timeout(connection, self.timeouts, transit, self.deadline) => {
                self.timeouts += 1;
                self.leader_change.record_timeout();
                if self.server.is_none() {
                    if to_leader { connection.read_timed_out.clear() } else { connection.read_timed_out.record() }
                }
                let response = response.map(|reply| match reply {
                    Ok(Reply::Payload(payload)) => ApiResponse::decode(&payload).ok(),
                    _ => None,
                });
                self.abandoned = Some(Abandoned { response: response.boxed(), is_forwarded: false });
                return Err(Failure::NoResponse);
            }
            () = self.leader_change.next() => Reply::Interrupted,
        };
        match reply {
            Reply::Payload(payload) => {
                let response = ApiResponse::decode(&payload).map_err(Failure::Undecodable)?;
                if local.is_some() && response.code >= 500 {
                    connection.local_reads.pause();
                }
                Ok(response)
            }
            Reply::NoResponders if local.is_some() => {
                connection.local_reads.pause();
                Err(Failure::Interrupted)
            }
            Reply::NoResponders => Err(Failure::NoResponse),
            Reply::Interrupted => {
                // After a failover, a read starts at the leader: the failed API server may still be in the queue group.
                if self.timeouts > 0 && self.server.is_none() && !self.request.method.is_write() {
                    connection.read_timed_out.record();
                }
                self.tried_leader = false;
                Err(Failure::Interrupted)
            }
        }
    }
}

/// Starts an attempt, if the connection has a shortcut for it.
fn take_shortcut(
    connection: &Connection,
    request: &ApiRequest,
    server: Option<&Subject>,
    payload: &Bytes,
) -> Option<BoxFuture<'static, Option<ApiResponse>>> {
    let shortcut = connection.shortcut.get()?.get()?;
    let destination = match server {
        Some(subject) => Destination::Parts(subject),
        None if request.method.is_write() => Destination::Leader,
        // Over NATS, a watch's request comes after its subscription, so no event has to wait for a bookmark.
        None if request.query.contains("watch=true") => return None,
        None if connection.local_reads.is_paused() => return None,
        None => Destination::Any,
    };
    shortcut.send(&connection.identity, destination, payload.clone())
}

/// Completes when an attempt times out. A node keeps waiting while a large response is arriving: its own response is
/// queued behind that one, and a retry would add to the backlog.
async fn attempt_timeout(connection: &Connection, earlier_timeouts: u32, transit: Duration, deadline: Instant) {
    let is_node = kubus_proto::subject::node_of(&connection.identity).is_some();
    loop {
        let duration = stretch(attempt_duration(is_node, earlier_timeouts, connection.heartbeat));
        tokio::time::sleep_until(deadline.min(Instant::now() + transit + duration)).await;
        if Instant::now() >= deadline || !(is_node && connection.replies.progress.is_within(CHUNK_GAP)) {
            return;
        }
    }
}

/// A long `heartbeat` interval means a large cluster, where early retries add the most load.
fn attempt_duration(is_node: bool, earlier_timeouts: u32, heartbeat: Duration) -> Duration {
    let doubled = |times: u32| Duration::from_millis(ATTEMPT_TIMEOUT_MS << times.min(DOUBLINGS_LIMIT));
    if is_node { heartbeat.clamp(doubled(earlier_timeouts), doubled(DOUBLINGS_LIMIT)) } else { doubled(0) }
}

fn is_throttled(response: &ApiResponse) -> bool {
    api_error(response).causes.iter().any(|cause| cause.reason == kubus_proto::status::FLOW_CONTROL)
}

/// The minimum delay before retrying a rejected request; `None` if the error is final.
fn retry_delay(response: &ApiResponse) -> Option<Duration> {
    let verdict = retry::verdict(response.code);
    if verdict == retry::Verdict::Final {
        return None;
    }
    let error = api_error(response);
    // Without a leader, API servers send a retry delay of one second for clients that cannot see the election; this
    // client can. Nothing signals that a revision has been reached, so that delay is honoured.
    let is_waiting = error.causes.iter().any(|cause| cause.reason == "ResourceVersionTooLarge");
    if verdict == retry::Verdict::Retry && !is_waiting {
        return Some(Duration::ZERO);
    }
    error.retry_after_seconds.map(|seconds| Duration::from_secs(seconds.into()))
}

fn finish(failure: Failure, connection: &Connection, started: Instant) -> Result<ApiResponse, BusError> {
    match failure {
        Failure::Rejected(response) => Ok(response),
        Failure::Undecodable(error) => Err(error.into()),
        Failure::NoResponse | Failure::Interrupted => {
            Err(BusError::NoLeader { waited_ms: started.elapsed().as_millis() as u64 })
        }
        Failure::Disconnected => Err(BusError::Unreachable {
            servers: connection.servers.clone(),
            reason: "the connection was lost".to_owned(),
        }),
    }
}

/// Waits for the connection for one attempt timeout or until `until`, and returns whether it is up. Attempts published
/// while disconnected would be buffered and then all sent at once.
async fn wait_connected(connection: &Connection, until: Instant) -> bool {
    if !connection.transport.is_down() {
        return true;
    }
    let mut link = connection.link.subscribe();
    let until = until.min(Instant::now() + Duration::from_millis(ATTEMPT_TIMEOUT_MS));
    matches!(tokio::time::timeout_at(until, link.wait_for(|link| link.connected)).await, Ok(Ok(_)))
}

fn check_size(path: &str, body: usize, message: usize, max_payload: usize) -> Result<(), ApiError> {
    let limit = if path == ATOMIC_APPLY_PATH { ATOMIC_BYTES_LIMIT } else { OBJECT_LIMIT_BYTES }.min(max_payload);
    if body <= limit && message <= max_payload {
        return Ok(());
    }
    Err(ApiError::new(Reason::RequestEntityTooLarge, format!("Request entity too large: limit is {limit}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_refused_before_it_is_sent() {
        assert!(check_size("/api", 10, 100, 1 << 20).is_ok());
        assert!(check_size(ATOMIC_APPLY_PATH, ATOMIC_BYTES_LIMIT, ATOMIC_BYTES_LIMIT + 100, 4 << 20).is_ok());
        for (body, message, limit) in
            [(OBJECT_LIMIT_BYTES + 1, OBJECT_LIMIT_BYTES + 100, OBJECT_LIMIT_BYTES), (900, 1_001, 1_000)]
        {
            let max_payload = if limit == 1_000 { limit } else { 8 << 20 };
            let error = check_size("/api", body, message, max_payload).expect_err("too large");
            assert_eq!(error.reason, Reason::RequestEntityTooLarge);
            assert_eq!(error.message, format!("Request entity too large: limit is {limit}"));
        }
    }

    #[test]
    fn only_nodes_back_off_after_timeouts() {
        let milliseconds = |is_node, heartbeat_s| {
            [0, 1, 3, 99]
                .map(|timeouts| attempt_duration(is_node, timeouts, Duration::from_secs(heartbeat_s)).as_millis())
        };
        assert_eq!(milliseconds(true, 0), [1_500, 3_000, 12_000, 12_000]);
        assert_eq!(milliseconds(true, 10), [10_000, 10_000, 12_000, 12_000]);
        assert_eq!(milliseconds(true, 60), [12_000; 4], "a request must have time for a retry");
        assert_eq!(milliseconds(false, 0), [1_500; 4]);
    }

    #[test]
    fn only_what_may_pass_is_asked_again() {
        let response = |error: ApiError| ApiResponse {
            code: error.reason.code(),
            body: codec::encode(&error.to_status()).expect("encode").into(),
            ..ApiResponse::default()
        };
        let retry_after =
            |seconds| ApiError { retry_after_seconds: seconds, ..ApiError::new(Reason::TooManyRequests, "") };
        for (error, expected) in [
            (ApiError::new(Reason::NotFound, ""), None),
            (ApiError::new(Reason::InternalError, ""), None),
            (ApiError::new(Reason::ServiceUnavailable, ""), Some(0)),
            (ApiError { retry_after_seconds: Some(1), ..ApiError::new(Reason::Timeout, "") }, Some(0)),
            (retry_after(None), None),
            (retry_after(Some(2)), Some(2)),
        ] {
            assert_eq!(retry_delay(&response(error.clone())), expected.map(Duration::from_secs), "{error:?}");
        }
    }
}
