//! Requests that take longer than an attempt, on a paused clock.

use crate::support::in_memory::{InMemory, Server};
use async_nats::Subject;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use kubus_client::connection::reconnected;
use kubus_client::{Bus, Destination, Shortcut, use_shortcut};
use kubus_proto::event::Bookmark;
use kubus_proto::request::{ATTEMPT_TIMEOUT_MS, Method};
use kubus_proto::subject::BOOKMARKS;
use kubus_proto::{ApiRequest, ApiResponse, codec};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Like an API server, it joins an attempt to the run in progress.
#[derive(Clone)]
struct SlowServer {
    latency: Duration,
    run_ends: Arc<Mutex<Vec<Instant>>>,
}

impl Server for SlowServer {
    fn respond(&self) -> BoxFuture<'static, ApiResponse> {
        let mut ends = self.run_ends.lock().expect("not poisoned");
        if ends.last().is_none_or(|end| *end < Instant::now()) {
            ends.push(Instant::now() + self.latency);
        }
        sleep_until(ends[ends.len() - 1]).map(|()| ApiResponse { code: 200, ..ApiResponse::default() }).boxed()
    }
}

impl Shortcut for SlowServer {
    fn send(&self, _: &str, _: Destination<'_>, _: Bytes) -> Option<BoxFuture<'static, Option<ApiResponse>>> {
        Some(self.respond().map(Some).boxed())
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_between_two_attempts_ends_the_request() {
    for (method, has_shortcut) in [(Method::Get, false), (Method::Post, false), (Method::Post, true)] {
        for latency_ms in (ATTEMPT_TIMEOUT_MS..4 * ATTEMPT_TIMEOUT_MS).step_by(23) {
            let server = SlowServer { latency: Duration::from_millis(latency_ms), run_ends: Arc::default() };
            let bus = Bus::on(InMemory::new(server.clone()), "admin").await.expect("connects");
            if has_shortcut {
                let shortcut: Box<dyn Shortcut> = Box::new(server.clone());
                use_shortcut(&bus, Arc::new(shortcut.into()));
            }
            let code = bus.request(ApiRequest::new(method, "/slow")).await.ok().map(|response| response.code);
            let runs = server.run_ends.lock().expect("not poisoned").len();
            assert_eq!((code, runs), (Some(200), 1), "{method:?} of {latency_ms} ms, shortcut: {has_shortcut}");
        }
    }
}

/// Nothing arrives before `ends`. Afterwards the queue group still passes reads to the API server that has failed.
struct Failover {
    ends: Instant,
}

impl Server for Failover {
    fn respond(&self) -> BoxFuture<'static, ApiResponse> {
        std::future::ready(ApiResponse { code: 200, ..ApiResponse::default() }).boxed()
    }

    fn receives(&self, subject: &Subject) -> bool {
        subject.ends_with(".write") && Instant::now() >= self.ends
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_has_timed_out_goes_to_the_leader_after_a_move() {
    // Each comes during another attempt.
    for move_ms in [2_000, 4_000, 5_500] {
        let ends = Instant::now() + Duration::from_millis(move_ms);
        let bus = Bus::on(InMemory::new(Failover { ends }), "admin").await.expect("connects");
        let moving = sleep_until(ends).map(|()| reconnected(&bus));
        let (response, ()) = tokio::join!(bus.request(ApiRequest::new(Method::Get, "/read")), moving);
        assert_eq!((response.expect("responds").code, ends.elapsed()), (200, Duration::ZERO), "{move_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_has_timed_out_goes_to_the_leader_after_the_first_bookmark() {
    // The client subscribes too late to hear the former leader.
    for election_ms in [2_000, 4_000, 5_500] {
        let ends = Instant::now() + Duration::from_millis(election_ms);
        let transport = InMemory::new(Failover { ends });
        let bus = Bus::on(transport.clone(), "admin").await.expect("connects");
        let bookmark = codec::encode(&Bookmark { term: 2, revision: 1, resources: BTreeMap::new() }).expect("encodes");
        let election = sleep_until(ends).map(|()| transport.subscribers.deliver(BOOKMARKS.into(), bookmark.into()));
        let (response, ()) = tokio::join!(bus.request(ApiRequest::new(Method::Get, "/read")), election);
        assert_eq!((response.expect("responds").code, ends.elapsed()), (200, Duration::ZERO), "{election_ms} ms");
    }
}
