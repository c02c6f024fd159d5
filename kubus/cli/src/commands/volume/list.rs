//! `kubus volume list`: where each local claim's data is, how much there is, and its newest backup.

use super::{is_provisioned, list};
use crate::commands::raw::get_proxied;
use crate::context::{Context, Query};
use crate::error::Result;
use crate::printer::tabwriter::TabWriter;
use futures::{StreamExt, stream};
use kubus_api::backups::{newest_backup, volumes_ledger_path};
use kubus_proto::json::{items, text};
use kubus_proto::kinds::persistent_volume;
use kubus_proto::local_data::{MOVING_TO, move_target};
use kubus_proto::sized_volumes::FORMAT;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const NODES_IN_FLIGHT: usize = 16;
/// How long a node may take to report its usage.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// `None` lists all namespaces.
pub async fn run(namespace: Option<&str>, context: &Context) -> Result<()> {
    let mut volumes = BTreeMap::new();
    let mut nodes = BTreeSet::new();
    for volume in list(&persistent_volume::ROW, context).await? {
        let claim = claim_of(&volume["spec"]["claimRef"]);
        if !is_provisioned(&volume) || namespace.is_some_and(|own| own != claim.0) {
            continue;
        }
        let is_retained = volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain";
        if volume["status"]["phase"] == "Bound" {
            nodes.insert((persistent_volume::ROW.scope)(&volume));
            volumes.insert(claim, volume);
        } else if volume["status"]["phase"] == "Released" && is_retained {
            // Another claim may have the name of its former one.
            volumes.insert((claim.0, format!("persistentvolume/{}", text(&volume["metadata"]["name"]))), volume);
        }
    }
    if volumes.is_empty() {
        context.console.error_line("No local volumes found");
        return Ok(());
    }
    let mut used = BTreeMap::new();
    let mut summaries = stream::iter(nodes).map(|node| summary(node, context)).buffered(NODES_IN_FLIGHT);
    while let Some(summary) = summaries.next().await {
        for volume in items(&summary["pods"]).flat_map(|pod| items(&pod["volume"])) {
            used.extend(volume["usedBytes"].as_u64().map(|bytes| (claim_of(&volume["pvcRef"]), bytes)));
        }
    }
    let ledger = context.get_typed::<Value>(&volumes_ledger_path(), Query::new()).await;
    let is_unknown = ledger.as_ref().is_err_and(|error| !error.is(kubus_proto::Reason::NotFound));
    let ledger = ledger.unwrap_or_default();
    let mut table = TabWriter::for_tables();
    table.write("NAMESPACE\tCLAIM\tNODE\tFORMAT\tCAPACITY\tUSED\tNEWEST BACKUP\n");
    for (claim, volume) in &volumes {
        let annotations = &volume["metadata"]["annotations"];
        let mut node = (persistent_volume::ROW.scope)(volume);
        node.extend(annotations[MOVING_TO].as_str().map(|hold| format!(" (moving to {})", move_target(hold))));
        let backup = newest_backup(&ledger, text(&volume["metadata"]["name"]));
        let cells = [
            claim.0.as_str(),
            &claim.1,
            &node,
            annotations[FORMAT].as_str().unwrap_or("directory"),
            text(&volume["spec"]["capacity"]["storage"]),
            &used.get(claim).map_or_else(|| "<unknown>".to_owned(), |bytes| format!("{}Mi", bytes.div_ceil(1 << 20))),
            backup.unwrap_or(if is_unknown { "<unknown>" } else { "<none>" }),
        ];
        table.write(&format!("{}\n", cells.join("\t")));
    }
    context.console.print(&table.flush());
    Ok(())
}

fn claim_of(reference: &Value) -> (String, String) {
    (text(&reference["namespace"]).to_owned(), text(&reference["name"]).to_owned())
}

/// A node's statistics; null, after a warning, if they cannot be read.
async fn summary(node: String, context: &Context) -> Value {
    let path = format!("/api/v1/nodes/{node}/proxy/stats/summary");
    let cause = match tokio::time::timeout(USAGE_TIMEOUT, get_proxied(&path, context)).await {
        Ok(Ok(summary)) => return summary,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it does not respond".to_owned(),
    };
    context.console.error_line(&format!("Warning: cannot read the usage on {node}: {cause}"));
    Value::Null
}
