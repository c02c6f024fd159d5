//! Turns the outcome of compiling into the status updates that are due. Pure.
//! <https://gateway-api.sigs.k8s.io/geps/gep-1364/>

mod gateways;

use super::listeners::class_fault;
use super::policies::PolicyOutcome;
use super::routes::RouteOutcome;
use super::types::Object;
use super::{Cache, Endpoint, Fault, Outcome, Resources, features};
use crate::table::{Entrance, Key};
use jiff::Timestamp;
use kubus_gateway_api::Write;
use kubus_proto::gateway_api::{CONTROLLER, GROUP};
use kubus_proto::ingress::OWN_CLASS;
use kubus_proto::json::items;
use kubus_proto::time::timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The most entries that the CRD allows in a policy's status.
const ANCESTORS_LIMIT: usize = 16;

/// What a status depends on besides the objects.
pub struct Context<'a> {
    pub endpoint: &'a Endpoint,
    /// The ports that cannot be opened, with the cause.
    pub unavailable: &'a BTreeMap<Entrance, String>,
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
        let since = same.map_or_else(|| json!(timestamp(self.now)), |old| old["lastTransitionTime"].clone());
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
        let features = features::supported(resources.http_routes.is_experimental);
        let features: Vec<Value> = features.into_iter().map(|name| json!({"name": name})).collect();
        // Separately, because older CRDs lack the list or have another type for it.
        let parts = [json!({"conditions": [accepted]}), json!({"supportedFeatures": features})];
        writes.extend(parts.into_iter().find_map(|status| patch(classes, "gatewayclasses", class, status)));
    }
    for gateway in outcome.gateways.values() {
        writes.extend(patch(&resources.gateways, "gateways", gateway.object, context.gateway(gateway)));
        for set in &gateway.sets {
            writes.extend(patch(&resources.listener_sets, "listenersets", set.object, context.set(gateway, set)));
        }
    }
    for route in &outcome.routes {
        let (cache, resource) = (resources.routes(route.kind), format!("{}s", route.kind.name().to_ascii_lowercase()));
        writes.extend(context.route(route).and_then(|status| patch(cache, &resource, route.object, status)));
    }
    for policy in &outcome.policies.outcomes {
        let (cache, status) = (&resources.backend_tls_policies, context.policy(policy, &outcome.routes));
        writes.extend(status.and_then(|status| patch(cache, "backendtlspolicies", policy.object, status)));
    }
    writes
}

/// The request that sets the fields of `status`, unless they are set already.
fn patch<S>(cache: &Cache<S>, resource: &str, object: &Object<S>, status: Value) -> Option<Write> {
    status.as_object()?.iter().find(|(field, value)| object.status[field.as_str()] != **value)?;
    let metadata = &object.metadata;
    let scope = metadata.namespace.as_ref().filter(|name| !name.is_empty()).map(|name| format!("/namespaces/{name}"));
    let (version, name) = (cache.version.as_ref()?, metadata.name.as_ref()?);
    let path = format!("/apis/{GROUP}/{version}{}/{resource}", scope.unwrap_or_default());
    // The version protects the entries of other controllers.
    Some(Write::PatchStatus {
        path,
        name: name.clone(),
        patch: json!({"metadata": {"resourceVersion": metadata.resource_version}, "status": status}),
    })
}

impl Context<'_> {
    fn conditions<'a, S>(&self, object: &Object<S>, owner: &'a Value) -> Conditions<'a> {
        Conditions { previous: &owner["conditions"], generation: object.metadata.generation, now: self.now }
    }

    fn route(&self, route: &RouteOutcome<'_>) -> Option<Value> {
        let entries = route.parents.iter().map(|(parent, fault)| {
            let dropped = route.dropped.as_deref().filter(|_| fault.is_none());
            (json!(parent), [fault.as_ref(), route.unresolved.as_ref()], dropped)
        });
        self.entries(route.object, ["parents", "parentRef"], entries)
    }

    /// A policy has an entry for each Gateway whose routes lead to its Services.
    fn policy(&self, policy: &PolicyOutcome<'_>, routes: &[RouteOutcome<'_>]) -> Option<Value> {
        let using =
            routes.iter().filter(|route| policy.services.iter().any(|service| route.services.contains(service)));
        let gateways: BTreeSet<&Key> = using.flat_map(|route| &route.gateways).collect();
        let entries = gateways.into_iter().take(ANCESTORS_LIMIT).map(|(namespace, name)| {
            (
                json!({"namespace": namespace, "name": name}),
                [policy.rejected.as_ref(), policy.unresolved.as_ref()],
                None,
            )
        });
        self.entries(policy.object, ["ancestors", "ancestorRef"], entries)
    }

    /// Replaces this controller's entries in a `list` by Gateway; `None` if they are up to date. Each has its Gateway,
    /// the faults of `Accepted` and `ResolvedRefs`, and the message of `PartiallyInvalid`.
    fn entries<'a, S>(
        &self,
        object: &Object<S>,
        [list, field]: [&str; 2],
        entries: impl Iterator<Item = (Value, [Option<&'a Fault>; 2], Option<&'a str>)>,
    ) -> Option<Value> {
        let (own, foreign): (Vec<&Value>, Vec<&Value>) =
            items(&object.status[list]).partition(|entry| entry["controllerName"] == CONTROLLER);
        let entries = entries.map(|(mut gateway, [rejected, unresolved], dropped)| {
            // The CRD would add these defaults.
            (gateway["group"], gateway["kind"]) = (json!(GROUP), json!(gateway["kind"].as_str().unwrap_or("Gateway")));
            let previous = own.iter().copied().find(|old| old[field] == gateway).unwrap_or(&Value::Null);
            let conditions = self.conditions(object, previous);
            let mut all = vec![conditions.unless("Accepted", rejected), conditions.unless("ResolvedRefs", unresolved)];
            all.extend(dropped.map(|message| conditions.of("PartiallyInvalid", true, "UnsupportedValue", message)));
            json!({field: gateway, "controllerName": CONTROLLER, "conditions": all})
        });
        let entries: Vec<Value> = entries.collect();
        (!entries.iter().eq(own)).then(|| json!({list: foreign.into_iter().chain(&entries).collect::<Vec<_>>()}))
    }
}
