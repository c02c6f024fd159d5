//! Takes the local claims of a drained node along. `kubus_backup::evacuation` decides where they go.

use super::{BUDGET_PAUSE, DrainArgs, eviction};
use crate::commands::operation;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::Pod;
use kubus_api::standby::{Protection, VolumeStandby};
use kubus_backup::evacuation::{Group, Hindrance, Objects, Route, claim_of, claims_of};
use kubus_client::HasMetadata;
use kubus_proto::Reason;
use kubus_proto::pod::{condition, is_finished};
use kubus_proto::selector::Selector;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long a drain waits for a standby to become current.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long the pods of moved claims have to get a node.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const KEEP_REMEDY: &str = "--keep-volumes stops the pods until you uncordon the node";

async fn list<K: Resource + DeserializeOwned>(namespace: &str, context: &Context) -> Result<Vec<K>> {
    let mut objects = Vec::new();
    context.api::<K>(namespace).for_each(|object| objects.push(object)).await?;
    Ok(objects)
}

/// Another Kubernetes or an older release lacks Kubus' kinds, and a user may lack the right to them.
async fn list_own<K: Resource + DeserializeOwned>(consequence: &str, context: &Context) -> Result<Vec<K>> {
    match list("", context).await {
        Err(error) if error.is(Reason::NotFound) => Ok(Vec::new()),
        Err(error) if error.is(Reason::Forbidden) => {
            context.console.warn(&format!("you may not list {}, so {consequence}", K::URL_PATH_SEGMENT));
            Ok(Vec::new())
        }
        listed => listed,
    }
}

fn has_controller(pod: &Pod) -> bool {
    pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true))
}

fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// The claims that tie the `evicted` pods, or their waiting successors, to the node.
pub(super) async fn plan(args: &DrainArgs, node: &str, evicted: &[Pod], context: &Context) -> Result<Vec<Group>> {
    let nodes = [node.to_owned()];
    let read = async {
        Ok(Objects { volumes: list("", context).await?, nodes: list("", context).await?, ..Objects::default() })
    };
    let read: Result<Objects> = read.await;
    let mut objects = match read {
        Err(error) if error.is(Reason::Forbidden) && args.move_volumes_to.is_none() => {
            return unknown_claims(args, evicted, &error);
        }
        read => read?,
    };
    let has_claims = objects.volumes_tied_to(&nodes).any(|volume| claim_of(volume).is_some());
    if has_claims {
        objects.pods = list("", context).await?;
        // Few pods select namespaces by label, and each move runs the filters again with them.
        objects.namespaces = match list("", context).await {
            Err(error) if error.is(Reason::Forbidden) => Vec::new(),
            listed => listed?,
        };
    }
    if !objects.volumes.is_empty() && !args.keep_volumes {
        objects.operations = list_own("the moves of an earlier drain are not followed", context).await?;
    }
    if has_claims && !args.keep_volumes && args.move_volumes_to.is_none() {
        objects.standbys = list_own("claims are copied instead of switched to their standbys", context).await?;
    }
    let selector = Selector::parse(args.pod_selector.as_deref().unwrap_or_default());
    let selector = selector.map_err(|error| CliError::message(format!("--pod-selector: {error}")))?;
    let leaves = |pod: &Pod| {
        let is_selected = match node_of(pod) {
            Some(_) => evicted.iter().any(|other| other.uid() == pod.uid()),
            None => selector.matches(&pod.metadata.labels.clone().unwrap_or_default()),
        };
        // A pod that has no successor strands none.
        is_selected && (args.move_volumes_to.is_some() || has_controller(pod) && !is_finished(pod))
    };
    let groups = objects.plan(&nodes, leaves, args.move_volumes_to.as_deref());
    let is_planned = |(namespace, name): (&str, &str)| {
        groups.iter().any(|group| group.namespace == namespace && group.claims.iter().any(|claim| claim == name))
    };
    let left = objects.volumes_tied_to(&nodes).filter(|volume| !claim_of(volume).is_some_and(is_planned)).count();
    if left > 0 {
        let warning = format!(
            "Warning: {left} local volume(s) that no evicted pod uses stay on {node}; see: kubus volume list -A"
        );
        context.console.error_line(&warning);
    }
    Ok(groups)
}

/// Without the volumes, any claim may be a local one.
fn unknown_claims(args: &DrainArgs, evicted: &[Pod], refusal: &CliError) -> Result<Vec<Group>> {
    let group = |pod: &Pod| Group {
        namespace: pod.namespace().to_owned(),
        claims: claims_of(pod).map(str::to_owned).collect(),
        pods: vec![pod.clone()],
        route: Route::Stay(Hindrance::ForeignVolume),
    };
    let managed = evicted.iter().filter(|pod| has_controller(pod) && !is_finished(pod));
    let groups: Vec<Group> = managed.map(group).filter(|group| !group.claims.is_empty()).collect();
    if !groups.is_empty() && !args.keep_volumes {
        fail!(
            "cannot tell whether {} can leave the node. Ask an administrator; or {KEEP_REMEDY}. {refusal}",
            titles(&groups)
        );
    }
    Ok(groups)
}

pub(super) fn titles(groups: &[Group]) -> String {
    groups.iter().map(Group::title).collect::<Vec<_>>().join(", ")
}

/// The error for claims that keep their pods on the node.
fn stranded(group: &Group, node: &str, cause: &str) -> CliError {
    if group.route == Route::Stay(Hindrance::BesideReplica) {
        return CliError::message(format!(
            "the claim {} cannot leave {node}: {cause}. {KEEP_REMEDY}; --move-volumes-to NODE puts the replicas together",
            group.title()
        ));
    }
    let names = group.claims.join(" ");
    CliError::message(format!(
        "the claim {} cannot leave {node}: {cause}. Once a node suits it, run this again, or `kubus volume move \
         {names} -n {} --to-node NODE`; or {KEEP_REMEDY}",
        group.title(),
        group.namespace
    ))
}

/// Whether a group can move now.
enum Readiness {
    To(String),
    Waiting(String),
}

/// Moves the groups side by side. Returns those that have moved, and the others with their errors.
pub(super) async fn move_all(
    args: &DrainArgs,
    node: &str,
    mut pending: Vec<Group>,
    context: &Context,
) -> (Vec<Group>, Vec<(Group, CliError)>) {
    let began = Instant::now();
    let mut moved = Vec::new();
    let mut failed = Vec::new();
    let mut printed = BTreeSet::new();
    while !pending.is_empty() {
        let mut started = Vec::new();
        // All operations exist before any is followed, so that none depends on this command.
        for group in std::mem::take(&mut pending) {
            match readiness(&group, began.elapsed(), context).await {
                Ok(Readiness::To(target)) => {
                    match operation::start(group.move_to(&target, args.force, args.dry_run.is_dry()), context).await {
                        Ok(operation) => started.push((group, operation)),
                        Err(error) => failed.push((group, error)),
                    }
                }
                Ok(Readiness::Waiting(message)) => {
                    if printed.insert(message.clone()) {
                        context.console.error_line(&message);
                    }
                    if !args.dry_run.is_dry() {
                        pending.push(group);
                    }
                }
                Err(error) => failed.push((group, error)),
            }
        }
        for (group, operation) in started {
            match operation::finish(&operation, context).await {
                Ok(()) => moved.push(group),
                // Another move has used up the budget.
                Err(_) if !args.dry_run.is_dry() && protected_pod(&group, context).await.is_some() => {
                    pending.push(group)
                }
                Err(error) => failed.push((group, error)),
            }
        }
        if !pending.is_empty() {
            let _progress = kubus_host::step(format!("Waiting to move {}", titles(&pending)));
            tokio::time::sleep(BUDGET_PAUSE).await;
        }
    }
    let explain = |(group, error): (Group, CliError)| {
        let cause = error.to_string();
        let error = match args.move_volumes_to {
            Some(_) => error,
            None => stranded(&group, node, cause.trim_start_matches("error: ")),
        };
        (group, error)
    };
    (moved, failed.into_iter().map(explain).collect())
}

async fn readiness(group: &Group, waited: Duration, context: &Context) -> Result<Readiness> {
    let target = match &group.route {
        Route::Stay(hindrance) => fail!("{hindrance}"),
        Route::UnderWay(node) if waited < BUDGET_PAUSE => return Ok(Readiness::To(node.clone())),
        Route::Move(node) | Route::UnderWay(node) => node.clone(),
        Route::AwaitStandby(node) => {
            let mut standbys: Vec<VolumeStandby> = list("", context).await?;
            standbys.retain(|standby| {
                standby.spec.claim.namespace == group.namespace && group.claims.contains(&standby.spec.claim.name)
            });
            // The standby may have been replaced meanwhile.
            let node =
                standbys.iter().map(|standby| &standby.spec.standby).find(|node| !node.is_empty()).unwrap_or(node);
            if standbys
                .iter()
                .any(|standby| matches!(standby.protection(), Protection::Copying | Protection::Behind(_)))
            {
                let minutes = waited.as_secs() / 60;
                if waited >= STANDBY_TIMEOUT {
                    fail!("its standby on {node} is not current after {minutes} minutes; see: kubus volume list -A");
                }
                let left = STANDBY_TIMEOUT.as_secs() / 60 - minutes;
                let title = group.title();
                return Ok(Readiness::Waiting(format!(
                    "Waiting up to {left} min for the standby of {title} on {node} to become current"
                )));
            }
            node.clone()
        }
    };
    Ok(match protected_pod(group, context).await {
        Some(pod) => Readiness::Waiting(format!(
            "Waiting to move {}: a PodDisruptionBudget does not allow the pod {} to stop",
            group.title(),
            pod.name()
        )),
        None => Readiness::To(target),
    })
}

/// A pod of the group whose eviction a budget would refuse. The move reports any other refusal.
async fn protected_pod<'a>(group: &'a Group, context: &Context) -> Option<&'a Pod> {
    for pod in group.pods.iter().filter(|pod| node_of(pod).is_some() && !is_finished(pod)) {
        let options = json!({"preconditions": {"uid": pod.uid()}, "dryRun": ["All"]});
        let tried = eviction(pod.namespace(), pod.name(), &options, Query::new().with("dryRun", "All"), context).await;
        if tried.is_err_and(|error| error.is(Reason::TooManyRequests)) {
            return Some(pod);
        }
    }
    None
}

/// Fails if a successor of the moved pods finds no place beside its claims, because another pod has taken its room.
pub(super) async fn check_successors(group: &Group, context: &Context) -> Result<()> {
    if !group.pods.iter().any(|pod| has_controller(pod) && !is_finished(pod)) {
        return Ok(());
    }
    let began = Instant::now();
    loop {
        let mut pods: Vec<Pod> = list(&group.namespace, context).await?;
        pods.retain(|pod| {
            !is_finished(pod) && claims_of(pod).any(|used| group.claims.iter().any(|claim| claim == used))
        });
        let waiting = pods.iter().find(|pod| node_of(pod).is_none());
        match (waiting, began.elapsed() >= SCHEDULING_TIMEOUT) {
            (Some(pod), true) => fail!(
                "{} has moved, but its pod {1} finds no place there: {2}. See: kubus why pod/{1} -n {3}",
                group.title(),
                pod.name(),
                condition(pod, "PodScheduled").and_then(|found| found.message.as_deref()).unwrap_or_default(),
                group.namespace
            ),
            (None, is_late) if is_late || !pods.is_empty() => return Ok(()),
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
