//! Parses responses of the metrics APIs into samples in milli-units.

use jiff::Timestamp;
use kubus_proto::json::items;
use kubus_proto::quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// What was measured of one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// In thousandths.
    pub milli: i64,
    /// The end of the time it was measured over.
    pub at: Timestamp,
    /// How long that was.
    pub window: Duration,
}

/// Samples by the names of pods.
pub type Samples = BTreeMap<String, Sample>;

fn milli(value: &Value) -> Option<i64> {
    Quantity::parse(value.as_str()?).ok().map(Quantity::milli_value)
}

fn moment(value: &Value) -> Timestamp {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// The use of a resource from a list of `metrics.k8s.io` PodMetrics, of all containers or of one. A pod of which a part is
/// missing is missing.
pub fn of_resource(list: &Value, resource: &str, container: Option<&str>) -> Samples {
    let read = |pod: &Value| {
        let containers = pod["containers"].as_array()?.iter();
        let mut meant = containers.filter(|c| container.is_none_or(|name| c["name"] == name)).peekable();
        meant.peek()?;
        let milli = meant.map(|c| milli(&c["usage"][resource])).sum::<Option<i64>>()?;
        let window = pod["window"].as_str().and_then(|text| text.parse::<jiff::SignedDuration>().ok());
        let window = window.and_then(|window| Duration::try_from(window).ok()).unwrap_or(Duration::ZERO);
        Some((pod["metadata"]["name"].as_str()?.to_owned(), Sample { milli, at: moment(&pod["timestamp"]), window }))
    };
    items(&list["items"]).filter_map(read).collect()
}

/// One metric of pods from a list of `custom.metrics.k8s.io` values.
pub fn of_pods(list: &Value) -> Samples {
    let read = |item: &Value| {
        let window = Duration::from_secs(item["windowSeconds"].as_u64().unwrap_or(60));
        let sample = Sample { milli: milli(&item["value"])?, at: moment(&item["timestamp"]), window };
        Some((item["describedObject"]["name"].as_str()?.to_owned(), sample))
    };
    items(&list["items"]).filter_map(read).collect()
}

/// The sum of a metric that belongs to no pod; none where nothing was measured.
pub fn total(list: &Value) -> Option<i64> {
    let mut values = items(&list["items"]).filter_map(|item| milli(&item["value"])).peekable();
    values.peek()?;
    Some(values.sum())
}
