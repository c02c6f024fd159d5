//! Sends one request, retrying until it gets a final response or reaches its deadline.

use super::dial::Connection;
use super::leader_change::LeaderChange;
use super::replies::Reply;
use super::shortcut::Destination;
use super::{BusError, api_error, retry};
use crate::metrics;
use async_nats::Subject;
use bytes::Bytes;
use futures::future::BoxFuture;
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

/// Why the last attempt got no successful response.
enum Failure {
    /// There was no responder, or the attempt timed out.
    NoResponse,
    /// The connection is down.
    Disconnected,
    /// An API server returned an error.
    Rejected(ApiResponse),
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
    let mut shortcut = take_shortcut(connection, &request, server, &payload);
    let mut slot = None;
    let mut leader_change = LeaderChange::of(connection, request.method.is_write());
    let (mut attempt, mut pauses, mut timeouts, mut tried_leader) = (0, 0, 0, false);
    loop {
        let failure = if let Some(response) = shortcut.take() {
            // A read stays in this process, where it cannot be lost.
            let is_write = request.method.is_write();
            let response = tokio::select! {
                biased;
                response = response => response,
                () = attempt_timeout(connection, 0, started + deadline), if is_write => None,
                () = leader_change.next(), if is_write => None,
                () = tokio::time::sleep_until(started + deadline), if !is_write => None,
            };
            match response {
                Some(response) if response.code < 400 => return Ok(response),
                Some(response) => {
                    if !is_write && response.code >= 500 {
                        connection.local_reads.pause();
                    }
                    Failure::Rejected(response)
                }
                None => Failure::NoResponse,
            }
        } else if wait_connected(connection, started + deadline).await {
            let (reply, response) = slot.get_or_insert_with(|| connection.replies.register()).attempt(attempt);
            let to_leader =
                request.method.is_write() || (!tried_leader && connection.read_timed_out.is_within(LEADER_READS));
            let may_be_local = attempt == 0 && !to_leader && server.is_none();
            let local = if may_be_local { connection.local_read_subject() } else { None };
            let subject = if to_leader { &connection.write_subject } else { &connection.read_subject };
            let subject = server.or(local.as_ref()).unwrap_or(subject);
            tried_leader = to_leader;
            let exchange = async {
                connection.transport.publish(subject.clone(), Some(reply.into()), payload.clone()).await.ok()?;
                response.await.ok()
            };
            let result = tokio::select! {
                // `biased` keeps simulations deterministic.
                biased;
                result = exchange => Ok(result),
                () = attempt_timeout(connection, timeouts, started + deadline) => {
                    timeouts += 1;
                    if server.is_none() {
                        if to_leader { connection.read_timed_out.clear() } else { connection.read_timed_out.record() }
                    }
                    Err(())
                }
                () = leader_change.next() => Ok(Some(Reply::Interrupted)),
            };
            match result {
                Ok(Some(Reply::NoResponders)) if local.is_some() => {
                    connection.local_reads.pause();
                    attempt += 1;
                    continue;
                }
                Ok(Some(Reply::Payload(payload))) => {
                    let response = ApiResponse::decode(&payload)?;
                    if response.code < 400 {
                        return Ok(response);
                    }
                    if local.is_some() && response.code >= 500 {
                        connection.local_reads.pause();
                    }
                    Failure::Rejected(response)
                }
                // After a reconnect or a leader change, retry at once.
                Ok(Some(Reply::Interrupted)) => {
                    (attempt, pauses, timeouts) = (attempt + 1, 0, 0);
                    continue;
                }
                Ok(Some(Reply::NoResponders)) | Err(_) => Failure::NoResponse,
                Ok(None) => Failure::Disconnected,
            }
        } else {
            Failure::Disconnected
        };
        let mut retry_after = Duration::ZERO;
        if let Failure::Rejected(response) = &failure {
            // A gateway passes throttling on to its HTTP client. It must not after an earlier attempt at a write, which
            // may have been applied and would be repeated under a new id, and it cannot once the response has begun.
            let is_relayed = connection.identity.starts_with("gateway")
                && server.is_none()
                && (attempt == 0 || !request.method.is_write());
            match retry_delay(response).filter(|_| !(is_relayed && is_throttled(response))) {
                Some(pause) => retry_after = pause,
                None => return finish(failure, connection, started),
            }
        }
        let pause = retry::pause(pauses, rng::fraction()).max(retry_after);
        if started.elapsed() + pause >= deadline {
            return finish(failure, connection, started);
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(pause) => pauses += 1,
            () = leader_change.next(), if retry_after.is_zero() => pauses = 0,
        }
        metrics::BUS.retries.inc();
        attempt += 1;
    }
}

/// Starts the first attempt, if the connection has a shortcut for it.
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
async fn attempt_timeout(connection: &Connection, earlier_timeouts: u32, deadline: Instant) {
    let is_node = kubus_proto::subject::node_of(&connection.identity).is_some();
    loop {
        let duration = attempt_duration(is_node, earlier_timeouts, connection.heartbeat);
        tokio::time::sleep_until(deadline.min(Instant::now() + duration)).await;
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
        Failure::NoResponse => Err(BusError::NoLeader { waited_ms: started.elapsed().as_millis() as u64 }),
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
