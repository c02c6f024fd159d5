//! Confinement: keeps true what `kubus create kubeconfig` checked, and closes the ways to the hosts that are not pods.
//! It applies to the namespaces with the label `kubus.io/confined=true`.

mod hosts;
mod sites;

use crate::admission::Request;
use crate::admission::plugin::{ANY_RESOURCE, CREATE_OR_UPDATE, Hook, Output, Plugin, Resource, Step, UPDATE};
use crate::authorize::Attributes;
use crate::authorize::components::Role;
use crate::objects::{decode_stored, list, name_of, namespace_of};
use crate::webhook::cache::Stop;
use k8s_openapi::api::rbac::v1::{PolicyRule, Subject};
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{
    cluster_role, cluster_role_binding, ingress, namespace, persistent_volume, role, role_binding, service,
};
use kubus_proto::{CONFINED_LABEL, ENFORCE_LABEL, typed};
use kubus_storage::SelectableRef;
use kubus_storage::state::{Key, Object, State};
use kubus_validation::admission::confinement::{is_account_of, leads_out};
use kubus_validation::admission::pod_security::enforces_weaker_version;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
const BINDINGS: &[Resource] = &[(&role_binding::ROW, ""), (&cluster_role_binding::ROW, "")];
const ROLES: &[Resource] = &[(&role::ROW, ""), (&cluster_role::ROW, "")];

pub static CONFINEMENT: Plugin = Plugin::new(
    "Confinement",
    &[
        Hook::on(CREATE_OR_UPDATE, &[(&namespace::ROW, "")], Step::Validate(keep_level)),
        Hook::on(UPDATE, &[(&namespace::ROW, "")], Step::Validate(sites::refuse_shared_host)),
        Hook::on(CREATE_OR_UPDATE, &[(&service::ROW, "")], Step::Validate(refuse_external_ips)),
        Hook::on(CREATE_OR_UPDATE, &[(&service::ROW, "")], Step::Validate(sites::refuse_external_name)),
        Hook::on(CREATE_OR_UPDATE, &[(&ingress::ROW, "")], Step::Validate(sites::refuse_external_backend)),
        // Gateway API's kinds are custom resources, which have no static row.
        Hook::on(CREATE_OR_UPDATE, ANY_RESOURCE, Step::Validate(sites::refuse_foreign_host)),
        Hook::on(UPDATE, &[(&persistent_volume::ROW, "")], Step::Validate(refuse_host_volume)),
        Hook::on(CREATE_OR_UPDATE, BINDINGS, Step::Validate(check_binding)),
        Hook::on(CREATE_OR_UPDATE, ROLES, Step::Validate(check_role)),
    ],
);

fn has_label(namespace: &Arc<Object>) -> bool {
    SelectableRef::of(namespace).label(CONFINED_LABEL) == Some("true")
}

fn is_confined(name: &str, state: &State) -> bool {
    state.get(&Key::new(namespace::ROW.resource_key(), "", name)).is_some_and(has_label)
}

/// Whether the namespace `name` is confined, and the caller could not change that.
fn binds_caller(request: &Request<'_>, name: &str) -> bool {
    let lift = Attributes { verb: "patch", resource: "namespaces", namespace: name, name, ..Attributes::default() };
    is_confined(name, request.state) && !request.may(&lift)
}

fn confined_namespaces(state: &State) -> Vec<String> {
    let resource = namespace::ROW.resource_key();
    let confined = state.list(&resource, None, None).filter(|(_, stored)| has_label(stored));
    confined.map(|(key, _)| key.name.to_string()).collect()
}

fn refusal(request: &Request<'_>, object: &Value, namespace: &str, why: &str) -> Stop {
    let message = format!(
        "the namespace {namespace} is confined, and {why}. If its users are trusted with the hosts, an administrator \
         can run: kubus label namespace {namespace} {CONFINED_LABEL}-"
    );
    request.forbidden(object, &message)
}

fn keep_level(request: &Request<'_>, namespace: &Value, _: &mut Output) -> Result<(), Stop> {
    let labels = &namespace["metadata"]["labels"];
    if labels[CONFINED_LABEL] != "true" {
        return Ok(());
    }
    let why = if !matches!(text(&labels[ENFORCE_LABEL]), "baseline" | "restricted") {
        "must enforce the Pod Security level baseline or restricted"
    } else if enforces_weaker_version(namespace) {
        "must not enforce a Pod Security version that has fewer checks than latest"
    } else {
        return Ok(());
    };
    Err(refusal(request, namespace, name_of(namespace), why))
}

/// Like Kubernetes' DenyServiceExternalIPs, it lets a Service keep the addresses that it has.
fn refuse_external_ips(request: &Request<'_>, service: &Value, _: &mut Output) -> Result<(), Stop> {
    let name = namespace_of(service);
    let kept: BTreeSet<&str> = items(&request.old["spec"]["externalIPs"]).map(text).collect();
    let has_new = items(&service["spec"]["externalIPs"]).any(|address| !kept.contains(text(address)));
    if !has_new || !binds_caller(request, name) {
        return Ok(());
    }
    Err(refusal(request, service, name, "spec.externalIPs would take the traffic of those addresses"))
}

/// The volume is checked and not the claim, because a claim may be older than its volume, or made by a controller.
fn refuse_host_volume(request: &Request<'_>, volume: &Value, _: &mut Output) -> Result<(), Stop> {
    let spec = &volume["spec"];
    let is_on_host = spec["hostPath"].is_object() || spec["local"].is_object();
    let is_hand_made = volume["metadata"]["annotations"][PROVISIONED_BY].is_null();
    let is_automatic = matches!(request.caller.part, Some(Role::Controllers | Role::Scheduler));
    let name = text(&spec["claimRef"]["namespace"]);
    let was_reserved = text(&request.old["spec"]["claimRef"]["namespace"]) == name;
    if !is_on_host || !is_hand_made || !is_automatic || was_reserved || !is_confined(name, request.state) {
        return Ok(());
    }
    Err(refusal(request, volume, name, "gets a host's directory only if the volume's spec.claimRef reserves it"))
}

fn check_binding(request: &Request<'_>, binding: &Value, _: &mut Output) -> Result<(), Stop> {
    if binding["subjects"] == request.old["subjects"] {
        return Ok(());
    }
    let name = text(&binding["roleRef"]["name"]);
    let key = if binding["roleRef"]["kind"] == role::ROW.kind {
        Key::new(role::ROW.resource_key(), namespace_of(binding), name)
    } else {
        Key::new(cluster_role::ROW.resource_key(), "", name)
    };
    // A role that is created later is checked then.
    let Some(stored) = request.state.get(&key) else { return Ok(()) };
    let granted = decode_stored(stored)?;
    for namespace in confined_namespaces(request.state) {
        if lets_out(binding, &granted, &namespace) && !lets_out(request.old, &granted, &namespace) {
            return Err(refusal(request, binding, &namespace, &escape_message(binding)));
        }
    }
    Ok(())
}

fn check_role(request: &Request<'_>, granted: &Value, _: &mut Output) -> Result<(), Stop> {
    let confined = confined_namespaces(request.state);
    if confined.is_empty() || granted["rules"] == request.old["rules"] {
        return Ok(());
    }
    // A ClusterRole has no namespace, so the RoleBindings of all namespaces are listed for it.
    let mut bindings = list(&role_binding::ROW, namespace_of(granted), request.state);
    bindings.extend(list(&cluster_role_binding::ROW, "", request.state));
    bindings.retain(|binding| {
        binding["roleRef"]["kind"] == request.row().kind && binding["roleRef"]["name"] == name_of(granted)
    });
    for binding in &bindings {
        for namespace in &confined {
            if lets_out(binding, granted, namespace) && !lets_out(binding, request.old, namespace) {
                return Err(refusal(request, granted, namespace, &escape_message(binding)));
            }
        }
    }
    Ok(())
}

/// Whether `binding`, with the role `granted`, leads a service account out of `namespace`.
fn lets_out(binding: &Value, granted: &Value, namespace: &str) -> bool {
    let scope = namespace_of(binding);
    let mut subjects = items(&binding["subjects"]).filter_map(|subject| typed::from_value::<Subject>(subject).ok());
    let mut rules = items(&granted["rules"]).filter_map(|rule| typed::from_value::<PolicyRule>(rule).ok());
    subjects.any(|subject| is_account_of(namespace, &subject, scope))
        && rules.any(|rule| leads_out(&rule, namespace, scope))
}

fn escape_message(binding: &Value) -> String {
    format!("the binding {} would give its service accounts power outside it", name_of(binding))
}
