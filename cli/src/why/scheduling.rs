//! Diagnoses unscheduled pods by running the scheduler's filters against every node.

use super::{Diagnosis, condition};
use crate::context::{Context, Query};
use crate::describe::{list, text};
use crate::error::{CliError, Result};
use crate::selection::{CHUNK_SIZE, list_all};
use kubus_proto::KindRow;
use kubus_proto::kinds::{namespace, node, persistent_volume, persistent_volume_claim, pod, storage_class};
use kubus_scheduler::why::{Cluster, NodeVerdict};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Maximum number of nodes listed.
const NODES_LIMIT: usize = 10;

/// The `PodScheduled=False` condition of a pod that is neither bound nor terminating.
pub(super) fn unscheduled(pod: &Value) -> Option<&Value> {
    let has_node = pod["spec"]["nodeName"].as_str().is_some_and(|node| !node.is_empty());
    let ends = pod["metadata"]["deletionTimestamp"].is_string();
    condition(pod, "PodScheduled").filter(|unscheduled| unscheduled["status"] == "False" && !has_node && !ends)
}

/// Runs the scheduler's filters for each node. Returns nothing if the user may not list all the objects that they need.
pub(super) async fn filter_nodes(pod: &Value, context: &Context) -> Vec<NodeVerdict> {
    let read = async {
        let (nodes, pods, claims, volumes, classes, namespaces) = futures::try_join!(
            all(&node::ROW, context),
            all(&pod::ROW, context),
            all(&persistent_volume_claim::ROW, context),
            all(&persistent_volume::ROW, context),
            all(&storage_class::ROW, context),
            all(&namespace::ROW, context),
        )?;
        Ok::<_, CliError>(Cluster { nodes, pods, claims, volumes, classes, namespaces })
    };
    match (read.await, kubus_client::stored::from_value(pod)) {
        (Ok(cluster), Ok(pod)) => cluster.ask(&pod),
        _ => Vec::new(),
    }
}

async fn all<K: DeserializeOwned>(row: &KindRow, context: &Context) -> Result<Vec<K>> {
    let items = list_all(context, row, "", Query::new(), CHUNK_SIZE).await?.items;
    Ok(items.into_iter().filter_map(|item| kubus_client::stored::from_value(&item).ok()).collect())
}

/// Explains a pod by the scheduler's condition and the per-node filter results.
pub(super) fn explain(pod: &Value, unscheduled: &Value, results: &[NodeVerdict]) -> Diagnosis {
    let message = text(&unscheduled["message"]);
    if unscheduled["reason"] == "SchedulingGated" {
        let gates: Vec<String> = list(&pod["spec"]["schedulingGates"]).iter().map(|gate| text(&gate["name"])).collect();
        return Diagnosis::new(format!(
            "is pending: it is not scheduled until its scheduling gates are removed ({})",
            gates.join(", ")
        ));
    }
    if unscheduled["reason"] != "Unschedulable" {
        return Diagnosis::new(format!("is pending: {message}"));
    }
    if results.is_empty() {
        return Diagnosis::new("is unschedulable").with_evidence([message]);
    }
    let free: Vec<&str> =
        results.iter().filter(|result| result.against.is_empty()).map(|result| result.node.as_str()).collect();
    if !free.is_empty() {
        let more = if free.len() > 3 { format!(" and {} more", free.len() - 3) } else { String::new() };
        let first = free[..free.len().min(3)].join(", ");
        return Diagnosis::new(format!("should be scheduled soon: it now fits on {first}{more}"));
    }
    let mut nearest: Vec<&NodeVerdict> = results.iter().collect();
    nearest.sort_by_key(|result| (result.against.len(), &result.node));
    let width = nearest.iter().take(NODES_LIMIT).map(|result| result.node.len()).max().unwrap_or_default();
    let lines =
        nearest.iter().take(NODES_LIMIT).map(|result| format!("{:width$}  {}", result.node, result.against.join("; ")));
    let others = results.len().saturating_sub(NODES_LIMIT);
    let rest = if others > 0 { format!("and {others} more nodes: {message}") } else { String::new() };
    let verdict = if results.len() == 1 {
        "does not fit on the only node".to_owned()
    } else {
        format!("fits on none of the {} nodes", results.len())
    };
    Diagnosis::new(format!("is unschedulable: it {verdict}"))
        .with_evidence(lines.chain([rest]))
        .with_next(format!("kubus describe node {}", nearest[0].node))
}
