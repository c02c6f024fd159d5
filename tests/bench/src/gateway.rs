//! Gateway benchmarks: HTTPS compared with direct NATS requests, and memory per watch.

use crate::api::{self, CONFIG_MAPS, LIST_OBJECTS, config_map, create_one, megabytes};
use crate::load;
use crate::measurement::print_value;
use anyhow::ensure;
use futures::StreamExt;
use kubus_tests::Cluster;
use kubus_tests::https::{Connection, Http, Lines, request};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Concurrent clients, each with its own connection.
const CLIENTS: usize = 64;
/// Concurrent clients for lists.
const LIST_CLIENTS: usize = 8;
/// Watches, each with its own connection.
const WATCHES: usize = 1_000;
/// Connections opened concurrently.
const OPENING: usize = 32;
const LISTED: &str = "/api/v1/namespaces/lists/configmaps";

/// Measures one gateway in front of `control_planes` API servers.
pub async fn measure(span: Duration, control_planes: u8) -> anyhow::Result<()> {
    println!("1 gateway and {control_planes} API server(s) on this machine, writes synced to disk");
    let cluster = api::cluster(control_planes, 0);
    let bus = cluster.bus().await;
    api::namespace(&bus, "lists").await?;
    for i in 0..LIST_OBJECTS {
        create_one(bus.clone(), "lists", format!("c{i}")).await?;
    }
    let creates = api::create(&bus, "bus", CLIENTS, span).await?;
    creates.print("NATS: creates of 700 B, 64 clients");
    let one = format!("{CONFIG_MAPS}/bus-0");
    let gets = api::gets(&bus, CLIENTS, span, &one, "").await?;
    gets.print("NATS: gets, 64 clients");
    let lists = api::gets(&bus, LIST_CLIENTS, span, LISTED, "").await?;
    lists.print("NATS: lists of 500 objects, 8 clients");

    let clients = connections(&cluster).await;
    let create = {
        let clients = clients.clone();
        move |client: usize, i: u64| {
            let body = config_map(&format!("https-{i}")).to_string();
            send(clients[client].clone(), "POST", CONFIG_MAPS.to_owned(), body)
        }
    };
    load::run(CLIENTS, span, create).await?.print_compared("HTTPS: creates of 700 B, 64 clients", &creates, "NATS");
    let get = |path: String| {
        let clients = clients.clone();
        move |client: usize, _: u64| send(clients[client].clone(), "GET", path.clone(), String::new())
    };
    let local = format!("{one}?resourceVersion=0");
    load::run(CLIENTS, span, get(one)).await?.print_compared("HTTPS: gets, 64 clients", &gets, "NATS");
    load::run(CLIENTS, span, get(local)).await?.print_compared(
        "HTTPS: gets at resourceVersion=0, 64 clients",
        &gets,
        "NATS",
    );
    let listing = load::run(LIST_CLIENTS, span, get(LISTED.to_owned())).await?;
    listing.print_compared("HTTPS: lists of 500 objects, 8 clients", &lists, "NATS");
    watches(&cluster).await
}

type Client = Arc<Mutex<Connection>>;

async fn connections(cluster: &Cluster) -> Vec<Client> {
    let https = cluster.https(1).over(Http::Two);
    let connecting = (0..CLIENTS).map(|_| async { Arc::new(Mutex::new(https.connect().await)) });
    futures::stream::iter(connecting).buffered(OPENING).collect().await
}

async fn send(client: Client, method: &'static str, path: String, body: String) -> anyhow::Result<()> {
    let headers: &[&str] = if body.is_empty() { &[] } else { &["content-type: application/json"] };
    let response = client.lock().await.whole(request(method, &path, headers, body)).await;
    ensure!(response.code < 300, "{method} {path}: {}", response.text());
    Ok(())
}

/// Measures the gateway's memory with [`WATCHES`] watches of 500 objects each.
async fn watches(cluster: &Cluster) -> anyhow::Result<()> {
    let before = cluster.memory_bytes("gateway-1");
    let https = cluster.https(1);
    let path = format!("{LISTED}?watch=1&resourceVersion=0");
    let opening = (0..WATCHES).map(|_| async {
        let mut lines = https.watch(&path, &[]).await;
        lines.take(LIST_OBJECTS as usize).await;
        lines
    });
    let open: Vec<Lines> = futures::stream::iter(opening).buffer_unordered(OPENING).collect().await;
    let after = cluster.memory_bytes("gateway-1");
    let each = after.saturating_sub(before) / open.len() as u64;
    print_value("gateway: resident memory, no watches", megabytes(before));
    print_value(
        &format!("gateway: resident memory, {} watches", open.len()),
        format!("{} ({:.0} kB/watch)", megabytes(after), each as f64 / 1e3),
    );
    Ok(())
}
