//! The connection manager with real NATS servers. They have no routes, so only one of them reaches the API server.
#![allow(clippy::unwrap_used)]

use crate::support::apiserver::Apiserver;
use crate::support::{Nats, eventually, soon};
use kubus_client::connection::{current_server, has_path, monitor_path, path_lost};
use kubus_client::{Bus, Credentials};
use kubus_proto::ApiRequest;
use kubus_proto::request::Method;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// Relays to `port`, with each connection delayed by `delay`. After `freeze`, connections stay open and carry nothing.
async fn proxy(port: u16, delay: Duration, freeze: CancellationToken) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("nats://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let freeze = freeze.clone();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                if freeze.run_until_cancelled(tokio::io::copy_bidirectional(&mut client, &mut server)).await.is_none() {
                    std::future::pending::<()>().await;
                }
            });
        }
    });
    url
}

async fn assert_served(bus: &Bus) {
    let request = ApiRequest { query: "1".into(), ..ApiRequest::new(Method::Get, "/large") };
    soon("a response", bus.request_ok(request)).await.unwrap();
}

#[tokio::test]
async fn command_leaves_a_server_without_routes() {
    let [isolated, good] = [(); 2].map(|()| Nats::start());
    Apiserver::start(good.port).await;
    let credentials = Credentials { servers: vec![isolated.url(), good.url()], ..good.credentials("admin") };
    assert_served(&Bus::connect(&credentials).await.unwrap()).await;
}

#[tokio::test]
async fn frozen_server_is_left_with_a_full_send_buffer_and_skipped_by_new_connections() {
    let nats = Nats::start();
    Apiserver::start(nats.port).await;
    let freeze = CancellationToken::new();
    let servers = vec![proxy(nats.port, Duration::ZERO, freeze.clone()).await, nats.url()];
    let credentials = Credentials { servers, ..nats.credentials("admin") };
    let bus = Bus::connect(&credentials).await.unwrap();
    freeze.cancel();
    for _ in 0..64 {
        bus.nats().unwrap().publish("bulk", vec![0; 500_000].into()).await.unwrap();
    }
    assert_served(&bus).await;
    assert_served(&Bus::connect(&credentials).await.unwrap()).await;
}

#[tokio::test]
async fn slow_handshake_completes() {
    let nats = Nats::start();
    let servers = vec![proxy(nats.port, Duration::from_secs(3), CancellationToken::new()).await];
    soon("the handshake", Bus::connect_retrying(&Credentials { servers, ..nats.credentials("node:a") })).await;
}

#[tokio::test]
async fn daemon_follows_the_leader_and_returns_but_not_to_an_earlier_epoch() {
    let [first, second] = [(); 2].map(|()| Nats::start());
    let credentials = Credentials { servers: vec![first.url(), second.url()], ..first.credentials("gateway-1") };
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("gateway-1.json");
    credentials.save(&file).unwrap();
    let bus = Bus::connect_renewing(&credentials, &file).await;
    monitor_path(&bus).await;
    soon("the path is lost", path_lost(&bus)).await;
    Apiserver::start(second.port).await.epoch.store(1, Ordering::SeqCst);
    eventually("a move", || current_server(&bus) == Some(second.url()) && has_path(&bus)).await;

    let left_behind = Apiserver::start(first.port).await;
    eventually("enough tests for a return", || left_behind.probes.load(Ordering::SeqCst) > 3).await;
    assert_eq!(current_server(&bus), Some(second.url()));
    left_behind.epoch.store(1, Ordering::SeqCst);
    eventually("the return", || current_server(&bus) == Some(first.url())).await;
}
