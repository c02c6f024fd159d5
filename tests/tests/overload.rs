//! One client cannot take the API from the others.

use http_body_util::BodyExt;
use kubus_proto::ApiRequest;
use kubus_proto::request::Method;
use kubus_tests::Cluster;
use kubus_tests::https::{Http, request};
use serde_json::json;
use std::cell::Cell;
use std::time::{Duration, Instant};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// More than the seats that the default level can borrow, plus one flow's queues.
const CONNECTIONS: usize = 800;
const FLOOD_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_flooding_user_gets_429_while_others_go_on() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    cluster.run("kubus create clusterrolebinding users --clusterrole=cluster-admin --user=flood --user=quiet");
    let client = cluster.https(1);
    let leader = || {
        cluster.run(
            "kubus -n kube-system get lease kube-scheduler -o jsonpath={.spec.holderIdentity}/{.spec.leaseTransitions}",
        )
    };
    cluster.wait_for("kubus -n kube-system get lease kube-scheduler", FLOOD_LIMIT, |_| true);
    let before = leader();
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(client.connect().await);
    }
    let body = json!({"metadata": {"generateName": "c-"}}).to_string();
    let create = |user: &str| {
        request(
            "POST",
            CONFIG_MAPS,
            &[&format!("impersonate-user: {user}"), "content-type: application/json"],
            body.clone(),
        )
    };
    let (throttled, served, deadline) = (Cell::new(0), Cell::new(0), Instant::now() + FLOOD_LIMIT);
    let goes_on = || served.get() < 10 && Instant::now() < deadline;
    let mut quiet = client.connect().await;
    let flood = futures::future::join_all(connections.iter_mut().map(|connection| async {
        while goes_on() {
            let response = connection.whole(create("flood")).await;
            if response.code == 429 {
                assert_eq!(response.header("retry-after"), "1");
                assert!(response.text().contains("global-default"), "{}", response.text());
                throttled.set(throttled.get() + 1);
            }
        }
    }));
    let others = async {
        while goes_on() {
            let response = quiet.whole(create("quiet")).await;
            assert_eq!(response.code, 201, "{}", response.text());
            served.set(served.get() + usize::from(throttled.get() > 0));
        }
    };
    tokio::join!(flood, others);
    assert_eq!(served.get(), 10, "{} requests were throttled", throttled.get());
    assert_eq!(leader(), before);
    assert!(cluster.run("kubus get nodes").contains(" Ready"));
}

#[tokio::test]
async fn an_unchanged_openapi_document_does_not_cross_the_bus() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    let (client, path) = (cluster.https(1), "/openapi/v3/api/v1");
    let tag = client.get(path).await.header("etag").to_owned();
    let again = client.ask("GET", path, &[&format!("if-none-match: \"other\", W/{tag}")], "").await;
    assert_eq!((again.code, again.header("etag")), (304, tag.as_str()));
    let query = format!("{}={tag}", kubus_client::etag::IF_NONE_MATCH);
    let response = cluster
        .bus()
        .await
        .request(ApiRequest { query, ..ApiRequest::new(Method::Get, path) })
        .await
        .expect("a response");
    assert_eq!((response.code, &response.body[..]), (304, tag.as_bytes()));
}

/// `KUBUS_LIST_MB` sets the size of the list, for a measurement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_large_lists_stream_in_bounded_memory_beside_writes() {
    const LISTS: usize = 10;
    const GROWTH_LIMIT_BYTES: u64 = 300_000_000;
    let count = std::env::var("KUBUS_LIST_MB").map_or(32, |text| text.parse().expect("a number"));
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0", "--backup-interval=0"]);
    cluster.run("kubus create namespace tenant");
    cluster.run("kubus create clusterrolebinding users --clusterrole=edit --user=greedy --user=quiet");
    let (client, path) = (cluster.https(1).over(Http::Two), "/api/v1/namespaces/tenant/configmaps");
    let large = json!({"metadata": {"generateName": "c-", "labels": {"a": "b"}}, "data": {"k": "x".repeat(1_000_000)}});
    for _ in 0..count {
        client.create(path, &large).await;
    }
    let path = format!("{path}?labelSelector=a");
    let memory = || cluster.memory_bytes("apiserver-1");
    let (before, begun) = (memory(), Instant::now());
    let list = async || {
        let mut connection = client.connect().await;
        let response = connection.send(request("GET", &path, &["impersonate-user: greedy"], "")).await;
        let (mut body, mut bytes) = (response.expect("a response").into_body(), 0);
        while let Some(frame) = body.frame().await {
            bytes += frame.expect("a complete body").data_ref().map_or(0, |data| data.len());
        }
        assert!(bytes > count * 1_000_000, "{bytes} bytes");
    };
    let (mut peak, mut latencies, mut quiet) = (before, Vec::new(), client.connect().await);
    let writes = async {
        loop {
            let (headers, sent) = (["impersonate-user: quiet", "content-type: application/json"], Instant::now());
            let small = json!({"metadata": {"generateName": "c-"}}).to_string();
            assert_eq!(quiet.whole(request("POST", CONFIG_MAPS, &headers, small)).await.code, 201);
            latencies.push(sent.elapsed());
            peak = peak.max(memory());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        _ = futures::future::join_all((0..LISTS).map(|_| list())) => {}
        () = writes => {}
    }
    latencies.sort();
    assert!(!latencies.is_empty(), "no write completed during the lists");
    let (growth, p99) = (peak - before, latencies[latencies.len() * 99 / 100]);
    println!(
        "{LISTS} lists of {count} MB: {:?}, {growth} bytes more memory; {} writes, p99 {p99:?}",
        begun.elapsed(),
        latencies.len()
    );
    assert!(growth < GROWTH_LIMIT_BYTES, "{growth} bytes");

    let mut watch = client.watch(&format!("{path}&watch=true"), &[]).await;
    let mut added = 0;
    while added < count {
        added += watch.count_next().await;
    }
    assert_eq!(cluster.run("kubus -n tenant get configmaps -l a --no-headers").lines().count(), count);
}
