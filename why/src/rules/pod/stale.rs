//! Finds ConfigMaps and Secrets that have changed since a running container read them.

use super::config;
use crate::finding::Finding;
use crate::phrase::{Name, phrase};
use crate::report::ObjectRef;
use crate::rules::pods::can_change_template;
use crate::text::{enumerate, has_any};
use crate::typed::{OrEmpty, Pod};
use crate::view::View;
use jiff::Timestamp;
use kubus_proto::history::{Change, Operation};
use kubus_proto::pod::containers;
use serde_json::Value;
use std::collections::BTreeMap;

/// The fields of ConfigMaps and Secrets that hold their keys.
const DATA_FIELDS: [&str; 2] = ["data", "binaryData"];
const STALE: &str = "StaleConfiguration";

pub fn diagnose(view: &View, pod: Pod) -> Option<Finding> {
    // A task may finish with the configuration that it began with.
    if pod.spec.restart_policy.or_empty() != "Always" {
        return None;
    }
    let mut findings = Vec::new();
    for container in containers(pod.spec) {
        let status = pod.statuses().find(|status| status.name == container.name);
        let Some(started) = status.and_then(|status| status.running_since()) else { continue };
        for used in config::uses(pod, container) {
            let mut changes = view.changes(&used.object);
            // The start has only whole seconds.
            changes.retain(|own| own.time.parse::<Timestamp>().is_ok_and(|at| at.as_second() > started.as_second()));
            if changes.first().is_some_and(|last| last.operation == Operation::Delete) {
                let summary = phrase!("is ready, but container {} could not start again", Name(&container.name));
                let undo = used.object.command("undo");
                findings.extend((!used.is_optional).then(|| Finding::missing(summary, used.object).next(undo)));
                continue;
            }
            let mut keys = changed_keys(&changes);
            keys.retain(|key| used.is_read_once && used.key.is_none_or(|wanted| wanted == key));
            findings.extend((!keys.is_empty()).then(|| stale(pod, &container.name, used.object, &keys)));
        }
    }
    Finding::worst(findings)
}

/// The objects whose later changes a pod's running containers do not see, with the start of each such container.
pub fn read_at_start(pod: Pod) -> Vec<(ObjectRef, Timestamp)> {
    let mut all = Vec::new();
    for container in containers(pod.spec) {
        let status = pod.statuses().find(|status| status.name == container.name);
        let Some(started) = status.and_then(|status| status.running_since()) else { continue };
        let uses = config::uses(pod, container).into_iter().filter(|used| used.is_read_once);
        all.extend(uses.map(|used| (used.object, started)));
    }
    all
}

/// Blames old values for the failure of a container that has not been restarted: the fix may be in place already.
pub fn blame(view: &View, pod: Pod, failure: Finding) -> Finding {
    let is_stale = |found: &Finding| found.cause.as_ref().is_some_and(|cause| cause.reason == STALE);
    let Some(found) = failure.is_unhealthy().then(|| diagnose(view, pod)).flatten().filter(is_stale) else {
        return failure;
    };
    // A pod that went on working after the change fails for another reason, unless its password was rotated.
    let changes = found.cause.as_ref().map(|cause| view.changes(&cause.object)).unwrap_or_default();
    let changed = changes.first().and_then(|change| change.time.parse::<Timestamp>().ok());
    let failed = pod.condition("Ready", "False").and_then(|ready| ready.since);
    if changed < failed && !has_any(&failure.errors, super::clues::REJECTED_LOGIN) {
        return failure.possibly(Some(found));
    }
    let summary = phrase!("{}; it {}", failure.phrase(), found.phrase());
    let other = failure.cause.map(|cause| format!("with the old values: {}", cause.message));
    let mut finding = found.evidence(other).evidence(failure.evidence);
    finding.log = failure.log;
    finding.restated(summary)
}

fn stale(pod: Pod, container: &str, object: ObjectRef, keys: &[String]) -> Finding {
    let summary =
        phrase!("runs container {} with old values of {} from {}", Name(container), Name(enumerate(keys)), object);
    let workload = pod.workload();
    let next = match can_change_template(&workload) {
        true => workload.command("rollout restart"),
        false if pod.controller().is_some() => pod.reference().command("delete"),
        false => format!("{} -o yaml | kubus replace --force -f -", pod.reference().command("get")),
    };
    Finding::unhealthy(STALE, summary)
        .caused_by(object, phrase!("has changed since the container started"))
        .evidence(["variables and subPath mounts are read only at the start, so the pod needs a restart"])
        .next(next)
}

/// The keys whose values differ after `changes`, which are newest first. A Secret's masked values always differ.
fn changed_keys(changes: &[Change]) -> Vec<String> {
    let mut values: BTreeMap<String, (&Value, &Value)> = BTreeMap::new();
    for field in changes.iter().flat_map(|change| &change.diff) {
        let Some(rest) = DATA_FIELDS.iter().find_map(|data| field.path.strip_prefix(data)) else { continue };
        let quoted = || serde_json::from_str(rest.strip_prefix('[')?.strip_suffix(']')?).ok();
        if let Some(key) = rest.strip_prefix('.').map(str::to_owned).or_else(quoted) {
            values.entry(key).or_insert((&field.before, &field.after)).0 = &field.before;
        }
    }
    values.into_iter().filter(|(_, (before, after))| before != after).map(|(key, _)| key).collect()
}
