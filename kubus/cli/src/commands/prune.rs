//! Finds applied objects that are no longer in any manifest, for `apply --prune` and `diff --prune`.

use super::apply::LAST_APPLIED;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use crate::selection::{CHUNK_SIZE, list_all};
use kubus_proto::{KindRow, kinds};
use serde_json::Value;
use std::collections::BTreeSet;

/// Kinds that are pruned unless `--prune-allowlist` is given.
const KINDS: [(&str, &str); 16] = [
    ("v1", "ConfigMap"),
    ("v1", "Endpoints"),
    ("v1", "Namespace"),
    ("v1", "PersistentVolumeClaim"),
    ("v1", "PersistentVolume"),
    ("v1", "Pod"),
    ("v1", "ReplicationController"),
    ("v1", "Secret"),
    ("v1", "Service"),
    ("batch/v1", "Job"),
    ("batch/v1", "CronJob"),
    ("networking.k8s.io/v1", "Ingress"),
    ("apps/v1", "DaemonSet"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "ReplicaSet"),
    ("apps/v1", "StatefulSet"),
];

/// The kinds of `--prune-allowlist` (`core/v1/ConfigMap`), or the usual ones.
pub async fn rows(allowlist: &[String], context: &Context) -> Result<Vec<&'static KindRow>> {
    if allowlist.is_empty() {
        // As in kubectl, which warns too.
        if context.explicit_namespace.is_some() {
            context.console.error_line(
                "Warning: despite --namespace, --prune also deletes applied Namespaces and PersistentVolumes; \
                 to prevent that, list the kinds with --prune-allowlist",
            );
        }
        return Ok(KINDS.iter().filter_map(|(api_version, kind)| kinds::by_kind(api_version, kind)).collect());
    }
    let mut rows = Vec::new();
    for text in allowlist {
        let [group, version, kind] = text.split('/').collect::<Vec<_>>()[..] else {
            fail!("invalid GroupVersionKind format: {text}, please follow <group/version/kind>");
        };
        let api_version = if group == "core" { version.to_owned() } else { format!("{group}/{version}") };
        match context.kinds.by_kind(&api_version, kind, context).await? {
            Some(row) => rows.push(row),
            None => fail!("no matches for kind {kind:?} in version {api_version:?}"),
        }
    }
    Ok(rows)
}

/// The objects that the manifests contain.
#[derive(Debug, Default)]
pub struct Named {
    /// Their uids.
    pub uids: BTreeSet<String>,
    /// Where they are.
    pub namespaces: BTreeSet<String>,
}

impl Named {
    /// Remembers an object.
    pub fn add(&mut self, object: &Value) {
        let text = |key: &str| object["metadata"][key].as_str().map(str::to_owned);
        self.uids.extend(text("uid"));
        self.namespaces.extend(text("namespace"));
    }
}

/// Applied objects of `rows` that match the selector and share the manifests' namespaces, but are not in the manifests.
pub async fn left_over(
    rows: &[&'static KindRow],
    named: &Named,
    selector: &str,
    context: &Context,
) -> Result<Vec<(&'static KindRow, Value)>> {
    let mut found = Vec::new();
    let none = BTreeSet::from([String::new()]);
    for is_namespaced in [true, false] {
        for namespace in if is_namespaced { &named.namespaces } else { &none } {
            for row in rows.iter().filter(|row| row.namespaced == is_namespaced) {
                let query = Query::new().with("labelSelector", selector);
                let list = list_all(context, row, namespace, query, CHUNK_SIZE).await.map_err(|error| {
                    let scope = if is_namespaced { "namespaced" } else { "nonNamespaced" };
                    CliError::message(format!(
                        "error pruning {scope} object {}, Kind={}: {error}",
                        row.api_version(),
                        row.kind
                    ))
                })?;
                let is_left_over = |object: &Value| {
                    let metadata = &object["metadata"];
                    metadata["annotations"][LAST_APPLIED].is_string()
                        && !metadata["uid"].as_str().is_some_and(|uid| named.uids.contains(uid))
                };
                found.extend(list.items.into_iter().filter(is_left_over).map(|object| (*row, object)));
            }
        }
    }
    Ok(found)
}
