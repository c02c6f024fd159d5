//! `kubus volume move`, and the same for `kubus drain`: one VolumeOperation for each set of claims that pods share.

use super::{is_provisioned, list};
use crate::commands::dry_run::DryRunArgs;
use crate::commands::operation;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use crate::selection::{CHUNK_SIZE, list_all};
use kubus_api::volume_operation::{MoveSpec, OperationType, VolumeOperation, VolumeOperationSpec};
use kubus_proto::Reason;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{persistent_volume, persistent_volume_claim, pod};
use serde_json::Value;
use std::collections::BTreeSet;

/// Where volumes go, and how.
pub struct Destination<'a> {
    pub node: &'a str,
    pub force: bool,
    pub dry_run: &'a DryRunArgs,
}

/// The volume of a claim, if the local provisioner has made it.
async fn local_volume(namespace: &str, name: &str, context: &Context) -> Result<Option<Value>> {
    let claim = context.get(&persistent_volume_claim::ROW, namespace, name).await?;
    if claim["status"]["phase"] != "Bound" {
        return Ok(None);
    }
    let volume = context.get(&persistent_volume::ROW, "", text(&claim["spec"]["volumeName"])).await?;
    Ok((is_provisioned(&volume) && volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"]).then_some(volume))
}

/// The same for a claim that the user has named.
async fn named_volume(name: &str, context: &Context) -> Result<Value> {
    match local_volume(context.namespace(), name, context).await {
        Ok(Some(volume)) => Ok(volume),
        Err(error) if error.is(Reason::NotFound) => {
            fail!(
                "there is no claim {name:?} in {}; if it was deleted, see: kubus undo pvc/{name}",
                context.namespace()
            )
        }
        Err(error) => Err(error),
        Ok(None) => fail!("the claim {name:?} is not bound to a volume of kubus.io/local-path; see: kubus volume list"),
    }
}

/// The claims that move together, each set with its namespace.
#[derive(Default)]
struct Groups<'a>(Vec<(&'a str, BTreeSet<&'a str>)>);

impl<'a> Groups<'a> {
    fn join(&mut self, namespace: &'a str, claims: impl IntoIterator<Item = &'a str>) {
        let mut joined = BTreeSet::new();
        joined.extend(claims);
        while let Some(index) = self.0.iter().position(|group| group.0 == namespace && !group.1.is_disjoint(&joined)) {
            joined.extend(self.0.remove(index).1);
        }
        self.0.extend((!joined.is_empty()).then_some((namespace, joined)));
    }

    fn contains(&self, namespace: &str, claim: &str) -> bool {
        self.0.iter().any(|group| group.0 == namespace && group.1.contains(claim))
    }
}

/// Not its ephemeral volumes, which go with the pod.
fn claims_of(pod: &Value) -> impl Iterator<Item = &str> {
    items(&pod["spec"]["volumes"]).filter_map(|source| source["persistentVolumeClaim"]["claimName"].as_str())
}

pub async fn move_claims(claims: &[String], destination: Destination<'_>, context: &Context) -> Result<()> {
    let namespace = context.namespace();
    let pods = list_all(context, &pod::ROW, namespace, Query::new(), CHUNK_SIZE).await?.items;
    let mut groups = Groups::default();
    for name in claims {
        named_volume(name, context).await?;
        groups.join(namespace, [name.as_str()]);
    }
    for pod in &pods {
        groups.join(namespace, claims_of(pod).filter(|claim| claims.iter().any(|named| named == claim)));
    }
    run(groups, destination, context).await
}

/// Moves the local claims of those pods that have one on `node`.
pub async fn move_claims_of(node: &str, pods: &[Value], destination: Destination<'_>, context: &Context) -> Result<()> {
    let is_on_node = |volume: &Value| is_provisioned(volume) && (persistent_volume::ROW.scope)(volume) == node;
    let operations: Vec<VolumeOperation> = operation::list(&VolumeOperation::collection_path(""), context).await?;
    let mut groups = Groups::default();
    for pod in pods {
        let namespace = text(&pod["metadata"]["namespace"]);
        let mut local = Vec::new();
        for name in claims_of(pod) {
            match local_volume(namespace, name, context).await {
                Err(error) if error.is(Reason::NotFound) => {}
                found => local.extend(found?.map(|volume| (name, volume))),
            }
        }
        if pod["spec"]["nodeName"] == node || local.iter().any(|(_, volume)| is_on_node(volume)) {
            groups.join(namespace, local.into_iter().map(|(name, _)| name));
        }
    }
    // The pod of an earlier drain's move may not have been replaced yet.
    for earlier in operations.iter().filter(|earlier| operation::is_active(earlier)) {
        let leaves_node =
            earlier.status.r#move.iter().flat_map(|status| &status.volumes).any(|moved| moved.from_node == node);
        if leaves_node && earlier.spec.r#move.as_ref().is_some_and(|spec| spec.to_node == destination.node) {
            groups.join(earlier.namespace(), earlier.spec.claims.iter().map(String::as_str));
        }
    }
    let stays = |volume: &Value| {
        let claim = &volume["spec"]["claimRef"];
        let is_bound = volume["status"]["phase"] == "Bound";
        is_on_node(volume) && !(is_bound && groups.contains(text(&claim["namespace"]), text(&claim["name"])))
    };
    let left = list(&persistent_volume::ROW, context).await?.into_iter().filter(stays).count();
    if left > 0 {
        let warning = format!(
            "Warning: {left} local volume(s) that no evicted pod uses stay on {node}; see: kubus volume list -A"
        );
        context.console.error_line(&warning);
    }
    run(groups, destination, context).await
}

/// Creates all operations first, so that none depends on this command or on another's success.
async fn run(groups: Groups<'_>, destination: Destination<'_>, context: &Context) -> Result<()> {
    let mut started = Vec::new();
    let mut errors = Vec::new();
    for (namespace, claims) in groups.0 {
        let spec = VolumeOperationSpec {
            r#type: OperationType::Move,
            claims: claims.into_iter().map(str::to_owned).collect(),
            dry_run: destination.dry_run.is_dry(),
            r#move: Some(MoveSpec { to_node: destination.node.to_owned(), force: destination.force }),
            ..Default::default()
        };
        match operation::start(spec.into_operation(namespace), context).await {
            Ok(operation) => started.push(operation),
            Err(error) => errors.push(error),
        }
    }
    for operation in &started {
        errors.extend(operation::finish(operation, context).await.err());
    }
    CliError::all(errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_that_pods_share_move_together() {
        let mut groups = Groups::default();
        for (namespace, claims) in [("shop", "a c"), ("shop", "b"), ("other", "a b"), ("shop", ""), ("shop", "c d")] {
            groups.join(namespace, claims.split_whitespace());
        }
        let expected =
            [("shop", BTreeSet::from(["b"])), ("other", ["a", "b"].into()), ("shop", ["a", "c", "d"].into())];
        assert_eq!(groups.0, expected);
    }
}
