//! Diagnoses Ingresses: their class, annotations, backends, certificates and address.

use super::{CONTROLLER_TIMEOUT_S, service, tls};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::{INGRESS, Kind, View};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kubus_client::stored::from_value;
use kubus_proto::ingress::{CLASS_ANNOTATION, is_served};
use kubus_proto::ingress_annotations::{Effect, unsupported};
use serde_json::Value;

const CLASS: Kind = ("networking.k8s.io/v1", "IngressClass");

pub fn diagnose(view: &View, ingress: &Value) -> Finding {
    let (own, spec) = (ObjectRef::of(ingress), &ingress["spec"]);
    let Ok(typed) = from_value::<Ingress>(ingress) else { return Finding::unknown("cannot be decoded") };
    let addresses = list(&ingress["status"]["loadBalancer"]["ingress"]);
    // The address shows that a controller has taken it, which is enough for users who may not list classes.
    let list_classes = || view.list(CLASS, "", Filter::All);
    let classes = if addresses.is_empty() { list_classes() } else { view.optional(list_classes) };
    let (mut problems, mut notes) = (Vec::new(), Vec::new());
    let typed_classes: Vec<IngressClass> = classes.iter().flatten().filter_map(|c| from_value(c).ok()).collect();
    let class = class_of(ingress);
    if is_served(&typed, &typed_classes) || classes.is_none() && class == kubus_proto::ingress::OWN_CLASS {
        for annotation in unsupported(&typed) {
            if annotation.effect == Effect::Ignored {
                notes.push(annotation.to_string());
            } else {
                let next = format!("{} {}", own.command("annotate"), quoted(&format!("{}-", annotation.key)));
                problems.push(Finding::unhealthy("RouteBlocked", format!("is blocked: {annotation}")).next(next));
            }
        }
        problems.extend(conflict(view, ingress));
    } else if !class.is_empty() && classes.is_some_and(|all| !all.iter().any(|other| name(other) == class)) {
        let finding = Finding::missing("is served by no controller", ObjectRef::new(CLASS, "", class));
        // Some controllers match the legacy annotation without an IngressClass.
        problems.extend((addresses.is_empty() || spec["ingressClassName"].is_string()).then_some(finding));
    }
    let default = spec.get("defaultBackend").map(|backend| ("unmatched requests".to_owned(), backend));
    let mut checked = Vec::new();
    for (route, backend) in paths(ingress).map(|(route, path)| (route, &path["backend"])).chain(default) {
        let Some(service) = backend.get("service") else {
            view.skip(format!("the resource backend of {route}"));
            continue;
        };
        if !checked.contains(&service) {
            checked.push(service);
            let port = service["port"].get("number").unwrap_or(&service["port"]["name"]);
            let summary = format!("cannot serve {route}");
            problems.extend(service::backend(view, &own.namespace, text(&service["name"]), port, &summary));
        }
    }
    for entry in list(&spec["tls"]) {
        let hosts: Vec<&str> = list(&entry["hosts"]).iter().map(text).collect();
        let secret = entry["secretName"].as_str();
        problems.extend(secret.and_then(|secret| tls::problem(view, &own.namespace, secret, &hosts)));
    }
    if addresses.is_empty() {
        let health = view.overdue(created(ingress), CONTROLLER_TIMEOUT_S);
        let finding = Finding::new(health, "NoAddress", "has no address: no Ingress controller has published one");
        problems.push(finding.next("kubus get ingressclasses"));
    }
    let shown: Vec<&str> = addresses.iter().filter_map(|at| at["ip"].as_str().or(at["hostname"].as_str())).collect();
    let healthy = || Finding::healthy(format!("is served at {}, and its backends are ready", enumerate(&shown)));
    Finding::worst(problems).unwrap_or_else(healthy).evidence(notes)
}

fn class_of(ingress: &Value) -> &str {
    ingress["spec"]["ingressClassName"].as_str().unwrap_or(text(&ingress["metadata"]["annotations"][CLASS_ANNOTATION]))
}

/// Each path with its host and path as text.
fn paths(ingress: &Value) -> impl Iterator<Item = (String, &Value)> {
    list(&ingress["spec"]["rules"]).iter().flat_map(|rule| {
        let host = rule["host"].as_str().unwrap_or("*");
        list(&rule["http"]["paths"]).iter().map(move |path| (format!("{host}{}", text(&path["path"])), path))
    })
}

/// An older Ingress that has one of the same paths, and so gets its requests.
fn conflict(view: &View, ingress: &Value) -> Option<Finding> {
    let order = |ingress: &Value| (time(created(ingress)), ObjectRef::of(ingress));
    let all = view.optional(|| {
        view.list(INGRESS, "", Filter::All).or_else(|| view.list(INGRESS, namespace(ingress), Filter::All))
    })?;
    let hosts: Vec<&Value> = list(&ingress["spec"]["rules"]).iter().map(|rule| &rule["host"]).collect();
    let shares_host = |other: &Value| list(&other["spec"]["rules"]).iter().any(|rule| hosts.contains(&&rule["host"]));
    let is_rival =
        |other: &&Value| shares_host(other) && class_of(other) == class_of(ingress) && order(other) < order(ingress);
    all.into_iter().filter(is_rival).find_map(|other| {
        let is_taken = |(route, path): &(String, &Value)| {
            let is_same_target =
                |theirs: &Value| namespace(other) == namespace(ingress) && theirs["backend"] == path["backend"];
            paths(other).any(|(taken, theirs)| {
                taken == *route && theirs["pathType"] == path["pathType"] && !is_same_target(theirs)
            })
        };
        let (route, _) = paths(ingress).find(is_taken)?;
        let summary = format!(
            "does not get {route}: the older {} in {} has the same path",
            ObjectRef::of(other),
            namespace(other)
        );
        Some(Finding::unhealthy("PathConflict", summary).next("kubus get ingresses -A"))
    })
}
