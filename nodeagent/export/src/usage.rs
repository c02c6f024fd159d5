//! Exports resource usage by Prometheus remote write 1.0. <https://prometheus.io/docs/specs/prw/remote_write_spec/>

use crate::destination::{Destination, Rejected, Retry};
use crate::progress::{self, Step};
use kubus_archive::internal::{Sample, Subject, UsageStore};
use kubus_telemetry::internal::Point;
use prost::Message;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The rows after which a request is full. Each has up to six samples.
const REQUEST_ROWS: usize = 2_000;
const HEADERS: [(&str, &str); 3] = [
    ("content-type", "application/x-protobuf"),
    ("content-encoding", "snappy"),
    ("x-prometheus-remote-write-version", "0.1.0"),
];

#[derive(Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    timeseries: Vec<TimeSeries>,
}

#[derive(Message)]
struct TimeSeries {
    /// Sorted by name.
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Value>,
}

#[derive(Message, PartialEq, Eq, PartialOrd, Ord)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Value {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(int64, tag = "2")]
    timestamp: i64,
}

/// The export of a node's resource usage.
pub struct UsageExport {
    to: Destination,
    node: String,
    file: PathBuf,
}

impl UsageExport {
    /// Its position is kept in `directory`.
    pub fn new(to: Destination, node: &str, directory: &Path) -> Self {
        Self { to, node: node.to_owned(), file: directory.join("exported-usage.json") }
    }

    /// Runs it until the process ends.
    pub fn spawn(self, store: Arc<UsageStore>) {
        let Self { to, node, file } = self;
        progress::spawn("metrics", (file, to.url.to_string()), move |sent_ms: &mut i64| {
            let latest_ms = store.latest_ms();
            if latest_ms == 0 || latest_ms == *sent_ms {
                return Ok(Step::default());
            }
            // After the clock was set back.
            let after_ms = if latest_ms < *sent_ms { latest_ms - 1 } else { *sent_ms };
            let mut samples = store.samples_after(after_ms, REQUEST_ROWS)?;
            samples.retain(|sample| sample.at_ms <= latest_ms);
            let count = samples.iter().map(|sample| sample.rows.len()).sum();
            let mut step = Step { count, has_more: count >= REQUEST_ROWS, ..Step::default() };
            if let Some(last) = samples.last() {
                let body = snap::raw::Encoder::new().compress_vec(&request(&node, &samples).encode_to_vec());
                step.rejected =
                    to.post(&HEADERS, (&body.map_err(std::io::Error::from)?, count), |_| Ok(Rejected::default()))?;
                *sent_ms = last.at_ms;
            }
            Ok::<_, Retry>(step)
        });
    }
}

/// The metrics of one row, without their prefix.
fn metrics(subject: &Subject, point: &Point, seconds: f32) -> Vec<(&'static str, f32)> {
    let mut all = vec![("restarts", point.restarts as f32)];
    if seconds > 0.0 {
        all.extend([("cpu_cores", point.cpu), ("memory_bytes", point.memory)]);
    }
    if seconds > 0.0 && subject.container.is_empty() {
        all.push(("network_receive_bytes_per_second", point.received));
        all.extend([("network_transmit_bytes_per_second", point.sent), ("volume_bytes", point.volume)]);
    }
    all
}

fn request(node: &str, samples: &[Sample]) -> WriteRequest {
    let mut series: BTreeMap<Vec<Label>, Vec<Value>> = BTreeMap::new();
    for (timestamp, (subject, point, seconds)) in
        samples.iter().flat_map(|one| one.rows.iter().map(|row| (one.at_ms, row)))
    {
        let pod = subject.pod.as_deref();
        let level = pod.map_or("node", |_| if subject.container.is_empty() { "pod" } else { "container" });
        let of_pod = pod.map(|pod| [pod.namespace.clone(), pod.name.clone(), pod.uid.clone(), pod.workload()]);
        let [namespace, pod, uid, workload] = of_pod.unwrap_or_default();
        for (metric, value) in metrics(subject, point, *seconds) {
            let name = format!("kubus_usage_{level}_{metric}");
            let labels = [
                ("__name__", name.as_str()),
                ("container", &subject.container),
                ("namespace", &namespace),
                ("node", node),
                ("pod", &pod),
                ("uid", &uid),
                ("workload", &workload),
            ];
            let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
            let labels = labels.map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() });
            series.entry(labels.collect()).or_default().push(Value { value: value.into(), timestamp });
        }
    }
    WriteRequest { timeseries: series.into_iter().map(|(labels, samples)| TimeSeries { labels, samples }).collect() }
}
