//! The status of Gateways, ListenerSets and their listeners.

use super::Context;
use crate::gateway::Fault;
use crate::gateway::addresses::NOT_USABLE;
use crate::gateway::listeners::{GatewayOutcome, ListenerOutcome};
use crate::gateway::sets::SetOutcome;
use crate::gateway::types::Object;
use kubus_proto::gateway_api::GROUP;
use kubus_proto::json::items;
use serde_json::{Value, json};

const LISTENERS_NOT_VALID: &str = "ListenersNotValid";

/// The message that points to the listeners with a problem; `None` without any.
fn pointer<'a>(listeners: impl Iterator<Item = &'a ListenerOutcome<'a>>) -> Option<String> {
    let names: Vec<&str> = listeners.map(|listener| &*listener.spec.name).collect();
    (!names.is_empty()).then(|| format!("see the conditions of the listeners {}", names.join(", ")))
}

impl Context<'_> {
    fn rejection(&self, listener: &ListenerOutcome<'_>) -> Option<Fault> {
        let cause = self.unavailable.get(&listener.entrance).filter(|_| listener.is_served());
        let unavailable = cause.map(|cause| {
            Fault::new("PortUnavailable", format!("cannot listen on port {}: {cause}", listener.entrance.port))
        });
        listener.rejected.clone().or(listener.conflict.clone()).or(unavailable)
    }

    fn is_up(&self, listener: &ListenerOutcome<'_>) -> bool {
        listener.is_served() && self.rejection(listener).is_none()
    }

    fn is_attached(&self, gateway: &GatewayOutcome<'_>, set: &SetOutcome<'_>) -> bool {
        gateway.listeners_of(Some(set.key)).any(|listener| self.is_up(listener))
    }

    pub(super) fn gateway(&self, gateway: &GatewayOutcome<'_>) -> Value {
        let (object, own) = (gateway.object, || gateway.listeners_of(None));
        let conditions = self.conditions(object, &object.status);
        let is_up = gateway.listeners.iter().any(|listener| self.is_up(listener));
        let unusable = gateway.rejected.clone().filter(|fault| fault.reason == NOT_USABLE);
        let accepted = match pointer(own().filter(|listener| self.rejection(listener).is_some())) {
            Some(message) if gateway.rejected.is_none() => {
                let is_accepted = is_up || own().any(|listener| self.rejection(listener).is_none());
                conditions.of("Accepted", is_accepted, LISTENERS_NOT_VALID, &message)
            }
            _ => conditions.unless("Accepted", gateway.rejected.as_ref().filter(|_| unusable.is_none())),
        };
        let down =
            unusable.or((!is_up).then(|| Fault::new("Invalid", "no listener is served; see the other conditions")));
        let mut all = vec![accepted, conditions.unless("Programmed", down.as_ref())];
        if let Some(identity) = &gateway.identity {
            let unresolved = pointer(own().filter(|listener| listener.unresolved.is_some()));
            let fault =
                identity.clone().err().or(unresolved.map(|message| Fault::new("ListenersNotResolved", message)));
            all.push(conditions.unless("ResolvedRefs", fault.as_ref()));
        }
        if object.spec.tls.frontend.has_insecure_port() {
            let message = "clients without a valid certificate reach the backends";
            all.push(conditions.of("InsecureFrontendValidationMode", true, "ConfigurationChanged", message));
        }
        let addresses = gateway.address.as_ref().map_or(&self.endpoint.addresses[..], std::slice::from_ref);
        let addresses: Vec<Value> = addresses.iter().map(|one| json!({"type": "IPAddress", "value": one})).collect();
        let sets = gateway.sets.iter().filter(|set| self.is_attached(gateway, set)).count();
        json!({
            "addresses": Some(addresses).filter(|all| is_up && !all.is_empty()),
            // Older CRDs lack this field.
            "attachedListenerSets": (!gateway.sets.is_empty()).then_some(sets),
            "conditions": all,
            "listeners": own().map(|listener| self.listener(gateway, object, listener)).collect::<Vec<_>>(),
        })
    }

    pub(super) fn set(&self, gateway: &GatewayOutcome<'_>, set: &SetOutcome<'_>) -> Value {
        let (conditions, own) =
            (self.conditions(set.object, &set.object.status), || gateway.listeners_of(Some(set.key)));
        let invalid = pointer(own().filter(|listener| !self.is_up(listener)));
        let fault = if !set.is_allowed {
            Some(Fault::new("NotAllowed", "the Gateway's allowedListeners exclude this namespace"))
        } else if let Some(fault) = &gateway.rejected {
            Some(Fault::new("ParentNotAccepted", &fault.message))
        } else {
            let message = invalid.clone().unwrap_or_default();
            (!self.is_attached(gateway, set)).then(|| Fault::new(LISTENERS_NOT_VALID, message))
        };
        let accepted = match (&fault, invalid) {
            (None, Some(message)) => conditions.of("Accepted", true, LISTENERS_NOT_VALID, &message),
            _ => conditions.unless("Accepted", fault.as_ref()),
        };
        json!({
            "conditions": [accepted, conditions.unless("Programmed", fault.as_ref())],
            "listeners": own().map(|listener| self.listener(gateway, set.object, listener)).collect::<Vec<_>>(),
        })
    }

    fn listener<S>(&self, gateway: &GatewayOutcome<'_>, owner: &Object<S>, listener: &ListenerOutcome<'_>) -> Value {
        let name = &listener.spec.name;
        let previous = items(&owner.status["listeners"]).find(|old| old["name"] == *name).unwrap_or(&Value::Null);
        let (conditions, rejection) = (self.conditions(owner, previous), self.rejection(listener));
        let cause = gateway
            .rejected
            .as_ref()
            .or(rejection.as_ref())
            .or(listener.unresolved.as_ref().filter(|_| !listener.is_served()));
        // Only in a ListenerSet is a conflict also a reason of `Programmed`.
        let reason = listener.set.and(listener.conflict.as_ref()).map_or("Invalid", |conflict| conflict.reason);
        let programmed = match cause {
            Some(cause) => conditions.of("Programmed", false, reason, &cause.message),
            None => conditions.of(
                "Programmed",
                true,
                "Programmed",
                &format!("listening on port {}", listener.entrance.port),
            ),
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
}
