//! Diagnoses objects that are being deleted: what they are waiting for.

use super::conditions::DEPENDENTS;
use super::{diagnose as diagnose_any, follow, pods, storage};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::json::*;
use crate::report::{ObjectRef, group_of};
use crate::view::*;
use kubus_proto::kinds;
use kubus_proto::storage::VOLUME_PROTECTION;
use serde_json::{Value, json};

/// How long a deletion may take beyond its grace period, in seconds.
const DELETION_TIMEOUT_S: i64 = 10;
/// The most remaining objects of one kind that are diagnosed.
const REMAINING_LIMIT: usize = 4;
/// The conditions with which the namespace controller reports its own failures.
const NAMESPACE_FAILURES: [&str; 2] = ["NamespaceDeletionDiscoveryFailure", "NamespaceDeletionContentFailure"];

pub fn active_namespace(_: &View, namespace: &Value) -> Finding {
    Finding::healthy("is active").next(format!("kubus why -n {}    # checks its contents", quoted(name(namespace))))
}

pub fn diagnose(view: &View, object: &Value) -> Finding {
    let (own, metadata) = (ObjectRef::of(object), &object["metadata"]);
    let health = view.overdue(&metadata["deletionTimestamp"], DELETION_TIMEOUT_S);
    let finalizers: Vec<&str> = list(&metadata["finalizers"]).iter().map(text).collect();
    let is_in_grace = view.age(&metadata["deletionTimestamp"]) < 0;
    if own.kind == "Pod" && (finalizers.is_empty() || is_in_grace && !pods::is_finished(object)) {
        let (node, grace) = (text(&object["spec"]["nodeName"]), number(&metadata["deletionGracePeriodSeconds"]));
        let summary = format!("is terminating: {node} must stop its containers (grace period {grace} s)");
        let events = view.events(object);
        return Finding::new(health, "Terminating", summary)
            .evidence(last_event(&events, &["FailedPreStopHook", "FailedUnmount", "FailedKillPod"]).map(message))
            .evidence(
                (!finalizers.is_empty()).then(|| format!("it also has the finalizers {}", enumerate(&finalizers))),
            );
    }
    let contents = (own.kind == "Namespace").then(|| namespace_contents(view, object)).flatten();
    if let Some(mut finding) = contents.or_else(|| finalizers.iter().find_map(|name| blocker(view, object, name))) {
        finding.health = finding.health.min(health);
        return finding;
    }
    let Some((first, rest)) = finalizers.split_first() else {
        let held: Vec<&str> = list(&object["spec"]["finalizers"]).iter().map(text).collect();
        let conditions = list(&object["status"]["conditions"]).iter().filter(|condition| condition["status"] == "True");
        return Finding::new(health, "Terminating", "is terminating")
            .evidence((!held.is_empty()).then(|| format!("its spec has the finalizers {}", enumerate(&held))))
            .evidence(conditions.map(message));
    };
    let patch = quoted(&json!({"metadata": {"finalizers": rest}}).to_string());
    let summary = format!("is terminating: no controller has removed its finalizer {}", finalizers.join(", "));
    Finding::new(health, "FinalizerPending", summary)
        .evidence([format!("removing {first} by hand skips its cleanup; first check that its controller is running")])
        .next(format!("{} --type=merge -p {patch}", own.command("patch")))
}

/// What one of Kubernetes' own finalizers is waiting for.
fn blocker(view: &View, object: &Value, finalizer: &str) -> Option<Finding> {
    let summary = format!("is terminating: its finalizer {finalizer} is waiting");
    let spec = &object["spec"];
    let user = match finalizer {
        "kubernetes.io/pvc-protection" => {
            *storage::consumers(view, object)?.iter().find(|pod| pod["spec"]["nodeName"].is_string())?
        }
        VOLUME_PROTECTION => {
            let claim = &spec["claimRef"];
            view.get(CLAIM, claim["namespace"].as_str()?, text(&claim["name"])).found()?
        }
        "foregroundDeletion" => {
            let owned = DEPENDENTS.map(|kind| view.list(kind, namespace(object), Filter::Owner(uid(object).into())));
            return remaining(view, owned.into_iter().flatten().flatten().collect(), &summary);
        }
        "customresourcecleanup.apiextensions.k8s.io" => {
            let api_version = format!("{}/{}", text(&spec["group"]), text(&spec["versions"][0]["name"]));
            return remaining(
                view,
                view.list((&api_version, text(&spec["names"]["kind"])), "", Filter::All)?,
                &summary,
            );
        }
        _ => return None,
    };
    if is_deleting(user) {
        return follow(view, Lookup::Found(user), &summary);
    }
    let next = if user["kind"] == "Pod" { pods::workload_of(user) } else { ObjectRef::of(user) }.command("describe");
    Some(Finding::unhealthy("InUse", summary).caused_by(ObjectRef::of(user), "still uses it").next(next))
}

/// The worst of the objects that must go first.
fn remaining(view: &View, objects: Vec<&Value>, summary: &str) -> Option<Finding> {
    let deleting = objects.into_iter().filter(|object| is_deleting(object)).take(REMAINING_LIMIT);
    let worst = deleting.map(|object| diagnose_any(view, object)).min_by_key(|found| std::cmp::Reverse(found.health));
    worst.filter(Finding::is_problem).map(|inner| Finding::through(summary, inner))
}

fn namespace_contents(view: &View, namespace: &Value) -> Option<Finding> {
    let summary = "is terminating: it is not empty yet";
    // "Some resources are remaining: configmaps. has 1 resource instances, widgets.example.com has 2 …"
    let left = condition(namespace, "NamespaceContentRemaining", "True").map(message);
    let resources = left.and_then(|left| left.split_once(": ")).into_iter().flat_map(|(_, all)| all.split(", "));
    let mut findings = Vec::new();
    for (plural, group) in resources.filter_map(|entry| entry.split(' ').next()?.split_once('.')) {
        let kind = kinds::by_plural(group, plural).map(|row| (row.api_version(), row.kind.to_owned())).or_else(|| {
            let custom =
                view.custom_kinds()?.iter().find(|k| k.plural == plural && group_of(&k.api_version) == group)?;
            Some((custom.api_version.clone(), custom.kind.clone()))
        });
        let objects =
            kind.and_then(|(api_version, kind)| view.list((&api_version, &kind), name(namespace), Filter::All));
        findings.extend(remaining(view, objects.unwrap_or_default(), summary));
    }
    let failures = NAMESPACE_FAILURES.iter().filter_map(|kind| condition(namespace, kind, "True"));
    findings.extend(
        failures.map(|failure| {
            Finding::unhealthy(text(&failure["reason"]), format!("is terminating: {}", message(failure)))
        }),
    );
    Some(Finding::worst(findings)?.evidence(left))
}
