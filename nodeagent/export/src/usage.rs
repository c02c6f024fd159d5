//! Exports resource usage by Prometheus remote write 1.0. <https://prometheus.io/docs/specs/prw/remote_write_spec/>

use crate::delivery::{Batch, Delivery};
use crate::destination::{Destination, Failure, Rejected};
use crate::options::Origin;
use crate::progress;
use kubus_telemetry::Point;
use kubus_telemetry::archive::{Sample, Subject, UsageStore};
use prost::Message;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The rows after which a batch is full. Each has up to six samples.
const BATCH_ROWS: usize = 2_000;
/// The NaN that ends a series.
const STALE_MARKER: u64 = 0x7ff0_0000_0000_0002;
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

#[derive(Clone, Message)]
struct TimeSeries {
    /// Sorted by name.
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Value>,
}

#[derive(Clone, Message, PartialEq, Eq, PartialOrd, Ord)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, Message)]
struct Value {
    /// A `double`, as bits, because a float need not keep those of a NaN.
    #[prost(fixed64, tag = "1")]
    bits: u64,
    #[prost(int64, tag = "2")]
    timestamp: i64,
}

/// The export of a node's resource usage.
pub struct UsageExport {
    to: Destination,
    origin: Origin,
    file: PathBuf,
}

impl UsageExport {
    /// Its position is kept in `directory`.
    pub fn new(to: Destination, origin: Origin, directory: &Path) -> Self {
        Self { to, origin, file: directory.join("exported-usage.json") }
    }

    /// Runs it until the process ends.
    pub fn spawn(self, store: Arc<UsageStore>) {
        let Self { to, origin, file } = self;
        let mut delivery = Delivery::default();
        let mut previous = None;
        progress::spawn("metrics", (file, to.url.to_string()), move |sent_ms: &mut i64, step| {
            let latest_ms = store.latest_ms();
            if latest_ms == 0 || latest_ms == *sent_ms {
                return Ok(());
            }
            // After the clock was set back.
            let after_ms = if latest_ms < *sent_ms { latest_ms - 1 } else { *sent_ms };
            let mut samples = store.samples_after(after_ms, BATCH_ROWS)?;
            samples.retain(|sample| sample.at_ms <= latest_ms);
            step.has_more = samples.last().is_some_and(|last| last.at_ms < latest_ms);
            // From the store, so that a pod that ended while the agent was down is noticed too.
            if previous.is_none() {
                previous = store.samples_after(*sent_ms - 1, 1)?.pop().filter(|sample| sample.at_ms == *sent_ms);
            }
            // Prometheus refuses a whole request for one sample that is too old, so a request has only one time.
            for sample in samples {
                let write = Write { to: &to, series: series(&origin, previous.as_ref(), &sample) };
                let mut refused = Rejected::default();
                delivery.send(&write, |_, rejected| {
                    if rejected.count > 0 {
                        refused = Rejected { count: sample.rows.len(), ..rejected };
                    }
                })?;
                step.add(sample.rows.len(), refused);
                *sent_ms = sample.at_ms;
                previous = Some(sample);
            }
            Ok(())
        });
    }
}

struct Write<'a> {
    to: &'a Destination,
    series: Vec<TimeSeries>,
}

impl Batch for Write<'_> {
    fn count(&self) -> usize {
        self.series.len()
    }

    fn bytes(&self, item: usize, _: bool) -> usize {
        let bytes = self.series[item].encoded_len();
        1 + prost::length_delimiter_len(bytes) + bytes
    }

    fn post(&self, items: Range<usize>) -> Result<Rejected, Failure> {
        let request = WriteRequest { timeseries: self.series[items].to_vec() };
        let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).map_err(std::io::Error::from)?;
        self.to.post(&HEADERS, &body).map(|_| Rejected::default())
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

/// The values of a sample, and a stale marker for each series that only the previous one has.
fn series(origin: &Origin, previous: Option<&Sample>, sample: &Sample) -> Vec<TimeSeries> {
    let mut all = values(origin, sample);
    for labels in previous.into_iter().flat_map(|previous| values(origin, previous).into_keys()) {
        all.entry(labels).or_insert(STALE_MARKER);
    }
    let timestamp = sample.at_ms;
    all.into_iter().map(|(labels, bits)| TimeSeries { labels, samples: vec![Value { bits, timestamp }] }).collect()
}

fn values(origin: &Origin, sample: &Sample) -> BTreeMap<Vec<Label>, u64> {
    let mut values = BTreeMap::new();
    for (subject, point, seconds) in &sample.rows {
        let pod = subject.pod.as_deref();
        let level = pod.map_or("node", |_| if subject.container.is_empty() { "pod" } else { "container" });
        let of_pod = pod.map(|pod| [pod.namespace.clone(), pod.name.clone(), pod.uid.clone(), pod.workload()]);
        let [namespace, pod, uid, workload] = of_pod.unwrap_or_default();
        for (metric, value) in metrics(subject, point, *seconds) {
            let name = format!("kubus_usage_{level}_{metric}");
            let labels = [
                ("__name__", name.as_str()),
                ("cluster", &origin.cluster),
                ("container", &subject.container),
                ("namespace", &namespace),
                ("node", &origin.node),
                ("pod", &pod),
                ("uid", &uid),
                ("workload", &workload),
            ];
            let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
            let labels = labels.map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() });
            values.insert(labels.collect(), f64::from(value).to_bits());
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_a_deleted_pod_end_with_stale_markers() {
        let row = |pod| (Arc::new(Subject { pod, ..Subject::default() }), Point::default(), 10.0);
        let before = Sample { at_ms: 1, seconds: 10.0, rows: vec![row(None), row(Some(Arc::default()))] };
        let after = Sample { at_ms: 2, seconds: 10.0, rows: vec![row(None)] };
        let all = series(&Origin { cluster: "prod".into(), node: "n1".into() }, Some(&before), &after);
        assert_eq!(all.len(), 12);
        for TimeSeries { labels, samples } in all {
            assert!(labels.is_sorted() && labels[1].value == "prod", "{labels:?}");
            assert_eq!(samples[0].bits == STALE_MARKER, labels[0].value.starts_with("kubus_usage_pod_"));
            assert_eq!(samples[0].timestamp, 2);
        }
    }
}
