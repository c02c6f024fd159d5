//! Description of a Service.

use super::writer::{Description, joined, list, map, or_none, text};
use kubus_proto::selector::Selector;
use serde_json::Value;

/// Number of addresses listed; the rest are only counted.
const ADDRESS_LIMIT: usize = 3;

/// Describes a Service; `slices` are its EndpointSlices.
pub(super) fn describe(service: &Value, slices: &[Value], out: &mut Description) {
    let spec = &service["spec"];
    out.head(service);
    out.field(0, "Selector", &or_none(Selector::from_map(&map(&spec["selector"])).to_string()));
    out.field(0, "Type", &text(&spec["type"]));
    out.field_if(0, "IP Family Policy", &spec["ipFamilyPolicy"]);
    out.field(0, "IP Families", &or_none(joined(&spec["ipFamilies"], ",")));
    out.field(0, "IP", &text(&spec["clusterIP"]));
    out.field(0, "IPs", &or_none(joined(&spec["clusterIPs"], ",")));
    let list_if = |out: &mut Description, name: &str, values: &Value| {
        if !list(values).is_empty() {
            out.field(0, name, &joined(values, ","));
        }
    };
    list_if(out, "External IPs", &spec["externalIPs"]);
    out.field_if(0, "Desired LoadBalancer IP", &spec["loadBalancerIP"]);
    let ingress = super::ingress::addresses(service);
    if !ingress.is_empty() {
        out.field(0, "LoadBalancer Ingress", &ingress);
    }
    out.field_if(0, "External Name", &spec["externalName"]);
    for port in list(&spec["ports"]) {
        let name = text(&port["name"]);
        let shown = if name.is_empty() { "<unset>" } else { &name };
        let protocol = text(&port["protocol"]);
        out.field(0, "Port", &format!("{shown}\t{}/{protocol}", text(&port["port"])));
        out.field(0, "TargetPort", &format!("{}/{protocol}", text(&port["targetPort"])));
        if port["nodePort"].as_i64().is_some_and(|port| port != 0) {
            out.field(0, "NodePort", &format!("{shown}\t{}/{protocol}", text(&port["nodePort"])));
        }
        out.field(0, "Endpoints", &endpoints(slices, &name));
    }
    out.field(0, "Session Affinity", &text(&spec["sessionAffinity"]));
    out.field_if(0, "External Traffic Policy", &spec["externalTrafficPolicy"]);
    out.field_if(0, "Internal Traffic Policy", &spec["internalTrafficPolicy"]);
    out.field_if(0, "HealthCheck NodePort", &spec["healthCheckNodePort"]);
    list_if(out, "LoadBalancer Source Ranges", &spec["loadBalancerSourceRanges"]);
}

/// The endpoints of the port `name`: the first addresses, and a count of the rest.
pub(super) fn endpoints(slices: &[Value], name: &str) -> String {
    if slices.is_empty() {
        return "<none>".to_owned();
    }
    let mut all = Vec::new();
    for slice in slices {
        for port in list(&slice["ports"]).iter().filter(|port| text(&port["name"]) == name) {
            for endpoint in list(&slice["endpoints"]).iter().filter(|e| e["conditions"]["ready"] != false) {
                let addresses = list(&endpoint["addresses"]).iter();
                all.extend(addresses.map(|address| format!("{}:{}", text(address), text(&port["port"]))));
            }
        }
    }
    if all.len() > ADDRESS_LIMIT {
        return format!("{} + {} more...", all[..ADDRESS_LIMIT].join(","), all.len() - ADDRESS_LIMIT);
    }
    all.join(",")
}
