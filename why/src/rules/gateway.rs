//! Diagnoses the Gateway API: routes, and the Gateways that they attach to.

use super::{CONTROLLER_TIMEOUT_S, acme, conditions, diagnose, follow, requests, service, tls};
use crate::finding::Finding;
use crate::object::{Object, conditions_in};
use crate::phrase::{Name, Phrase, phrase};
use crate::view::{Kind, Lookup, View};
use kubus_proto::json::{items, list, text};
use serde_json::Value;

pub const GROUP: &str = "gateway.networking.k8s.io";
pub const GATEWAY: Kind = ("gateway.networking.k8s.io/v1", "Gateway");
const CLASS: Kind = ("gateway.networking.k8s.io/v1", "GatewayClass");

/// The namespace that a reference of `holder` points to.
fn namespace_of<'a>(reference: &'a Value, holder: &'a Object) -> &'a str {
    reference["namespace"].as_str().unwrap_or(holder.namespace())
}

fn is_kind(reference: &Value, default: &str) -> bool {
    reference["kind"].as_str().is_none_or(|kind| kind == default)
}

/// An object whose controller has not reported on its current generation.
fn unprocessed(view: &View, object: &Object, summary: Phrase) -> Finding {
    Finding::new(view.overdue(object.created(), CONTROLLER_TIMEOUT_S), "NotObserved", summary)
}

/// What is wrong with the certificates of a Gateway's or a ListenerSet's listeners.
pub fn certificate_problems(view: &View, owner: &Object) -> Vec<Finding> {
    let mut problems = Vec::new();
    for listener in list(&owner.json["spec"]["listeners"]) {
        let hosts = Vec::from_iter(listener["hostname"].as_str().filter(|host| !host.starts_with('*')));
        let references = list(&listener["tls"]["certificateRefs"]);
        // With several certificates, each covers some of the hosts.
        let hosts = if references.len() == 1 { &hosts[..] } else { &[] };
        let secrets = references.iter().filter(|reference| is_kind(reference, "Secret"));
        let mut symptoms =
            secrets.filter_map(|secret| tls::problem(view, namespace_of(secret, owner), text(&secret["name"]), hosts));
        if acme::is_requested(&listener["tls"]["options"]) {
            let secret = references.first().map_or("", |secret| text(&secret["name"]));
            problems.extend(acme::problem(view, owner, secret, symptoms.next()));
        }
        problems.extend(symptoms);
    }
    problems
}

pub fn gateway(view: &View, gateway: &Object) -> Finding {
    let class = view.get(CLASS, "", text(&gateway.json["spec"]["gatewayClassName"]));
    let mut problems = Vec::from_iter(follow(view, class, "is served by no controller"));
    problems.extend(certificate_problems(view, gateway));
    for listener in list(&gateway.json["status"]["listeners"]) {
        let subject = format!("has the listener {}, which ", text(&listener["name"]));
        problems.extend(conditions::problems(view, listener, &subject));
    }
    problems.extend(conditions::problems(view, &gateway.json["status"], ""));
    Finding::worst(problems).unwrap_or_else(|| match gateway.condition("Programmed", "True") {
        Some(_) => Finding::healthy("is accepted and programmed"),
        None => unprocessed(view, gateway, phrase!("has not been programmed by its controller")),
    })
}

pub fn route(view: &View, route: &Object) -> Finding {
    let parents = list(&route.json["spec"]["parentRefs"]);
    let mut problems = Vec::new();
    if parents.is_empty() {
        let finding = Finding::unhealthy("NoParent", phrase!("gets no traffic: it has no parentRefs"));
        problems.push(finding.next(route.reference().command("edit")));
    }
    let mut reported = Vec::new();
    for parent in parents {
        let is_same = |status: &&Value| {
            let other = &status["parentRef"];
            ["name", "sectionName", "port"].iter().all(|field| other[field] == parent[field])
                && namespace_of(other, route) == namespace_of(parent, route)
        };
        let status = items(&route.json["status"]["parents"]).find(is_same).unwrap_or(&Value::Null);
        if is_kind(parent, "Gateway") {
            let is_accepted = conditions_in(status).any(|found| found.kind == "Accepted" && found.status == "True");
            problems.extend(parent_problem(view, route, parent, is_accepted));
        }
        // A mesh's controller need not report on the routes of a Service.
        let is_of_mesh = parent["kind"] == "Service";
        let parent = text(&parent["name"]);
        reported.extend(conditions::problems(view, status, &format!("is attached to {parent}, where it ")));
        if is_of_mesh && conditions_in(status).next().is_none() {
            view.skip(format!("whether a mesh applies it to service/{parent}"));
        } else if conditions_in(status).next().is_none() {
            reported.push(unprocessed(
                view,
                route,
                phrase!("has not been accepted by the controller of {}", Name(parent)),
            ));
        }
    }
    let backends = items(&route.json["spec"]["rules"]).flat_map(|rule| list(&rule["backendRefs"]));
    for backend in backends.filter(|backend| backend["weight"] != 0) {
        let name = text(&backend["name"]);
        if is_kind(backend, "Service") {
            let summary = format!("cannot reach its backend {name}");
            problems.extend(service::backend(
                view,
                namespace_of(backend, route),
                name,
                service::port_in(backend),
                &summary,
            ));
        } else {
            view.skip(format!("the backend {name}, which is not a Service"));
        }
    }
    // The controller's conditions come last, because the references above name the cause more exactly.
    problems.extend(reported);
    Finding::worst(problems).unwrap_or_else(|| {
        requests::of_route(view, &route.reference(), Finding::healthy("is accepted, and its backends are ready"))
    })
}

fn parent_problem(view: &View, route: &Object, parent: &Value, is_accepted: bool) -> Option<Finding> {
    let summary = format!("gets no traffic from gateway/{}", text(&parent["name"]));
    let gateway = match view.get(GATEWAY, namespace_of(parent, route), text(&parent["name"])) {
        Lookup::Found(gateway) => gateway,
        other => return follow(view, other, &summary),
    };
    // A failure of another listener does not affect this route.
    let section = &parent["sectionName"];
    let mut listeners =
        items(&gateway.json["status"]["listeners"]).filter(|l| section.is_null() || l["name"] == *section);
    let has_listener = listeners.any(|listener| conditions::problems(view, listener, "").is_empty());
    if is_accepted && has_listener && gateway.has_condition("Programmed") {
        return None;
    }
    Some(diagnose(view, gateway)).filter(Finding::is_problem).map(|inner| Finding::through(summary, inner))
}
