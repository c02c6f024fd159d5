//! `kubus volume list`: where each local claim's data is, how much there is, and its newest backup.

use super::objects::{claim_of, local_volumes, node_of, phase, reclaim_policy};
use crate::commands::raw::get_proxied;
use crate::context::Context;
use crate::error::Result;
use crate::printer::tabwriter::TabWriter;
use futures::{StreamExt, stream};
use kubus_api::backups::{BackupLedger, VOLUMES_LEDGER, VolumeEntry};
use kubus_client::HasMetadata;
use kubus_proto::json::{items, text};
use kubus_proto::local_data::{MOVING_TO, annotation, move_target};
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
    for volume in local_volumes(context).await? {
        let (claim_namespace, claim) = claim_of(&volume);
        if namespace.is_some_and(|wanted| wanted != claim_namespace) {
            continue;
        }
        if phase(&volume) == Some("Bound") {
            nodes.insert(node_of(&volume));
            volumes.insert((claim_namespace.to_owned(), claim.to_owned()), volume);
        } else if phase(&volume) == Some("Released") && reclaim_policy(&volume) == Some("Retain") {
            // Another claim may have the name of its former one.
            volumes.insert((claim_namespace.to_owned(), format!("persistentvolume/{}", volume.name())), volume);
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
            used.extend(volume["usedBytes"].as_u64().map(|bytes| (reported_claim(&volume["pvcRef"]), bytes)));
        }
    }
    let ledger = context.api::<BackupLedger>("").get_opt(VOLUMES_LEDGER).await;
    let is_unknown = ledger.is_err();
    let ledger = ledger.ok().flatten().unwrap_or_default();
    let mut table = TabWriter::for_tables();
    table.write("NAMESPACE\tCLAIM\tNODE\tFORMAT\tCAPACITY\tUSED\tNEWEST BACKUP\n");
    for (claim, volume) in &volumes {
        let mut node = node_of(volume);
        node.extend(annotation(&volume.metadata, MOVING_TO).map(|hold| format!(" (moving to {})", move_target(hold))));
        let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
        let backup = ledger.status.volumes.get(volume.name()).and_then(VolumeEntry::restorable_backup);
        let cells = [
            claim.0.as_str(),
            &claim.1,
            &node,
            annotation(&volume.metadata, FORMAT).unwrap_or("directory"),
            capacity.map_or("", |quantity| quantity.0.as_str()),
            &used.get(claim).map_or_else(|| "<unknown>".to_owned(), |bytes| format!("{}Mi", bytes.div_ceil(1 << 20))),
            backup.unwrap_or(if is_unknown { "<unknown>" } else { "<none>" }),
        ];
        table.write(&format!("{}\n", cells.join("\t")));
    }
    context.console.print(&table.flush());
    Ok(())
}

fn reported_claim(reference: &Value) -> (String, String) {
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
