//! The Service strategy. The request pipeline allocates cluster IPs and node ports, because that needs cluster state.
//! <https://kubernetes.io/docs/concepts/services-networking/service/>

mod addresses;
pub mod families;
mod rules;
mod update;

use super::metadata::check;
use super::{NameRule, PLAIN, Strategy, prepare, schema_of};
use k8s_openapi::api::core::v1::Service;
use kubus_proto::defaulting::{items, object_or_new, put, put_filled};
use serde_json::{Map, Value, json};

/// Strategy of Service.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::service::ROW,
    schema: schema_of!(Service),
    name: NameRule::DnsLabel,
    defaults,
    prepare_create: |service| {
        prepare::first_status(service, json!({"loadBalancer": {}}));
        update::normalize_addresses(service, &Value::Null);
    },
    prepare_update: |new, old| {
        prepare::keep_status(new, old);
        update::keep_allocated(new, old);
        update::drop_type_dependent_fields(new, old);
        update::normalize_addresses(new, old);
        families::keep(new, old);
    },
    prepare_status: prepare::all_but_spec,
    rules: |service, causes| check(service, causes, rules::validate_service),
    update_rules: update::validate_update,
    warnings: super::warnings::of_service,
    ..PLAIN
};

/// The default session affinity timeout.
const AFFINITY_SECONDS: i64 = 10_800;

/// The `clusterIP` of a headless Service.
pub const NO_ADDRESS: &str = "None";

/// Whether Services of this type have a cluster IP.
pub fn needs_address(kind: &str) -> bool {
    matches!(kind, "ClusterIP" | "NodePort" | "LoadBalancer")
}

/// Whether the Service needs node ports allocated.
pub fn needs_node_ports(service: &Value) -> bool {
    let spec = &service["spec"];
    match kind(service) {
        "NodePort" => true,
        "LoadBalancer" => spec["allocateLoadBalancerNodePorts"] != false,
        _ => false,
    }
}

/// Whether the Service needs a `healthCheckNodePort`.
pub fn needs_health_port(service: &Value) -> bool {
    kind(service) == "LoadBalancer" && service["spec"]["externalTrafficPolicy"] == "Local"
}

/// The type of a service.
pub fn kind(service: &Value) -> &str {
    service["spec"]["type"].as_str().unwrap_or_default()
}

/// Whether the Service is headless.
pub fn is_headless(service: &Value) -> bool {
    service["spec"]["clusterIP"] == NO_ADDRESS
}

fn is_externally_accessible(spec: &Map<String, Value>) -> bool {
    let kind = spec.get("type").and_then(Value::as_str).unwrap_or_default();
    let external = spec.get("externalIPs").and_then(Value::as_array).is_some_and(|ips| !ips.is_empty());
    matches!(kind, "NodePort" | "LoadBalancer") || (kind == "ClusterIP" && external)
}

fn defaults(service: &mut Value) {
    let Some(fields) = service.as_object_mut() else { return };
    let Some(spec) = object_or_new(fields, "spec") else { return };
    put_filled(spec, "sessionAffinity", "None");
    if spec["sessionAffinity"] == "None" {
        spec.remove("sessionAffinityConfig");
    } else if spec["sessionAffinity"] == "ClientIP"
        && let Some(config) = object_or_new(spec, "sessionAffinityConfig")
        && let Some(client) = object_or_new(config, "clientIP")
    {
        put(client, "timeoutSeconds", AFFINITY_SECONDS);
    }
    put_filled(spec, "type", "ClusterIP");
    for port in items(spec, "ports") {
        put_filled(port, "protocol", "TCP");
        let number = port.get("port").cloned().unwrap_or(json!(0));
        if port.get("targetPort").is_none_or(|target| target == 0 || target == "") {
            port.insert("targetPort".to_owned(), number);
        }
        // Zero means unset.
        if port.get("nodePort") == Some(&json!(0)) {
            port.remove("nodePort");
        }
    }
    let kind = spec["type"].as_str().unwrap_or_default().to_owned();
    if is_externally_accessible(spec) {
        put_filled(spec, "externalTrafficPolicy", "Cluster");
    }
    if needs_address(&kind) {
        put(spec, "internalTrafficPolicy", "Cluster");
    }
    if kind == "LoadBalancer" {
        put(spec, "allocateLoadBalancerNodePorts", true);
    }
    let ingress = fields.get_mut("status").and_then(|status| status.get_mut("loadBalancer"));
    if let Some(balancer) = ingress.and_then(Value::as_object_mut) {
        for ingress in items(balancer, "ingress").filter(|ingress| ingress.contains_key("ip")) {
            put(ingress, "ipMode", "VIP");
        }
    }
}

#[cfg(test)]
mod tests;
