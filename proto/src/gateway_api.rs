//! The names of Gateway API, and the rule for references between namespaces, which the Ingress controller and the
//! API server's authorizer share.
//! <https://gateway-api.sigs.k8s.io/api-types/referencegrant/>

use crate::json::items;
use serde_json::Value;

/// The API group.
pub const GROUP: &str = "gateway.networking.k8s.io";
/// The built-in controller's name in a GatewayClass's `spec.controllerName`.
pub const CONTROLLER: &str = "kubus.io/gateway";
/// The resources that the controller watches.
pub const RESOURCES: [&str; 5] = ["gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"];
/// The Lease in `kube-system` whose holder writes their status.
pub const STATUS_LEASE: &str = "kubus-gateway-status";

/// A reference from a Gateway or a route to a core object in another namespace.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    /// The kind of the referrer.
    pub from_kind: &'a str,
    /// Its namespace.
    pub from_namespace: &'a str,
    /// The kind of the target.
    pub kind: &'a str,
    /// Its name.
    pub name: &'a str,
}

impl Reference<'_> {
    /// Whether the `spec` of a ReferenceGrant in the target's namespace permits it.
    pub fn is_granted_by(&self, spec: &Value) -> bool {
        let is_from = |from: &Value| {
            from["group"] == GROUP && from["kind"] == self.from_kind && from["namespace"] == self.from_namespace
        };
        let is_to = |to: &Value| {
            to["group"].as_str().is_none_or(str::is_empty)
                && to["kind"] == self.kind
                && (to["name"].is_null() || to["name"] == self.name)
        };
        items(&spec["from"]).any(is_from) && items(&spec["to"]).any(is_to)
    }
}
