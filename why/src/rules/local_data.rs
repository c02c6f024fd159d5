//! Diagnoses claims whose local data is missing, or on a node that is down.

use super::outlook::protection::outdated;
use super::{node, pod, storage, stranded};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::health::REBOOTING;
use crate::phrase::{Name, Phrase, Private, phrase};
use crate::report::ObjectRef;
use crate::typed::{Claim, Event, OrEmpty, Pod};
use crate::view::{CLAIM, Lookup, NODE, View};
use k8s_openapi::api::core::v1;
use kubus_api::outage::{Fallback, lost_command};
use kubus_api::standby::Obstacle;
use kubus_proto::marker::{DATA_MISSING, NEXT_STEP, NODE_NOT_READY, ON_NODE, claim_data};
use kubus_proto::selector::is_dns_label;
use kubus_proto::storage::directory_of;

/// The longest time between two events about the same problem, in seconds: of a node agent, and of the controller.
const AGENT_REPEAT_S: i64 = 120;
const CONTROLLER_REPEAT_S: i64 = 660;
/// The most waiting pods of a claim whose events are read.
const PODS_LIMIT: usize = 4;

/// The problem with the data of a bound claim.
pub fn of_claim(view: &View, claim: Claim) -> Option<Finding> {
    view.optional(|| {
        outage(view, claim).or_else(|| outdated(view, claim)).or_else(|| {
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
            let known = claim.and_then(|claim| outage(view, claim).or_else(|| outdated(view, claim)));
            let finding = known.or_else(|| reported(view, pod, &name))?;
            let finding = finding.about(ObjectRef::new(CLAIM, pod.namespace(), &name));
            Some(Finding::through(phrase!("is waiting for the data of its claim {}", Name(&name)), finding))
        })
    })
}

/// A claim's volume is on a node that is not ready or gone. The controller's events have the same text.
fn outage(view: &View, claim: Claim) -> Option<Finding> {
    let volume = view.get_of::<v1::PersistentVolume>("", claim.spec.volume_name.or_empty()).found()?;
    if volume.spec.claim_ref.as_ref()?.uid.or_empty() != claim.uid() {
        return None;
    }
    let path = directory_of(volume.whole)?;
    let host = stranded::host_of(volume)?;
    let failed_node = match view.get_of::<v1::Node>("", host) {
        Lookup::Found(node) if !node.has_condition("Ready") => Some(node),
        Lookup::Missing(_) => None,
        Lookup::Found(_) | Lookup::Unknown => return None,
    };
    let fallback = stranded::fallback(view, volume, host);
    let source = fallback.as_ref().map(|found| Name(found.predicate(failed_node.and_then(stranded::failure_time))));
    let summary = match &fallback {
        Some(Fallback::Takeover(_)) => phrase!("{}", source),
        _ => phrase!(
            "has data that is out of reach: it is in {} on node {}, {}{}",
            Private(&path, "a directory"),
            Name(host),
            if failed_node.is_some() { "which is not ready" } else { "which no longer exists" },
            source.map(|source| phrase!("; it {}", source))
        ),
    };
    let finding = match failed_node {
        Some(node) => Finding::through(summary, super::diagnose(view, &node)),
        None => without_node(view, host, summary),
    };
    Some(match fallback {
        _ if finding.cause_reason() == REBOOTING => finding,
        Some(Fallback::Takeover(_)) => finding.next(format!("kubus get volumestandby {} --watch", volume.name())),
        // Also if the node's agent still reports: only a user can end this wait.
        Some(Fallback::Standby { obstacle: Some(Obstacle::NotFenced | Obstacle::TooOld), .. }) => {
            finding.next(lost_command(host))
        }
        Some(Fallback::Nothing) => {
            finding.evidence([phrase!("only that host has the data, so bring it back if you can")])
        }
        _ => finding,
    })
}

fn without_node(view: &View, host: &str, summary: Phrase) -> Finding {
    let finding = Finding::unhealthy("VolumeUnavailable", summary).next(lost_command(host));
    if !view.cache.is_routine {
        return finding;
    }
    // For the cluster as a whole, all claims of the node are one problem.
    finding.caused_by(ObjectRef::new(NODE, "", host), phrase!("was deleted, but claims have their data on it"))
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
    let finding = match failed_node.filter(|(_, node)| node.split('.').all(is_dns_label)) {
        Some((_, node)) => finding.caused_by(ObjectRef::new(NODE, "", node), phrase!("is not ready")),
        None => finding,
    };
    match next {
        Some(next) => finding.quoted_next(next),
        None => finding,
    }
}
