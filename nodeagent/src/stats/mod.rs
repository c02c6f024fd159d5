//! The kubelet's endpoints for resource usage. The API gateway proxies requests to them over NATS.
//! <https://kubernetes.io/docs/reference/instrumentation/node-metrics/>

mod metrics;
mod summary;

use crate::pod::context::Context;
use crate::runtime::{Connection, HostCounters, RuntimeError, Statistics};
use crate::usage::{self, Sample};
use http::{Response, StatusCode, header};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use kubus_proto::usage::NodeUsage;
use std::sync::Arc;
use tokio::sync::watch;

/// The buffer between the HTTP server and the stream.
const BUFFER_BYTES: usize = 64 * 1024;
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Everything that a response is made from.
struct Snapshot {
    node: String,
    at: Timestamp,
    host: HostCounters,
    rows: Vec<Statistics>,
    /// The CPU rates of the last sampling interval.
    rates: Option<NodeUsage>,
}

impl Snapshot {
    fn working_set_bytes(&self) -> u64 {
        self.host.memory_bytes.saturating_sub(self.host.memory_available_bytes)
    }

    /// Each pod's totals, and the rows of its containers and its sandbox. A pod without a cgroup has the sum of those.
    fn pods(&self) -> Vec<(Statistics, Vec<&Statistics>)> {
        let mut by_uid = std::collections::BTreeMap::<&str, Vec<&Statistics>>::new();
        self.rows.iter().for_each(|row| by_uid.entry(&row.owner.uid).or_default().push(row));
        let split = |rows: Vec<&'_ Statistics>| {
            let own = rows.iter().find(|row| row.name.is_empty()).map(|row| (*row).clone());
            own.unwrap_or_else(|| Statistics {
                owner: rows[0].owner.clone(),
                created_s: rows.iter().filter_map(|row| row.created_s).min(),
                cpu_ns: rows.iter().map(|row| row.cpu_ns).sum(),
                working_set_bytes: rows.iter().map(|row| row.working_set_bytes).sum(),
                ..Statistics::default()
            })
        };
        by_uid
            .into_values()
            .map(|rows| (split(rows.clone()), rows.into_iter().filter(|row| !row.name.is_empty()).collect()))
            .collect()
    }
}

/// Serves the resource usage of one node.
pub struct Stats {
    context: Arc<Context>,
    /// The last two samples, oldest first.
    samples: watch::Sender<Option<(Arc<Sample>, Arc<Sample>)>>,
}

impl Stats {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, samples: watch::Sender::default() }
    }

    /// Keeps the node's last samples, for CPU rates, until it is dropped.
    pub async fn follow(self: Arc<Self>, mut samples: watch::Receiver<Option<Arc<Sample>>>) {
        let mut previous = None;
        while samples.changed().await.is_ok() {
            let newest = samples.borrow().clone();
            self.samples.send_replace(previous.zip(newest.clone()));
            previous = newest;
        }
    }

    /// A new connection to an HTTP server of the endpoints.
    pub fn connect(self: Arc<Self>) -> Box<dyn Connection> {
        let (client, server) = tokio::io::duplex(BUFFER_BYTES);
        let service = hyper::service::service_fn(move |request: http::Request<_>| {
            let (stats, path) = (self.clone(), request.uri().path().to_owned());
            async move {
                let (status, content_type, body) = stats.respond(&path).await;
                Response::builder()
                    .status(status)
                    .header(header::CONTENT_TYPE, content_type)
                    .body(Full::new(bytes::Bytes::from(body)))
            }
        });
        tokio::spawn(
            hyper::server::conn::http1::Builder::new().half_close(true).serve_connection(TokioIo::new(server), service),
        );
        Box::new(client)
    }

    async fn respond(&self, path: &str) -> (StatusCode, &'static str, String) {
        let (content_type, render): (_, fn(&Snapshot) -> String) = match path.trim_end_matches('/') {
            "/metrics/cadvisor" => (EXPOSITION, metrics::cadvisor),
            "/metrics/resource" => (EXPOSITION, metrics::resource),
            "/stats/summary" => ("application/json", summary::render),
            _ => return (StatusCode::NOT_FOUND, "text/plain", "404 page not found\n".to_owned()),
        };
        match self.snapshot().await {
            Ok(snapshot) => (StatusCode::OK, content_type, render(&snapshot)),
            Err(error) => (StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{error}\n")),
        }
    }

    async fn snapshot(&self) -> Result<Snapshot, RuntimeError> {
        let Context { runtime, node, mirrors, .. } = self.context.as_ref();
        let (host, mut rows) = futures::try_join!(runtime.host(), runtime.statistics())?;
        let samples = self.samples.borrow().clone();
        let mut rates = samples.map(|(previous, newest)| usage::between(&node.name, &previous, &newest));
        let uids = rows
            .iter_mut()
            .map(|row| &mut row.owner.uid)
            .chain(rates.iter_mut().flat_map(|rates| &mut rates.pods).map(|pod| &mut pod.uid));
        for uid in uids {
            *uid = mirrors.in_api(uid).unwrap_or_else(|| uid.clone());
        }
        Ok(Snapshot { node: node.name.clone(), at: Timestamp::now(), host, rows, rates })
    }
}
