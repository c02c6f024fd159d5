//! `kubus volume move` and `convert`, and the move for `kubus drain`: one VolumeOperation for each set of claims that pods share.

use super::objects::{belongs_to, bound_volume, claim_of, is_provisioned, list, local_volumes, node_of, phase};
use crate::commands::dry_run::DryRunArgs;
use crate::commands::operation;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kubus_api::volume_operation::{MoveSpec, OperationType, VolumeOperation, VolumeOperationSpec};
use kubus_client::{BusError, HasMetadata, stored};
use kubus_proto::Reason;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Where volumes go, and how.
pub struct Destination<'a> {
    pub node: &'a str,
    pub force: bool,
    pub dry_run: &'a DryRunArgs,
}

impl Destination<'_> {
    fn spec(&self) -> MoveSpec {
        MoveSpec { to_node: self.node.to_owned(), force: self.force, convert: false }
    }
}

/// The volume of a claim, if the local provisioner has made it.
async fn local_volume(namespace: &str, name: &str, context: &Context) -> Result<Option<PersistentVolume>> {
    let claim = context.api::<PersistentVolumeClaim>(namespace).get(name).await?;
    let Some(volume_name) = bound_volume(&claim) else { return Ok(None) };
    let volume = context.api::<PersistentVolume>("").get(volume_name).await?;
    Ok((is_provisioned(&volume) && belongs_to(&volume, &claim)).then_some(volume))
}

/// The same for a claim that the user has named.
async fn named_volume(name: &str, context: &Context) -> Result<PersistentVolume> {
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
pub(super) fn claims_of(pod: &Pod) -> impl Iterator<Item = &str> {
    let sources = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    sources.filter_map(|source| Some(source.persistent_volume_claim.as_ref()?.claim_name.as_str()))
}

/// Also returns the node of each claim.
async fn named_groups<'a>(
    claims: &'a [String],
    pods: &'a [Pod],
    context: &'a Context,
) -> Result<(Groups<'a>, BTreeMap<&'a str, String>)> {
    let namespace = context.namespace();
    let mut groups = Groups::default();
    let mut nodes = BTreeMap::new();
    for name in claims {
        nodes.insert(name.as_str(), node_of(&named_volume(name, context).await?));
        groups.join(namespace, [name.as_str()]);
    }
    for pod in pods {
        groups.join(namespace, claims_of(pod).filter(|claim| claims.iter().any(|named| named == claim)));
    }
    Ok((groups, nodes))
}

pub async fn move_claims(claims: &[String], destination: Destination<'_>, context: &Context) -> Result<()> {
    let pods: Vec<Pod> = list(context.namespace(), context).await?;
    let (groups, _) = named_groups(claims, &pods, context).await?;
    run(groups, |_| destination.spec(), destination.dry_run, context).await
}

pub async fn convert_claims(claims: &[String], force: bool, dry_run: &DryRunArgs, context: &Context) -> Result<()> {
    let pods: Vec<Pod> = list(context.namespace(), context).await?;
    let (groups, nodes) = named_groups(claims, &pods, context).await?;
    let spec = |group: &BTreeSet<&str>| {
        let node = group.first().and_then(|claim| nodes.get(claim));
        MoveSpec { to_node: node.cloned().unwrap_or_default(), force, convert: true }
    };
    run(groups, spec, dry_run, context).await
}

/// Moves the local claims of those pods that have one on `node`.
pub async fn move_claims_of(node: &str, pods: &[Value], destination: Destination<'_>, context: &Context) -> Result<()> {
    let pods = pods.iter().map(stored::from_value::<Pod>).collect::<Result<Vec<_>, _>>().map_err(BusError::from)?;
    let operations: Vec<VolumeOperation> = operation::list("", context).await?;
    let mut groups = Groups::default();
    for pod in &pods {
        let namespace = pod.namespace();
        let mut local = Vec::new();
        let claims: Vec<&str> = claims_of(pod).collect();
        for name in claims {
            match local_volume(namespace, name, context).await {
                Err(error) if error.is(Reason::NotFound) => {}
                found => local.extend(found?.map(|volume| (name, volume))),
            }
        }
        let pod_node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        if pod_node == Some(node) || local.iter().any(|(_, volume)| node_of(volume) == node) {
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
    let volumes = local_volumes(context).await?;
    let stays = |volume: &&PersistentVolume| {
        let (namespace, claim) = claim_of(volume);
        let is_moved = phase(volume) == Some("Bound") && groups.contains(namespace, claim);
        node_of(volume) == node && !is_moved
    };
    let left = volumes.iter().filter(stays).count();
    if left > 0 {
        let warning = format!(
            "Warning: {left} local volume(s) that no evicted pod uses stay on {node}; see: kubus volume list -A"
        );
        context.console.error_line(&warning);
    }
    run(groups, |_| destination.spec(), destination.dry_run, context).await
}

/// Creates all operations first, so that none depends on this command or on another's success.
async fn run(
    groups: Groups<'_>,
    settings: impl Fn(&BTreeSet<&str>) -> MoveSpec,
    dry_run: &DryRunArgs,
    context: &Context,
) -> Result<()> {
    let mut started = Vec::new();
    let mut errors = Vec::new();
    for (namespace, claims) in groups.0 {
        let spec = VolumeOperationSpec {
            r#type: OperationType::Move,
            r#move: Some(settings(&claims)),
            claims: claims.into_iter().map(str::to_owned).collect(),
            dry_run: dry_run.is_dry(),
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
