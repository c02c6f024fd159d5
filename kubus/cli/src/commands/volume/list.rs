//! `kubus volume list`: where each local claim's data is, how much there is, its newest backup and its standby.

use super::objects::{claim_of, local_volumes, node_of, phase, reclaim_policy};
use crate::commands::raw::get_proxied;
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use crate::printer::tabwriter::TabWriter;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kubus_api::backups::{BackupLedger, VOLUMES_LEDGER, VolumeEntry};
use kubus_api::standby::{LAG_LIMIT, Protection, VolumeStandby};
use kubus_client::HasMetadata;
use kubus_proto::Reason;
use kubus_proto::duration::human;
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
    let all = match (local_volumes(context).await, namespace) {
        (Err(error), Some(namespace)) if error.is(Reason::Forbidden) => fail!(
            "volumes and their nodes belong to the whole cluster, and you may not list persistentvolumes\n\
             For the claims of your namespace and their backups, run: kubus get pvc,claimbackups -n {namespace}"
        ),
        (all, _) => all?,
    };
    for volume in all {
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
    let mut unsent = BTreeMap::new();
    let mut summaries = stream::iter(nodes).map(|node| summary(node, context)).buffered(NODES_IN_FLIGHT);
    while let Some(summary) = summaries.next().await {
        for volume in items(&summary["pods"]).flat_map(|pod| items(&pod["volume"])) {
            used.extend(volume["usedBytes"].as_u64().map(|bytes| (reported_claim(&volume["pvcRef"]), bytes)));
            unsent.extend(volume["unsentSeconds"].as_f64().map(|age| (reported_claim(&volume["pvcRef"]), age as i64)));
        }
    }
    let ledger = context.api::<BackupLedger>("").get_opt(VOLUMES_LEDGER).await;
    let is_unknown = ledger.is_err();
    let ledger = ledger.ok().flatten().unwrap_or_default();
    let standbys = context.api::<VolumeStandby>("").list().await.ok();
    let standbys: Option<BTreeMap<&str, &VolumeStandby>> =
        standbys.as_ref().map(|all| all.iter().map(|standby| (standby.name(), standby)).collect());
    let mut table = TabWriter::for_tables();
    table.write("NAMESPACE\tCLAIM\tNODE\tFORMAT\tCAPACITY\tUSED\tNEWEST BACKUP\tSTANDBY\tFAILOVER\tUNSENT\n");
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
        let of_standby = match &standbys {
            Some(all) => standby_cells(all.get(volume.name()).copied(), unsent.get(claim).copied(), Timestamp::now()),
            None => ["<unknown>"; 3].map(str::to_owned),
        };
        table.write(&format!("{}\t{}\n", cells.join("\t"), of_standby.join("\t")));
    }
    context.console.print(&table.flush());
    Ok(())
}

/// The standby's node, the failover mode, and the age of the writes that only the claim's own node has. `measured_s` is
/// that age as the node reports it.
fn standby_cells(standby: Option<&VolumeStandby>, measured_s: Option<i64>, now: Timestamp) -> [String; 3] {
    let absent = || ["<none>", "none", "-"].map(str::to_owned);
    let Some(standby) = standby else { return absent() };
    let unsent = match (standby.protection(), measured_s) {
        _ if standby.newer_round().is_some() => "<standby is newer>".to_owned(),
        (Protection::NoStandby, _) => return absent(),
        (Protection::Copying, _) => "all (copying)".to_owned(),
        (_, Some(seconds)) => human(seconds),
        (Protection::Current, None) => format!("<{}s", LAG_LIMIT.as_secs()),
        (Protection::Behind(since), None) => human(now.duration_since(since).as_secs()),
    };
    [standby.spec.standby.clone(), format!("{:?}", standby.spec.failover).to_lowercase(), unsent]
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn user_of_one_namespace_is_led_to_its_claims() {
        let server = crate::fake::FakeServer::with(&[]);
        let error = kubus_proto::ApiError::new(Reason::Forbidden, "no");
        server.errors.lock().expect("errors").insert(("GET", "/api/v1/persistentvolumes".into()), error);
        let outcome = server.run("volume list").await;
        assert!(outcome.code == 1 && outcome.err.contains("get pvc,claimbackups -n default"), "{outcome:?}");
    }

    #[test]
    fn age_of_unsent_writes_comes_from_the_node_or_else_from_the_standby() {
        let now = "2027-01-08T12:05:00Z".parse().expect("a time");
        for (node, has_copy, behind_since, measured_s, expected) in [
            ("b", true, None, Some(3), "b manual 3s"),
            ("b", true, None, None, "b manual <60s"),
            ("b", true, Some("2027-01-08T12:00:00Z"), None, "b manual 5m"),
            ("b", false, None, Some(3), "b manual all (copying)"),
            ("", false, None, None, "<none> none -"),
        ] {
            let standby = json!({"spec": {"primary": "a", "standby": node}, "status": {
                "primary": {"node": "a", "behindSince": behind_since}, "standby": {"node": node, "hasCopy": has_copy}}});
            let standby: VolumeStandby = serde_json::from_value(standby).expect("a standby");
            assert_eq!(standby_cells(Some(&standby), measured_s, now).join(" "), expected);
        }
    }
}
