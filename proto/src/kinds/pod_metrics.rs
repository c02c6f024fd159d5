//! PodMetrics: the resource usage of a pod's containers. It is not stored; nodes report it over NATS.

use super::node_metrics::metrics_cells;
use super::{KindRow, PLAIN, Verb, cells};
use crate::quantity::Quantity;
use crate::table::{AGE, NAME, text};
use serde_json::Value;

/// Row of PodMetrics.
pub static ROW: KindRow = KindRow {
    group: "metrics.k8s.io",
    version: "v1beta1",
    kind: "PodMetrics",
    plural: "pods",
    singular: "pod",
    verbs: &[Verb::Get, Verb::List],
    columns: &[NAME, text("CPU"), text("Memory"), text("Window"), AGE],
    cells: |o, now| {
        metrics_cells(o, [format!("{}m", sum(o, "cpu").1), format!("{}Ki", sum(o, "memory").0 / 1024)], now)
    },
    ..PLAIN
};

/// Whole and thousandth units of a resource that all containers use together.
fn sum(pod: &Value, resource: &str) -> (i64, i64) {
    let containers = pod["containers"].as_array().into_iter().flatten();
    let amounts = containers.filter_map(|c| Quantity::parse(&cells::string(&c["usage"][resource])).ok());
    amounts.fold((0, 0), |(whole, milli), q| (whole + q.value(), milli + q.milli_value()))
}
