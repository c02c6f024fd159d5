//! One client cannot take the API from the others.

use kubus_proto::ApiRequest;
use kubus_proto::request::Method;
use kubus_tests::Cluster;
use kubus_tests::https::request;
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
