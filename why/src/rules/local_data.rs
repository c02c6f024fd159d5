//! Diagnoses claims whose local data is missing, or on a node that is down.

use super::{node, pod, storage};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::phrase::{Name, Phrase, Private, phrase};
use crate::report::ObjectRef;
use crate::typed::{Claim, Event, OrEmpty, Pod};
use crate::view::{CLAIM, Lookup, NODE, View};
use k8s_openapi::api::core::v1;
use kubus_api::backups::{VOLUMES_LEDGER, newest_backup};
use kubus_proto::marker::{DATA_MISSING, NEXT_STEP, NODE_NOT_READY, ON_NODE, claim_data};
use kubus_proto::selector::is_dns_label;
use kubus_proto::storage::{HOSTNAME, LOCAL_FINALIZER, directory_of};

/// The longest time between two events about the same problem, in seconds: of a node agent, and of the controller.
const AGENT_REPEAT_S: i64 = 120;
const CONTROLLER_REPEAT_S: i64 = 660;
/// The most waiting pods of a claim whose events are read.
const PODS_LIMIT: usize = 4;

/// The problem with the data of a bound claim.
pub fn of_claim(view: &View, claim: Claim) -> Option<Finding> {
    view.optional(|| {
        outage(view, claim).or_else(|| {
            let pods = storage::consumers(view, claim)?;
            let waiting = pods.into_iter().filter(|pod| !pod.is_finished() && !pod.is_ready());
            waiting.take(PODS_LIMIT).find_map(|pod| reported(view, pod, claim.name()))
        })
    })
}

/// The problem with the data of one of the claims of a pod that is not ready.
pub fn under(view: &View, pod: Pod) -> Option<Finding> {
    view.optional(|| {
        pod::claims(pod).into_iter().find_map(|name| {
            let claim = view.get_of::<v1::PersistentVolumeClaim>(pod.namespace(), &name).found();
            let finding = claim.and_then(|claim| outage(view, claim)).or_else(|| reported(view, pod, &name))?;
            let finding = finding.about(ObjectRef::new(CLAIM, pod.namespace(), &name));
            Some(Finding::through(phrase!("is waiting for the data of its claim {}", Name(&name)), finding))
        })
    })
}

/// A claim's volume is on a node that is not ready or gone. The controller's events have the same text.
fn outage(view: &View, claim: Claim) -> Option<Finding> {
    let volume = view.get_of::<v1::PersistentVolume>("", claim.spec.volume_name.or_empty()).found()?;
    let is_local = volume.spec.local.is_some() || volume.finalizers().contains(&LOCAL_FINALIZER);
    let is_bound = volume.spec.claim_ref.as_ref()?.uid.or_empty() == claim.uid();
    let path = directory_of(volume.whole).filter(|_| is_local && is_bound)?;
    let [term] = &volume.spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms[..] else { return None };
    let mut expressions = term.match_expressions.or_empty().iter();
    let [host] = expressions.find(|found| found.key == HOSTNAME && found.operator == "In")?.values.or_empty() else {
        return None;
    };
    let failed_node = match view.get_of::<v1::Node>("", host) {
        Lookup::Found(node) if !node.has_condition("Ready") => Some(node),
        Lookup::Missing(_) => None,
        Lookup::Found(_) | Lookup::Unknown => return None,
    };
    let ledger = view.optional(|| view.get((kubus_api::API_VERSION, "BackupLedger"), "", VOLUMES_LEDGER));
    let is_unknown = matches!(ledger, Lookup::Unknown);
    let ledger = ledger.found().map_or(&serde_json::Value::Null, |ledger| &ledger.json);
    let (advice, next) = match newest_backup(ledger, volume.name()) {
        Some(backup) => (
            phrase!("the newest backup with it is {}; bring the host back, or restore it on another", Name(&backup)),
            Some(format!("kubus backup restore --claim {}/{} --to-node NODE", claim.namespace(), claim.name())),
        ),
        None if is_unknown => (
            phrase!("bring the host back, or restore it on another"),
            Some(format!("kubus get claimbackup {} -n {}", claim.name(), claim.namespace())),
        ),
        None => {
            (phrase!("no backup of it is known; bring the host back, or delete the claim to give the data up"), None)
        }
    };
    let place =
        phrase!("has data that is out of reach: it is in {} on node {}", Private(&path, "a directory"), Name(host));
    let Some(node) = failed_node else {
        let mut finding =
            Finding::unhealthy("VolumeUnavailable", phrase!("{}, which no longer exists; {}", place, advice));
        // For the cluster as a whole, all claims of the node are one problem.
        if view.cache.is_routine {
            finding = finding
                .caused_by(ObjectRef::new(NODE, "", host), phrase!("was deleted, but claims have their data on it"));
        }
        return Some(finding.next(next.unwrap_or_else(|| check_host(host))));
    };
    let finding = Finding::through(phrase!("{}, which is not ready", place), super::diagnose(view, &node));
    Some(finding.evidence([advice]).evidence(next.as_deref().map(last_resort)))
}

fn check_host(node: &str) -> String {
    format!("kubus status    # on the host of {node}")
}

/// A restore loses what was written since the backup, so it is not the next step while the node may come back.
fn last_resort(command: &str) -> Phrase {
    format!("only if the host is lost: {command}").into()
}

/// What the node agent or the controller has reported on a pod. Only the agent sees a missing directory, and most users
/// may not read volumes and nodes.
fn reported(view: &View, pod: Pod, claim: &str) -> Option<Finding> {
    if pod.is_deleting() && node::of(view, pod).is_some_and(|node| node.has_condition("Ready")) {
        return None;
    }
    let subject = claim_data(pod.namespace(), claim);
    let parse = |message: &str| message.split_once(&subject).map(|(_, predicate)| finding(predicate));
    if let Some(finding) = pod.statuses().find_map(|status| parse(status.waiting?.message.or_empty())) {
        return Some(finding);
    }
    let events = view.events(&pod);
    let is_progress = |event: &Event| matches!(event.reason, "Created" | "Started");
    let is_current = |event: &&Event| match event.reason {
        "FailedMount" => view.age(event.last_seen) < AGENT_REPEAT_S,
        "VolumeUnavailable" => view.age(event.last_seen) < CONTROLLER_REPEAT_S && !may_read_nodes(view, claim, pod),
        _ => false,
    };
    events
        .iter()
        .rev()
        .take_while(|event| !is_progress(event))
        .filter(is_current)
        .find_map(|event| parse(event.message))
}

/// Whether [`outage`] could check the claim, which is more recent than an event.
fn may_read_nodes(view: &View, claim: &str, pod: Pod) -> bool {
    let claim = view.get_of::<v1::PersistentVolumeClaim>(pod.namespace(), claim).found();
    let volume =
        claim.and_then(|claim| view.get_of::<v1::PersistentVolume>("", claim.spec.volume_name.or_empty()).found());
    volume.is_some() && view.list_of::<v1::Node>("", Filter::All).is_some()
}

/// `predicate` completes "the data of the claim", and may end with the next step.
fn finding(predicate: &str) -> Finding {
    let (problem, next) = predicate.split_once(NEXT_STEP).map_or((predicate, None), |(text, next)| (text, Some(next)));
    let (reason, state) = match problem.starts_with(DATA_MISSING) {
        true => ("VolumeLost", "is missing"),
        false => ("VolumeUnavailable", "is out of reach"),
    };
    let finding = Finding::unhealthy(reason, phrase!("has data that {}", Private(problem, state)));
    let failed_node = problem.split_once(NODE_NOT_READY).and_then(|(place, _)| place.rsplit_once(ON_NODE));
    match (failed_node.filter(|(_, node)| node.split('.').all(is_dns_label)), next) {
        (Some((_, node)), _) => finding
            .caused_by(ObjectRef::new(NODE, "", node), phrase!("is not ready"))
            .evidence(next.map(last_resort))
            .next(check_host(node)),
        (None, Some(next)) => finding.quoted_next(next),
        (None, None) => finding,
    }
}
