//! Looks for what a dangling reference probably means: a similar name, another kind, or another namespace.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::report::ObjectRef;
use crate::text::{enumerate, is_similar};
use crate::typed::OrEmpty;
use crate::view::*;
use crate::workload::Workload;
use k8s_openapi::api::core::v1;
use kubus_proto::selector::Selector;

pub fn add(view: &View, finding: Finding) -> Finding {
    let lines = view.optional(|| match &finding.cause {
        // These lists are too large to read at each evaluation of the cluster, and name other tenants' objects.
        _ if view.cache.is_routine => Vec::new(),
        Some(cause) if cause.is_missing() => of_missing(view, &cause.object),
        Some(cause) if cause.reason == "SelectorMatchesNoPods" && cause.object.kind == "Service" => {
            Vec::from_iter(of_selector(view, &cause.object))
        }
        _ => Vec::new(),
    });
    finding.evidence(lines)
}

fn of_missing(view: &View, missing: &ObjectRef) -> Vec<String> {
    let ObjectRef { api_version, kind, namespace, name } = missing;
    let list = |namespace: &str| view.list((api_version, kind), namespace, Filter::Metadata).unwrap_or_default();
    let mut lines = Vec::new();
    let siblings: Vec<&str> =
        list(namespace).into_iter().map(|object| object.name()).filter(|other| other != name).collect();
    let similar: Vec<&&str> = siblings.iter().filter(|other| is_similar(other, name)).collect();
    if !similar.is_empty() {
        lines.push(format!("a {kind} with a name like {name} exists: {}", enumerate(&similar)));
    } else if !siblings.is_empty() && (kind.ends_with("Class") || kind == "Service") {
        lines.push(format!("the {kind} names that exist are {}", enumerate(&siblings)));
    }
    let confused: &[Kind] = match kind.as_str() {
        "Secret" => &[CONFIG_MAP],
        "ConfigMap" => &[SECRET],
        "Service" => &[DEPLOYMENT, STATEFUL_SET, POD],
        "PersistentVolumeClaim" => &[VOLUME],
        "Deployment" => &[STATEFUL_SET],
        "StatefulSet" => &[DEPLOYMENT],
        "Role" => &[(super::access::RBAC, "ClusterRole")],
        _ => &[],
    };
    let others: Vec<_> = confused.iter().filter_map(|other| view.get(*other, namespace, name).found()).collect();
    lines.extend(
        others.first().map(|other| format!("{} exists, but the name must be that of a {kind}", other.reference())),
    );
    let twins = list("").into_iter().filter(|object| object.name() == name && object.namespace() != namespace);
    let places: Vec<&str> = twins.map(|object| object.namespace()).collect();
    if let Some(first) = places.first().filter(|_| !namespace.is_empty()) {
        let advice = match kind.as_str() {
            "Service" => format!("pods reach it as {name}.{first}, and an Ingress only from that namespace"),
            _ => format!("the reference means the namespace {namespace}"),
        };
        lines.push(format!("{missing} exists in the namespace {}; {advice}", enumerate(&places)));
    }
    lines
}

fn of_selector(view: &View, service: &ObjectRef) -> Option<String> {
    let found = view.get_of::<v1::Service>(&service.namespace, &service.name).found()?;
    let selector = Selector::from_map(found.spec.selector.or_empty());
    let local = view.list_of::<k8s_openapi::api::apps::v1::Deployment>(&service.namespace, Filter::All)?;
    if let Some(labelled) =
        local.iter().find(|deployment| selector.matches(deployment.whole.metadata.labels.or_empty()))
    {
        return Some(format!("{} has these labels itself, but its pod template does not", labelled.reference()));
    }
    // With workloads beside it, the selector is more likely to be wrong than the namespace.
    let all = local.is_empty().then(|| view.list(DEPLOYMENT, "", Filter::All))??;
    let remote = all.into_iter().filter_map(Workload::of).find(|workload| selector.matches(workload.pod_labels()))?;
    Some(format!(
        "{} in the namespace {} has such pods, but a Service selects only in its own",
        remote.reference(),
        remote.namespace()
    ))
}
