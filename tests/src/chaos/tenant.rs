//! A user with the `edit` role in one namespace, who lists large objects all at once or does not read a watch.

use super::report;
use crate::https::{Https, Identity, request};
use crate::testbed::Testbed;
use anyhow::{Context, bail, ensure};
use http::Response;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const NAME: &str = "tenant";
const PATH: &str = "/api/v1/namespaces/tenant/configmaps";
/// Size of each object, in bytes.
const OBJECT_BYTES: usize = 1_000_000;
/// Objects in a list.
const OBJECTS: usize = 40;
/// Concurrent lists.
const LISTS: usize = 10;
/// What the lists may add to the API servers and the gateway together, in bytes: less than one copy of each.
const LISTS_LIMIT: u64 = 300_000_000;
/// Updates that the slow watcher does not read.
const UPDATES: usize = 160;
/// What they may add to the gateway, in bytes.
const WATCH_LIMIT: u64 = 100_000_000;
/// Timeout of all that the tenant does in one fault.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Interval between memory samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `work` as the tenant against the gateway of host `on`, and deletes its objects afterwards.
async fn as_tenant(
    testbed: &Testbed,
    on: usize,
    work: impl AsyncFnOnce(&Https) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let host = &testbed.hosts[on];
    if super::kubus(testbed, &["get", "namespace", NAME]).is_err() {
        super::kubus(testbed, &["create", "namespace", NAME])?;
        super::kubus(testbed, &["create", "rolebinding", NAME, "-n", NAME, "--clusterrole=edit", "--user", NAME])?;
    }
    let spec: Value = serde_json::from_slice(&std::fs::read(host.home().join("cluster.json"))?)?;
    let port = u16::try_from(spec["gateways"][0].as_u64().context("the host has no gateway")?)?;
    let pki = host.home().join("pki");
    let identity = Identity::signed(&pki, NAME, NAME, (-1, 1));
    let https = Https::anonymous(port, &pki).on_host(host.address).showing(Some(identity));
    // The host may still be starting after the last fault.
    let accepts = async {
        while https.tls().await.is_err() {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        work(&https).await
    };
    let result = tokio::time::timeout(TIMEOUT, accepts).await;
    let deleted = super::kubus(testbed, &["delete", "--raw", &format!("{PATH}?labelSelector={NAME}")]);
    result.context("the tenant's requests did not end")??;
    deleted.map(drop)
}

async fn send(https: &Https, method: &str, path: &str, body: String) -> anyhow::Result<Response<Incoming>> {
    let mut connection = https.try_connect().await?;
    Ok(connection.send(request(method, path, &["content-type: application/json"], body)).await?)
}

/// Reads a response to its end, and returns its code and size.
async fn drain(mut response: Response<Incoming>) -> anyhow::Result<(u16, usize)> {
    let mut size = 0;
    while let Some(frame) = response.frame().await {
        size += frame?.data_ref().map_or(0, bytes::Bytes::len);
    }
    Ok((response.status().as_u16(), size))
}

/// Creates a large object if `version` is 0, and replaces it otherwise.
async fn write(https: &Https, name: &str, version: usize) -> anyhow::Result<()> {
    let metadata = json!({"name": name, "labels": {NAME: version.to_string()}});
    let body = format!(r#"{{"metadata":{metadata},"data":{{"v":"{}"}}}}"#, "x".repeat(OBJECT_BYTES));
    let (method, path) = if version == 0 { ("POST", PATH.to_owned()) } else { ("PUT", format!("{PATH}/{name}")) };
    let (code, _) = drain(send(https, method, &path, body).await?).await?;
    ensure!(code < 300, "{method} {path} returned {code}");
    Ok(())
}

/// Runs `work`, and fails if the processes whose names start with one of `prefixes` grow by more than `limit` together.
async fn within_memory<T>(
    testbed: &Testbed,
    prefixes: &[&str],
    limit: u64,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let sample = || -> BTreeMap<i32, u64> {
        let all = report::memory(testbed, Duration::ZERO).into_iter();
        let wanted = all.filter(|one| prefixes.iter().any(|prefix| one.process.starts_with(prefix)));
        wanted.map(|one| (one.id, one.bytes)).collect()
    };
    let (before, mut work, mut most) = (sample(), std::pin::pin!(work), 0);
    loop {
        let result = tokio::time::timeout(SAMPLE_INTERVAL, &mut work).await;
        let now = sample();
        let grown = |(id, bytes): (&i32, &u64)| Some(now.get(id)?.saturating_sub(*bytes));
        let grown: u64 = before.iter().map(grown).sum::<Option<_>>().context("an API server or gateway exited")?;
        ensure!(grown <= limit, "memory grew by {} MB, and the limit is {} MB", grown / 1_000_000, limit / 1_000_000);
        most = most.max(grown);
        if let Ok(result) = result {
            eprintln!("          memory grew by at most {} MB", most / 1_000_000);
            return result;
        }
    }
}

/// Each list must be complete or refused with 429, one at least complete, and memory bounded.
pub(super) async fn list_greedily(testbed: &Testbed, on: usize) -> anyhow::Result<()> {
    as_tenant(testbed, on, async |https| {
        for number in 0..OBJECTS {
            write(https, &format!("large-{number}"), 0).await?;
        }
        let list = async || drain(send(https, "GET", PATH, String::new()).await?).await;
        let lists = futures::future::try_join_all((0..LISTS).map(|_| list()));
        let lists = within_memory(testbed, &["apiserver-", "gateway-"], LISTS_LIMIT, lists).await?;
        let is_complete = |list: &(u16, usize)| list.0 == 200 && list.1 >= OBJECTS * OBJECT_BYTES;
        let is_served = lists.iter().any(is_complete) && lists.iter().all(|list| is_complete(list) || list.0 == 429);
        ensure!(is_served, "the lists ended with these codes and sizes: {lists:?}");
        Ok(())
    })
    .await
}

/// The gateway's memory must be bounded. The watch may end, but a client that resumes it must get every change, or 410.
pub(super) async fn watch_slowly(testbed: &Testbed, on: usize) -> anyhow::Result<()> {
    as_tenant(testbed, on, async |https| {
        write(https, "watched", 0).await?;
        let mut watch = Watch::start(https, 0, String::new()).await?;
        // A watch that is read must deliver, so only a slow one may end or expire below.
        ensure!(watch.read_to(0).await? == Reading::Complete, "the watch did not send the existing object");
        write(https, "watched", 1).await?;
        ensure!(watch.read_to(1).await? == Reading::Complete, "the watch did not send the first change");
        let updates = async {
            for version in 2..=UPDATES + 1 {
                write(https, "watched", version).await?;
            }
            Ok(())
        };
        within_memory(testbed, &[&format!("gateway-{}", on + 1)], WATCH_LIMIT, updates).await?;
        // A watch that never gets on runs into the tenant's timeout.
        while watch.read_to(UPDATES + 1).await? == Reading::Ended {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            watch = Watch::start(https, watch.next, watch.resource_version).await?;
        }
        Ok(())
    })
    .await
}

/// A watch of the object that [`write`] changes.
struct Watch {
    response: Response<Incoming>,
    unread: Vec<u8>,
    /// The version that the next event must have.
    next: usize,
    /// That of the last event; empty before the first.
    resource_version: String,
}

/// Why [`Watch::read_to`] returned.
#[derive(PartialEq)]
enum Reading {
    Complete,
    Ended,
    Expired,
}

impl Watch {
    async fn start(https: &Https, next: usize, resource_version: String) -> anyhow::Result<Self> {
        let from =
            if resource_version.is_empty() { String::new() } else { format!("&resourceVersion={resource_version}") };
        let response =
            send(https, "GET", &format!("{PATH}?watch=true&labelSelector={NAME}{from}"), String::new()).await?;
        ensure!(matches!(response.status().as_u16(), 200 | 410), "the watch returned {}", response.status());
        Ok(Self { response, unread: Vec::new(), next, resource_version })
    }

    /// Reads the events up to version `last`, and fails if one is skipped or repeated.
    async fn read_to(&mut self, last: usize) -> anyhow::Result<Reading> {
        if self.response.status() == 410 {
            return Ok(Reading::Expired);
        }
        while self.next <= last {
            let Some(end) = memchr::memchr(b'\n', &self.unread) else {
                let Some(Ok(frame)) = self.response.frame().await else { return Ok(Reading::Ended) };
                self.unread.extend_from_slice(&frame.into_data().unwrap_or_default());
                continue;
            };
            let event: Value = serde_json::from_slice(&self.unread[..end])?;
            self.unread.drain(..=end);
            let object = &event["object"];
            match object["metadata"]["labels"][NAME].as_str() {
                Some(version) if version == self.next.to_string() => self.next += 1,
                None if object["code"] == 410 => return Ok(Reading::Expired),
                other => bail!("the watch sent version {other:?} instead of {}: {}", self.next, object["message"]),
            }
            let resource_version = object["metadata"]["resourceVersion"].as_str();
            self.resource_version = resource_version.context("an event has no resource version")?.to_owned();
        }
        Ok(Reading::Complete)
    }
}
