//! The messages by which hosts request reports. They use the subjects of streams, which every release's tokens allow.
//! Unlike a stream they are single small messages, so they cross an MTU black hole.

use super::findings::Report;
use super::{Overview, collect, observe};
use crate::Home;
use crate::config::spec::{ClusterSpec, ControlPlane};
use anyhow::Context;
use futures::{FutureExt, StreamExt};
use kubus_client::Bus;
use kubus_proto::subject;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const ADMIN: &str = "admin";
/// The session in which a control plane requests a host's report.
const REPORT: &str = "report";
/// The session in which a worker, which can send nothing to other workers, requests all reports from a control plane.
const OVERVIEW: &str = "overview";
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(14);
/// A message is lost when either connection moves to another server.
const RESEND_INTERVAL: Duration = Duration::from_secs(3);
const REPORT_LIMIT_BYTES: usize = 8 << 10;
const OVERVIEW_LIMIT_BYTES: usize = 1 << 20;
/// Limits the probes that a worker can cause.
const OVERVIEW_PAUSE: Duration = Duration::from_secs(1);
/// The waiting requests that share one response.
const BATCH_LIMIT: usize = 256;

/// Why there is no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The supervisor is not connected, or is of another release.
    NotListening,
    TimedOut,
}

pub async fn request_report(bus: &Bus, listener: &str, members: &[ControlPlane]) -> Result<Report, Missing> {
    let subjects = [subject::stream_up, subject::stream_down].map(|subject| subject(listener, ADMIN, REPORT));
    request(bus, subjects, serde_json::json!(members).to_string(), REPORT_TIMEOUT, REPORT_LIMIT_BYTES).await
}

pub async fn request_overview(bus: &Bus, node: &str) -> Result<Overview, Missing> {
    let subjects = [subject::stream_down, subject::stream_up].map(|subject| subject(node, ADMIN, OVERVIEW));
    request(bus, subjects, String::new(), OVERVIEW_TIMEOUT, OVERVIEW_LIMIT_BYTES).await
}

async fn request<T: DeserializeOwned>(
    bus: &Bus,
    [requests, responses]: [String; 2],
    body: String,
    deadline: Duration,
    limit_bytes: usize,
) -> Result<T, Missing> {
    let exchange = async {
        let nats = bus.nats()?;
        let mut subscription = nats.subscribe(responses.clone()).await.ok()?;
        let response = loop {
            // Without a subscriber, the NATS server sends an empty message to the reply subject.
            nats.publish_with_reply(requests.clone(), responses.clone(), body.clone().into()).await.ok()?;
            if let Ok(response) = timeout(RESEND_INTERVAL, subscription.next()).await {
                break response.filter(|response| response.payload.len() <= limit_bytes)?;
            }
        };
        serde_json::from_slice(&response.payload).ok()
    };
    timeout(deadline, exchange).await.map_err(|_| Missing::TimedOut)?.ok_or(Missing::NotListening)
}

/// Sends this host's report on request, until the connection closes.
pub async fn serve_reports(home: &Home, bus: &Bus, listener: &str) -> anyhow::Result<()> {
    let nats = bus.nats().context("not connected to NATS")?;
    let mut requests = nats.subscribe(subject::stream_up(listener, ADMIN, REPORT)).await?;
    while let Some(request) = requests.next().await {
        let Ok(members) = serde_json::from_slice::<Vec<ControlPlane>>(&request.payload) else { continue };
        let report = observe(&ClusterSpec::existing(home)?, home, &members).await;
        // The senders of the requests that have arrived meanwhile receive this response too.
        std::iter::from_fn(|| requests.next().now_or_never()?).take(BATCH_LIMIT).for_each(drop);
        nats.publish(subject::stream_down(listener, ADMIN, REPORT), serde_json::to_vec(&report)?.into()).await?;
    }
    Ok(())
}

/// Collects the reports for workers, until the administrator's connection closes.
pub async fn serve_overviews(home: &Home, bus: &Bus) -> anyhow::Result<()> {
    let nats = bus.nats().context("not connected to NATS")?;
    let mut requests = nats.queue_subscribe(format!("kubus.stream.*.{ADMIN}.{OVERVIEW}.down"), OVERVIEW.into()).await?;
    while let Some(first) = requests.next().await {
        let overview = collect(&ClusterSpec::existing(home)?, home, Some(bus), true).await;
        let body = bytes::Bytes::from(serde_json::to_vec(&overview)?);
        let mut batch = vec![first];
        batch.extend(std::iter::from_fn(|| requests.next().now_or_never()?).take(BATCH_LIMIT));
        for request in batch {
            // Not to the reply subject, by which a worker could make the administrator publish anywhere.
            nats.publish(format!("{}.up", request.subject.trim_end_matches(".down")), body.clone()).await?;
        }
        sleep(OVERVIEW_PAUSE).await;
    }
    Ok(())
}
