//! NodeMetrics: a node's resource usage. It is not stored; nodes report it over NATS.

use super::{KindRow, PLAIN, Verb, cells};
use crate::table::{AGE, NAME, text};
use jiff::Timestamp;
use serde_json::{Value, json};

/// Row of NodeMetrics.
pub static ROW: KindRow = KindRow {
    group: "metrics.k8s.io",
    version: "v1beta1",
    kind: "NodeMetrics",
    plural: "nodes",
    singular: "node",
    namespaced: false,
    verbs: &[Verb::Get, Verb::List],
    columns: &[NAME, text("CPU"), text("Memory"), text("Window"), AGE],
    cells: |o, now| metrics_cells(o, [cells::string(&o["usage"]["cpu"]), cells::string(&o["usage"]["memory"])], now),
    ..PLAIN
};

pub(super) fn metrics_cells(metrics: &Value, [cpu, memory]: [String; 2], now: Timestamp) -> Vec<Value> {
    let window = cells::string(&metrics["window"]);
    vec![cells::name(metrics), json!(cpu), json!(memory), json!(window), cells::age(metrics, now)]
}
