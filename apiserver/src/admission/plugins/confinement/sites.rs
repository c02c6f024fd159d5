//! Keeps a confined namespace from taking the requests of other sites, and from publishing what is not its own.

use super::hosts::{self, Conflict, Site};
use super::{binds_caller, refusal};
use crate::admission::Request;
use crate::admission::plugin::Output;
use crate::objects::{decode_stored, list, name_of, namespace_of};
use crate::webhook::cache::Stop;
use k8s_openapi::api::networking::v1::IngressClass;
use kubus_api::acme::DomainOwners;
use kubus_proto::gateway_api::GROUP;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{ingress, ingress_class, namespace, service};
use kubus_proto::{ApiError, CONFINED_LABEL, typed};
use kubus_storage::state::{Key, State};
use serde_json::Value;

/// The group, resource and kind of the objects that name hosts.
const KINDS: [(&str, &str, &str); 6] = [
    ("networking.k8s.io", "ingresses", "Ingress"),
    (GROUP, "gateways", "Gateway"),
    (GROUP, "listenersets", "ListenerSet"),
    (GROUP, "httproutes", "HTTPRoute"),
    (GROUP, "grpcroutes", "GRPCRoute"),
    (GROUP, "tlsroutes", "TLSRoute"),
];

pub fn refuse_foreign_host(request: &Request<'_>, object: &Value, _: &mut Output) -> Result<(), Stop> {
    let row = request.row();
    let found = KINDS.into_iter().find(|(group, plural, _)| *group == row.group && *plural == row.plural);
    let Some((_, _, kind)) = found else { return Ok(()) };
    let name = namespace_of(object);
    if !request.path.subresource.is_empty() || routes_alike(object, request.old) || !binds_caller(request, name) {
        return Ok(());
    }
    let site = Site { kind, object: object.clone() };
    hosts::check(&site, &stored_sites(request.state)?, &domain_owners(request.state)).map_err(|conflict| {
        request.forbidden(object, &format!("the namespace {name} is confined, and {}", describe(&conflict, name)))
    })
}

/// The users of a newly confined namespace would get the requests that its objects already take.
pub fn refuse_shared_host(request: &Request<'_>, namespace: &Value, _: &mut Output) -> Result<(), Stop> {
    let has_label = |namespace: &Value| namespace["metadata"]["labels"][CONFINED_LABEL] == "true";
    if !has_label(namespace) || has_label(request.old) {
        return Ok(());
    }
    let name = name_of(namespace);
    let stored = stored_sites(request.state)?;
    let owners = domain_owners(request.state);
    for site in stored.iter().filter(|site| namespace_of(&site.object) == name) {
        if let Err(conflict) = hosts::check(site, &stored, &owners) {
            let subject = format!("{} {}", site.kind, name_of(&site.object));
            let why = format!("it cannot be confined until its {subject} is changed: {}", describe(&conflict, name));
            return Err(request.forbidden(namespace, &why));
        }
    }
    Ok(())
}

fn describe(conflict: &Conflict, namespace: &str) -> String {
    match conflict {
        Conflict::NoHost => conflict.to_string(),
        Conflict::Taken(_) | Conflict::CatchAll(_) => {
            format!("{conflict}; an administrator can add DOMAIN={namespace} to acme-domain-owners")
        }
    }
}

/// An object that already shares a host can still get labels, and lose its finalizers.
fn routes_alike(new: &Value, old: &Value) -> bool {
    new["spec"] == old["spec"] && controller_annotations(new).eq(controller_annotations(old))
}

fn controller_annotations(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let all = object["metadata"]["annotations"].as_object().into_iter().flatten();
    all.filter(|(key, _)| key.contains("ingress") || key.starts_with("kubus.io/"))
}

fn stored_sites(state: &State) -> Result<Vec<Site>, ApiError> {
    let mut sites = Vec::new();
    for (group, plural, kind) in KINDS {
        for (_, stored) in state.scan(&format!("{group}/{plural}"), None, None) {
            sites.push(Site { kind, object: decode_stored(&stored.load())? });
        }
    }
    Ok(sites)
}

fn domain_owners(state: &State) -> DomainOwners {
    let published = |class: &Value| DomainOwners::published_in(&typed::from_value::<IngressClass>(class).ok()?);
    list(&ingress_class::ROW, "", state).iter().find_map(published).unwrap_or_default()
}

/// Where an ExternalName Service leads.
#[derive(PartialEq, Eq)]
enum Target {
    OwnNamespace,
    OtherNamespace,
    /// The Ingress controller resolves it on its host, so it may be the address of any Service or pod as well.
    Outside,
}

/// Reads the name as the Ingress controller does. `None` for another type of Service.
fn target(service: &Value, state: &State) -> Option<Target> {
    if service["spec"]["type"] != "ExternalName" {
        return None;
    }
    let host = text(&service["spec"]["externalName"]).trim_end_matches('.');
    let qualified = host.strip_suffix(".svc.cluster.local").or_else(|| host.strip_suffix(".svc"));
    let (_, name) = qualified.unwrap_or(host).split_once('.').unwrap_or_default();
    Some(if name == namespace_of(service) {
        Target::OwnNamespace
    } else if qualified.is_some() || state.get(&Key::new(namespace::ROW.resource_key(), "", name)).is_some() {
        Target::OtherNamespace
    } else {
        Target::Outside
    })
}

/// The names of the Services that an Ingress publishes.
fn backends(ingress: &Value) -> impl Iterator<Item = &str> {
    let paths = items(&ingress["spec"]["rules"]).flat_map(|rule| items(&rule["http"]["paths"]));
    let all = paths.map(|path| &path["backend"]).chain([&ingress["spec"]["defaultBackend"]]);
    all.filter_map(|backend| backend["service"]["name"].as_str())
}

pub fn refuse_external_backend(request: &Request<'_>, ingress: &Value, _: &mut Output) -> Result<(), Stop> {
    let name = namespace_of(ingress);
    if routes_alike(ingress, request.old) || !binds_caller(request, name) {
        return Ok(());
    }
    for backend in backends(ingress) {
        let Some(stored) = request.state.get(&Key::new(service::ROW.resource_key(), name, backend)) else { continue };
        if target(&decode_stored(stored)?, request.state).is_some_and(|target| target != Target::OwnNamespace) {
            let why = format!("the ExternalName Service {backend} would publish a server outside it");
            return Err(refusal(request, ingress, name, &why));
        }
    }
    Ok(())
}

pub fn refuse_external_name(request: &Request<'_>, service: &Value, _: &mut Output) -> Result<(), Stop> {
    let name = namespace_of(service);
    let Some(target) = target(service, request.state) else { return Ok(()) };
    if service["spec"] == request.old["spec"] || !binds_caller(request, name) {
        return Ok(());
    }
    let is_published = || {
        let ingresses = list(&ingress::ROW, name, request.state);
        ingresses.iter().flat_map(backends).any(|backend| backend == name_of(service))
    };
    let why = match target {
        // Also without an Ingress, because one that is created at the same moment is not in this state yet.
        Target::OtherNamespace => "spec.externalName would let an Ingress publish another namespace's Service",
        Target::Outside if is_published() => "an Ingress would publish the server in spec.externalName",
        Target::Outside | Target::OwnNamespace => return Ok(()),
    };
    Err(refusal(request, service, name, why))
}
