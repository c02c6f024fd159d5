//! Turns the outcome of compiling into the status updates that are due. Pure.
//! <https://gateway-api.sigs.k8s.io/geps/gep-1364/>

use super::listeners::{GatewayOutcome, ListenerOutcome, class_fault};
use super::routes::RouteOutcome;
use super::types::Object;
use super::{Cache, Endpoint, Fault, Outcome, Resources};
use jiff::Timestamp;
use kubus_proto::gateway_api::{CONTROLLER, GROUP};
use kubus_proto::ingress::OWN_CLASS;
use kubus_proto::internal::json::items;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A request to the API.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    Create { path: String, object: Value },
    Patch { path: String, patch: Value },
}

/// What a status depends on besides the objects.
pub struct Context<'a> {
    pub endpoint: &'a Endpoint,
    /// The ports that cannot be opened, with the cause.
    pub unavailable: &'a BTreeMap<u16, String>,
    pub now: Timestamp,
}

/// Builds the conditions of one list, keeping the transition times of the previous one.
struct Conditions<'a> {
    previous: &'a Value,
    generation: Option<i64>,
    now: Timestamp,
}

impl Conditions<'_> {
    fn of(&self, kind: &str, is_true: bool, reason: &str, message: &str) -> Value {
        let status = if is_true { "True" } else { "False" };
        let same = items(self.previous).find(|old| old["type"] == kind && old["status"] == status);
        let since = same.map_or_else(
            || json!(self.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()),
            |old| old["lastTransitionTime"].clone(),
        );
        json!({"type": kind, "status": status, "reason": reason, "message": message,
            "observedGeneration": self.generation.unwrap_or_default(), "lastTransitionTime": since})
    }

    /// A condition that is true without a fault, and then has its type as its reason.
    fn unless(&self, kind: &str, fault: Option<&Fault>) -> Value {
        fault.map_or_else(|| self.of(kind, true, kind, ""), |fault| self.of(kind, false, fault.reason, &fault.message))
    }
}

pub fn writes(resources: &Resources, outcome: &Outcome<'_>, context: &Context<'_>) -> Vec<Write> {
    let mut writes = Vec::new();
    let classes = &resources.classes;
    if let Some(version) =
        classes.version.as_ref().filter(|_| !classes.objects.contains_key(&(String::new(), OWN_CLASS.to_owned())))
    {
        let object = json!({"apiVersion": format!("{GROUP}/{version}"), "kind": "GatewayClass",
            "metadata": {"name": OWN_CLASS}, "spec": {"controllerName": CONTROLLER}});
        writes.push(Write::Create { path: format!("/apis/{GROUP}/{version}/gatewayclasses"), object });
    }
    for class in classes.objects.values().filter(|class| class.spec.controller_name == CONTROLLER) {
        let accepted = context.conditions(class, &class.status).unless("Accepted", class_fault(&class.spec).as_ref());
        writes.extend(patch(classes, "gatewayclasses", class, json!({"conditions": [accepted]})));
    }
    for gateway in outcome.gateways.values() {
        writes.extend(patch(&resources.gateways, "gateways", gateway.object, context.gateway(gateway)));
    }
    for route in &outcome.routes {
        let (cache, resource) =
            if route.is_grpc { (&resources.grpc_routes, "grpcroutes") } else { (&resources.http_routes, "httproutes") };
        writes.extend(context.route(route).and_then(|status| patch(cache, resource, route.object, status)));
    }
    writes
}

/// The request that sets the fields of `status`, unless they are set already.
fn patch<S>(cache: &Cache<S>, resource: &str, object: &Object<S>, status: Value) -> Option<Write> {
    status.as_object()?.iter().find(|(field, value)| object.status[field.as_str()] != **value)?;
    let metadata = &object.metadata;
    let scope = metadata.namespace.as_ref().filter(|name| !name.is_empty()).map(|name| format!("/namespaces/{name}"));
    let (version, name) = (cache.version.as_ref()?, metadata.name.as_ref()?);
    let path = format!("/apis/{GROUP}/{version}{}/{resource}/{name}/status", scope.unwrap_or_default());
    // The version protects the entries of other controllers.
    Some(Write::Patch {
        path,
        patch: json!({"metadata": {"resourceVersion": metadata.resource_version}, "status": status}),
    })
}

impl Context<'_> {
    fn conditions<'a, S>(&self, object: &Object<S>, owner: &'a Value) -> Conditions<'a> {
        Conditions { previous: &owner["conditions"], generation: object.metadata.generation, now: self.now }
    }

    fn rejection(&self, listener: &ListenerOutcome<'_>) -> Option<Fault> {
        let cause = self.unavailable.get(&listener.port).filter(|_| listener.is_served());
        let unavailable = cause
            .map(|cause| Fault::new("PortUnavailable", format!("cannot listen on port {}: {cause}", listener.port)));
        listener.rejected.clone().or(listener.conflict.clone()).or(unavailable)
    }

    fn gateway(&self, gateway: &GatewayOutcome<'_>) -> Value {
        let conditions = self.conditions(gateway.object, &gateway.object.status);
        let all = || gateway.listeners.iter();
        let is_up = all().any(|listener| listener.is_served() && self.rejection(listener).is_none());
        let invalid: Vec<&str> =
            all().filter(|listener| self.rejection(listener).is_some()).map(|listener| &*listener.spec.name).collect();
        let accepted = if gateway.rejected.is_some() || invalid.is_empty() {
            conditions.unless("Accepted", gateway.rejected.as_ref())
        } else {
            let message = format!("see the conditions of the listeners {}", invalid.join(", "));
            conditions.of("Accepted", invalid.len() < gateway.listeners.len(), "ListenersNotValid", &message)
        };
        let down = (!is_up).then(|| Fault::new("Invalid", "no listener is served; see the other conditions"));
        let addresses: Vec<Value> =
            self.endpoint.addresses.iter().map(|address| json!({"type": "IPAddress", "value": address})).collect();
        json!({
            "addresses": Some(addresses).filter(|all| is_up && !all.is_empty()),
            "conditions": [accepted, conditions.unless("Programmed", down.as_ref())],
            "listeners": all().map(|listener| self.listener(gateway, listener)).collect::<Vec<_>>(),
        })
    }

    fn listener(&self, gateway: &GatewayOutcome<'_>, listener: &ListenerOutcome<'_>) -> Value {
        let name = &listener.spec.name;
        let previous =
            items(&gateway.object.status["listeners"]).find(|old| old["name"] == *name).unwrap_or(&Value::Null);
        let (conditions, rejection) = (self.conditions(gateway.object, previous), self.rejection(listener));
        let cause = gateway
            .rejected
            .as_ref()
            .or(rejection.as_ref())
            .or(listener.unresolved.as_ref().filter(|_| !listener.is_served()));
        let programmed = match cause {
            Some(cause) => conditions.of("Programmed", false, "Invalid", &cause.message),
            None => conditions.of("Programmed", true, "Programmed", &format!("listening on port {}", listener.port)),
        };
        let conflicted = match &listener.conflict {
            Some(conflict) => conditions.of("Conflicted", true, conflict.reason, &conflict.message),
            None => conditions.of("Conflicted", false, "NoConflicts", ""),
        };
        let (accepted, resolved) = (
            conditions.unless("Accepted", rejection.as_ref()),
            conditions.unless("ResolvedRefs", listener.unresolved.as_ref()),
        );
        let kinds: Vec<Value> = listener.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind})).collect();
        json!({
            "name": name,
            "supportedKinds": kinds,
            "attachedRoutes": listener.attached_routes,
            "conditions": [accepted, programmed, resolved, conflicted],
        })
    }

    /// `None` if this controller's entries are up to date.
    fn route(&self, route: &RouteOutcome<'_>) -> Option<Value> {
        let (own, foreign): (Vec<&Value>, Vec<&Value>) =
            items(&route.object.status["parents"]).partition(|entry| entry["controllerName"] == CONTROLLER);
        let entries: Vec<Value> = route
            .parents
            .iter()
            .map(|(parent, fault)| {
                let mut parent = json!(parent);
                // The CRD would add these defaults.
                (parent["group"], parent["kind"]) = (json!(GROUP), json!("Gateway"));
                let previous = own.iter().copied().find(|old| old["parentRef"] == parent).unwrap_or(&Value::Null);
                let conditions = self.conditions(route.object, previous);
                let mut all = vec![
                    conditions.unless("Accepted", fault.as_ref()),
                    conditions.unless("ResolvedRefs", route.unresolved.as_ref()),
                ];
                let dropped = route.dropped.as_ref().filter(|_| fault.is_none());
                all.extend(dropped.map(|message| conditions.of("PartiallyInvalid", true, "UnsupportedValue", message)));
                json!({"parentRef": parent, "controllerName": CONTROLLER, "conditions": all})
            })
            .collect();
        (!entries.iter().eq(own)).then(|| json!({"parents": foreign.into_iter().chain(&entries).collect::<Vec<_>>()}))
    }
}
