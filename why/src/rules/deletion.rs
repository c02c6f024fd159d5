//! Diagnoses objects that are being deleted: what they are waiting for.

use super::conditions::DEPENDENTS;
use super::{diagnose as diagnose_any, follow, storage};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::object::Object;
use crate::phrase::{Name, phrase};
use crate::report::group_of;
use crate::text::{enumerate, quoted};
use crate::typed::{Claim, Event, OrEmpty, Pod, Volume};
use crate::view::*;
use kubus_proto::json::{items, text};
use kubus_proto::kinds;
use kubus_proto::storage::VOLUME_PROTECTION;
use serde_json::json;

/// How long a deletion may take beyond its grace period, in seconds.
const DELETION_TIMEOUT_S: i64 = 10;
/// The most remaining objects of one kind that are diagnosed.
const REMAINING_LIMIT: usize = 4;
/// The conditions with which the namespace controller reports its own failures.
const NAMESPACE_FAILURES: [&str; 2] = ["NamespaceDeletionDiscoveryFailure", "NamespaceDeletionContentFailure"];

pub fn active_namespace(namespace: &Object) -> Finding {
    Finding::healthy("is active").next(format!("kubus why -n {}    # checks its contents", quoted(namespace.name())))
}

pub fn diagnose(view: &View, object: &Object) -> Finding {
    let (own, finalizers) = (object.reference(), object.finalizers());
    let health = view.overdue(object.deleted(), DELETION_TIMEOUT_S);
    let is_in_grace = view.age(object.deleted()) < 0;
    if let Some(pod) = Pod::of(object)
        && (finalizers.is_empty() || is_in_grace && !pod.is_finished())
    {
        let (node, grace) = (pod.node(), pod.whole.metadata.deletion_grace_period_seconds.unwrap_or(0));
        let summary = format!("is terminating: {node} must stop its containers (grace period {grace} s)");
        let events = view.events(object);
        return Finding::new(health, "Terminating", summary)
            .evidence(
                Event::last(&events, &["FailedPreStopHook", "FailedUnmount", "FailedKillPod"])
                    .map(|found| found.message),
            )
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
        let held: Vec<&str> = items(&object.json["spec"]["finalizers"]).map(text).collect();
        let conditions = object.conditions().filter(|condition| condition.status == "True");
        return Finding::new(health, "Terminating", "is terminating")
            .evidence((!held.is_empty()).then(|| format!("its spec has the finalizers {}", enumerate(&held))))
            .evidence(conditions.map(|found| found.message));
    };
    let patch = quoted(&json!({"metadata": {"finalizers": rest}}).to_string());
    let summary = phrase!("is terminating: no controller has removed its finalizer {}", Name(finalizers.join(", ")));
    Finding::new(health, "FinalizerPending", summary)
        .evidence([format!("removing {first} by hand skips its cleanup; first check that its controller is running")])
        .next(format!("{} --type=merge -p {patch}", own.command("patch")))
}

/// What one of Kubernetes' own finalizers is waiting for.
fn blocker(view: &View, object: &Object, finalizer: &str) -> Option<Finding> {
    let summary = format!("is terminating: its finalizer {finalizer} is waiting");
    let user = match finalizer {
        "kubernetes.io/pvc-protection" => {
            storage::consumers(view, Claim::of(object)?)?.iter().find(|pod| !pod.node().is_empty())?.object
        }
        VOLUME_PROTECTION => {
            let claim = Volume::of(object)?.spec.claim_ref.as_ref()?;
            view.get(CLAIM, claim.namespace.as_ref()?, claim.name.or_empty()).found()?
        }
        "foregroundDeletion" => {
            let owned = DEPENDENTS.map(|kind| view.list(kind, object.namespace(), Filter::Owner(object.uid().into())));
            return remaining(view, owned.into_iter().flatten().flatten().collect(), &summary);
        }
        "customresourcecleanup.apiextensions.k8s.io" => {
            let spec = &object.json["spec"];
            let api_version = format!("{}/{}", text(&spec["group"]), text(&spec["versions"][0]["name"]));
            return remaining(
                view,
                view.list((&api_version, text(&spec["names"]["kind"])), "", Filter::All)?,
                &summary,
            );
        }
        _ => return None,
    };
    if user.is_deleting() {
        return follow(view, Lookup::Found(user), &summary);
    }
    if Pod::of(user).is_some_and(|pod| pod.is_finished()) {
        let predicate = "has finished, but holds the claim until it is deleted";
        let finding = Finding::unhealthy("InUse", summary).caused_by(user.reference(), predicate);
        return Some(finding.next(user.reference().command("delete")));
    }
    let next = Pod::of(user).map_or_else(|| user.reference(), Pod::workload).command("describe");
    Some(Finding::unhealthy("InUse", summary).caused_by(user.reference(), "still uses it").next(next))
}

/// The worst of the objects that must go first.
fn remaining(view: &View, objects: Vec<&Object>, summary: &str) -> Option<Finding> {
    let deleting = objects.into_iter().filter(|object| object.is_deleting()).take(REMAINING_LIMIT);
    let worst = deleting.map(|object| diagnose_any(view, object)).min_by_key(|found| std::cmp::Reverse(found.health));
    worst.filter(Finding::is_problem).map(|inner| Finding::through(summary, inner))
}

fn namespace_contents(view: &View, namespace: &Object) -> Option<Finding> {
    let summary = "is terminating: it is not empty yet";
    // "Some resources are remaining: configmaps. has 1 resource instances, widgets.example.com has 2 …"
    let left = namespace.condition("NamespaceContentRemaining", "True").map(|found| found.message);
    let resources = left.and_then(|left| left.split_once(": ")).into_iter().flat_map(|(_, all)| all.split(", "));
    let mut findings = Vec::new();
    for (plural, group) in resources.filter_map(|entry| entry.split(' ').next()?.split_once('.')) {
        let kind = kinds::by_plural(group, plural).map(|row| (row.api_version(), row.kind.to_owned())).or_else(|| {
            let custom =
                view.custom_kinds()?.iter().find(|k| k.plural == plural && group_of(&k.api_version) == group)?;
            Some((custom.api_version.clone(), custom.kind.clone()))
        });
        let objects =
            kind.and_then(|(api_version, kind)| view.list((&api_version, &kind), namespace.name(), Filter::All));
        findings.extend(remaining(view, objects.unwrap_or_default(), summary));
    }
    let failures = NAMESPACE_FAILURES.iter().filter_map(|kind| namespace.condition(kind, "True"));
    findings.extend(
        failures.map(|failure| Finding::unhealthy(failure.reason, format!("is terminating: {}", failure.message))),
    );
    Some(Finding::worst(findings)?.evidence(left))
}
