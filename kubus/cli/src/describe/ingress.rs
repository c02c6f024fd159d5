//! Description of an Ingress.

use super::service::endpoints;
use super::writer::{Description, joined, list, or_none, text};
use serde_json::Value;
use std::collections::BTreeMap;

/// The Services that an Ingress references, each with its EndpointSlices; `None` for a missing one.
pub(super) type Backends = BTreeMap<String, Option<(Value, Vec<Value>)>>;

/// Adds the ingress.
pub(super) fn describe(ingress: &Value, backends: &Backends, out: &mut Description) {
    let (metadata, spec) = (&ingress["metadata"], &ingress["spec"]);
    out.field(0, "Name", &text(&metadata["name"]));
    out.labels("Labels", &metadata["labels"]);
    out.field(0, "Namespace", &text(&metadata["namespace"]));
    out.field(0, "Address", &addresses(ingress));
    out.field(0, "Ingress Class", &or_none(text(&spec["ingressClassName"])));
    let default = &spec["defaultBackend"];
    let default = if default.is_object() { backend_text(default, backends) } else { "<default>".to_owned() };
    out.field(0, "Default backend", &default);
    if !list(&spec["tls"]).is_empty() {
        out.line(0, "TLS:");
        for tls in list(&spec["tls"]) {
            let secret = text(&tls["secretName"]);
            let secret = if secret.is_empty() { "SNI routes".to_owned() } else { format!("{secret} terminates") };
            out.line(1, &format!("{secret} {}", joined(&tls["hosts"], ",")));
        }
    }
    out.line(0, "Rules:");
    out.line(1, "Host\tPath\tBackends");
    out.line(1, "----\t----\t--------");
    for rule in list(&spec["rules"]) {
        let host = text(&rule["host"]);
        out.line(1, &format!("{}\t", if host.is_empty() { "*" } else { &host }));
        for path in list(&rule["http"]["paths"]) {
            out.line(1, &format!("\t{} \t{}", text(&path["path"]), backend_text(&path["backend"], backends)));
        }
    }
    if list(&spec["rules"]).is_empty() {
        out.line(1, &format!("*\t*\t{default}"));
    }
    out.annotations("Annotations", &metadata["annotations"]);
}

fn backend_text(backend: &Value, backends: &Backends) -> String {
    let service = &backend["service"];
    if !service.is_object() {
        let of = |key: &str| text(&backend["resource"][key]);
        return format!("APIGroup: {}, Kind: {}, Name: {}", of("apiGroup"), of("kind"), of("name"));
    }
    let name = text(&service["name"]);
    let (number, port_name) = (&service["port"]["number"], text(&service["port"]["name"]));
    let shown = if port_name.is_empty() { text(number) } else { port_name.clone() };
    let leads_to = match backends.get(&name) {
        Some(Some((found, slices))) => {
            let ports = list(&found["spec"]["ports"]);
            let port = ports.iter().find(|port| port["port"] == *number || text(&port["name"]) == port_name);
            endpoints(slices, &port.map(|port| text(&port["name"])).unwrap_or_default())
        }
        _ => format!("<error: services {name:?} not found>"),
    };
    format!("{name}:{shown} ({leads_to})")
}

/// The addresses that a load balancer gave to an ingress or a service.
pub(super) fn addresses(object: &Value) -> String {
    let given = list(&object["status"]["loadBalancer"]["ingress"]).iter();
    let texts = given.map(|address| {
        let (ip, host) = (text(&address["ip"]), text(&address["hostname"]));
        if ip.is_empty() { host } else { ip }
    });
    texts.collect::<Vec<_>>().join(",")
}
