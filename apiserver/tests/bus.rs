//! The server on a real bus.

use crate::common::{CONFIG_MAPS, Opened};
use futures::StreamExt;
use kubus_apiserver::bootstrap;
use kubus_apiserver::pipeline::Api;
use kubus_apiserver::server::Server;
use kubus_client::{Bus, pieces, request_ok_in_parts};
use kubus_proto::chunk::Joiner;
use kubus_proto::parts::{self, Head};
use kubus_proto::request::{ATTEMPT_TIMEOUT_MS, CHUNK_BYTES, Method};
use kubus_proto::subject::{self, Route};
use kubus_proto::{ApiRequest, ApiResponse, codec};
use kubus_storage::state::{Limits, State};
use kubus_storage::store::Local;
use kubus_testbed::NatsServer;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Timeout of every step.
const TIMEOUT_MS: u64 = 10_000;

async fn bus() -> (NatsServer, async_nats::Client) {
    let server = NatsServer::start(&[]);
    let client = async_nats::connect(server.url()).await.expect("a client");
    (server, client)
}

/// Sends a request, retrying as clients do, and reassembles its response; `None` if there is no responder.
async fn ask(nats: &async_nats::Client, identity: &str, route: Route, request: &ApiRequest) -> Option<ApiResponse> {
    let attempts = async {
        loop {
            let attempt = attempt(nats, identity, route, request);
            if let Ok(answer) = tokio::time::timeout(Duration::from_millis(ATTEMPT_TIMEOUT_MS), attempt).await {
                return answer;
            }
        }
    };
    tokio::time::timeout(Duration::from_millis(TIMEOUT_MS), attempts).await.expect("an answer in time")
}

async fn attempt(nats: &async_nats::Client, identity: &str, route: Route, request: &ApiRequest) -> Option<ApiResponse> {
    exchange(nats, subject::api(identity, route), nats.new_inbox(), request).await
}

async fn exchange(
    nats: &async_nats::Client,
    subject: String,
    inbox: String,
    request: &ApiRequest,
) -> Option<ApiResponse> {
    let mut answers = nats.subscribe(inbox.clone()).await.expect("inbox");
    let payload = codec::encode(request).expect("encode");
    nats.publish_with_reply(subject, inbox, payload.into()).await.expect("published");
    let mut joiner = Joiner::default();
    loop {
        let answer = answers.next().await.expect("an answer");
        if answer.status.is_some() {
            return None;
        }
        if let Some(payload) = joiner.push(&answer.payload).expect("a chunk") {
            return Some(ApiResponse::decode(&payload).expect("an answer"));
        }
    }
}

fn create(name: &str, size: usize) -> ApiRequest {
    let mut request = ApiRequest::new(Method::Post, CONFIG_MAPS);
    let body = json!({"metadata": {"name": name}, "data": {"k": "x".repeat(size)}});
    request.body = codec::encode(&body).expect("encode").into();
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_always_taken_and_writes_only_by_the_leader() {
    let (_bus, nats) = bus().await;
    let api = Api::new(Arc::new(Local::default()), Arc::new(Opened::default()));
    assert!(bootstrap::ensure(&api, None).await);
    let (leads, leadership) = watch::channel(false);
    let stop = CancellationToken::new();
    let server = Server::new(nats.clone(), api, &mut kubus_client::metrics::Registry::default());
    let serving = tokio::spawn({
        let stop = stop.clone();
        async move { server.serve(leadership, stop).await }
    });
    let list = ApiRequest::new(Method::Get, CONFIG_MAPS);
    // There is no responder until the subscription is established.
    while ask(&nats, "admin", Route::Read, &list).await.is_none() {
        tokio::task::yield_now().await;
    }
    assert!(ask(&nats, "admin", Route::Write, &create("a", 1)).await.is_none(), "no leader, no responder");
    leads.send_replace(true);
    let large = create("a", CHUNK_BYTES);
    let made = loop {
        if let Some(made) = ask(&nats, "admin", Route::Write, &large).await {
            break made;
        }
    };
    assert_eq!(made.code, 201);
    assert_eq!(ask(&nats, "admin", Route::Write, &create("b", CHUNK_BYTES)).await.expect("answer").code, 201);
    let both = ask(&nats, "admin", Route::Read, &list).await.expect("answer");
    assert!(both.body.len() > 2 * CHUNK_BYTES, "in several chunks");
    let both: Value = codec::decode(&both.body).expect("list");
    assert_eq!(both["items"].as_array().map(Vec::len), Some(2));

    let refused = ask(&nats, "node:n1", Route::Read, &list).await.expect("answer");
    assert_eq!(refused.code, 403, "the identity is the subject's");
    let misrouted = ask(&nats, "admin", Route::Read, &create("c", 1)).await.expect("answer");
    assert_eq!(misrouted.code, 400);

    leads.send_replace(false);
    while ask(&nats, "admin", Route::Write, &large).await.is_some() {
        tokio::task::yield_now().await;
    }
    stop.cancel();
    serving.await.expect("served");
    assert!(ask(&nats, "admin", Route::Read, &list).await.is_none(), "stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_list_is_opened_once_and_ends_with_its_client_or_its_revision() {
    const COUNT: usize = 10;
    let (_server, nats) = bus().await;
    let limits = Limits { count: 4, floor: 0, answer_age_ms: 0, ..Limits::default() };
    let api = Api::new(Arc::new(Local::new(State::with_limits(limits))), Arc::new(Opened::default()));
    assert!(bootstrap::ensure(&api, None).await);
    let (_leads, leadership) = watch::channel(true);
    let server = Server::new(nats.clone(), api, &mut kubus_client::metrics::Registry::default());
    tokio::spawn(async move { server.serve(leadership, CancellationToken::new()).await });
    let bus = Bus::on(Arc::new(nats.clone()), "admin").await.expect("a client");
    for number in 0..COUNT {
        bus.request_ok(create(&format!("a{number}"), CHUNK_BYTES)).await.expect("created");
    }
    let list = ApiRequest::new(Method::Get, CONFIG_MAPS);
    let count = |list: &[u8]| codec::decode::<Value>(list).expect("a list")["items"].as_array().map(Vec::len);
    let whole = ask(&nats, "admin", Route::Read, &list).await.expect("a response");
    assert_eq!(count(&whole.body), Some(COUNT), "a client of an earlier release gets one response");
    assert_eq!(count(&bus.request_ok(list.clone()).await.expect("the joined parts")), Some(COUNT));

    let send = async |subject: String, request: &ApiRequest| {
        let inbox = format!("{}.{}", nats.new_inbox(), pieces::INBOX_TOKEN);
        exchange(&nats, subject, inbox, request).await.expect("a response")
    };
    let first = send(subject::api("admin", Route::Read), &list).await;
    assert_eq!(send(subject::api("admin", Route::Read), &list).await.body, first.body, "a retry opens no second one");
    let head: Head = codec::decode(&first.body).expect("a head");
    let pull = async |method, index| {
        // With this inbox a part comes whole.
        let request = ApiRequest::new(method, head.path(index));
        exchange(&nats, parts::subject("admin", &head.server), nats.new_inbox(), &request).await.expect("a response")
    };
    let part = pull(Method::Get, 0).await.body;
    assert_eq!(count(&part), Some(2));
    assert!(pull(Method::Get, 0).await.body == part, "a pull can be repeated");
    pull(Method::Delete, 1).await;
    assert_eq!(pull(Method::Get, 1).await.code, 410);

    let (_, rest) = request_ok_in_parts(&bus, list).await.expect("the first part");
    for number in 0..10 * limits.count {
        bus.request_ok(create(&format!("b{number}"), 1)).await.expect("created");
    }
    let error = rest.expect("more parts").next().await.expect_err("the change log has moved on");
    assert!(error.to_string().contains("read too slowly"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_reads_follow_the_connection_to_another_nats_server_on_this_host() {
    let (mut nats_server, nats) = bus().await;
    let api = Api::new(Arc::new(Local::default()), Arc::new(Opened::default()));
    let server = Server::new(nats, api, &mut kubus_client::metrics::Registry::default());
    let (_leads, leadership) = watch::channel(false);
    tokio::spawn(async move { server.serve(leadership, CancellationToken::new()).await });
    let probe = async |url: String| {
        let client = async_nats::connect(url).await.expect("a client");
        let subject = subject::api_local("admin", &client.server_info().server_name);
        let request = ApiRequest::new(Method::Get, "/readyz");
        while exchange(&client, subject.clone(), client.new_inbox(), &request).await.is_none() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        subject
    };
    let timeout = Duration::from_millis(TIMEOUT_MS);
    let first = tokio::time::timeout(timeout, probe(nats_server.url())).await.expect("a responder");
    // A server without a configured name takes a random one.
    nats_server.restart();
    let second = tokio::time::timeout(timeout, probe(nats_server.url())).await.expect("a responder for the new name");
    assert_ne!(first, second);
}
