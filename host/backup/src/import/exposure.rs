//! Finds what only some clients could reach in the source, and every client would reach here. Pure.
//!
//! Kubus serves all its classes at the same addresses. In the source, a class may have been all that kept a site private.

use super::ImportArgs;
use super::compatibility::{GATEWAY_CLASSES, INGRESS_CLASSES};
use super::selection::Selection;
use crate::mapping::{Mapping, builtin_kind, group, name};
use crate::offsite::restore::namespace::target::{NODES, Target};
use anyhow::bail;
use kubus_proto::ingress;
use kubus_proto::json::{entries, items, text};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Controllers that serve every client that reaches their ports, as Kubus does, each with its usual class.
const OPEN_CONTROLLERS: [(&str, &str); 9] = [
    (ingress::CONTROLLER, ingress::OWN_CLASS),
    ("k8s.io/ingress-nginx", "nginx"),
    ("nginx.org/ingress-controller", "nginx"),
    ("traefik.io/ingress-controller", "traefik"),
    ("haproxy.org/ingress-controller", "haproxy"),
    ("haproxy.org/ingress-controller/haproxy", "haproxy"),
    ("haproxy-ingress.github.io/controller", "haproxy"),
    ("projectcontour.io/ingress-controller", "contour"),
    ("ingress-controllers.konghq.com/kong", "kong"),
];
/// Words that mark a class or a load balancer as not public.
const PRIVATE_WORDS: [&str; 7] = ["internal", "intranet", "private", "lan", "vpn", "tailscale", "wireguard"];
/// Parts of the keys of annotations that choose a Service's load balancer.
const BALANCER_KEYS: [&str; 3] = ["load-balancer", "loadbalancer", "address-pool"];

fn has_private_word(value: &str) -> bool {
    let mut words = value.split(|letter: char| !letter.is_ascii_alphabetic());
    words.any(|word| PRIVATE_WORDS.iter().any(|private| word.eq_ignore_ascii_case(private)))
}

/// How widely an address can be reached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Vpn,
    LocalNetwork,
    Internet,
}

fn reach(address: IpAddr) -> Reach {
    match address {
        // Tailscale, NetBird and their peers use 100.64.0.0/10.
        IpAddr::V4(address) if matches!(address.octets(), [100, 64..128, ..]) => Reach::Vpn,
        IpAddr::V4(address) if address.is_private() || address.is_link_local() => Reach::LocalNetwork,
        IpAddr::V6(address) if address.is_unique_local() || address.is_unicast_link_local() => Reach::LocalNetwork,
        _ if address.is_loopback() => Reach::LocalNetwork,
        _ => Reach::Internet,
    }
}

/// The address that an Ingress or a Service had in the source, if fewer clients reach it than this cluster's nodes.
fn narrower_address<'a>(original: &'a Value, target: &Target) -> Option<&'a str> {
    let of_entry = |entry: &'a Value| match (text(&entry["ip"]), text(&entry["hostname"])) {
        (_, host) if host.ends_with(".ts.net") => Some((Reach::Vpn, host)),
        ("", host) if host.starts_with("internal-") => Some((Reach::LocalNetwork, host)),
        ("", host) => Some((Reach::Internet, host)),
        (address, _) => Some((reach(address.parse().ok()?), address)),
    };
    let (there, address) = items(&original["status"]["loadBalancer"]["ingress"]).filter_map(of_entry).max()?;
    let of_nodes = target.list(NODES).flat_map(|node| items(&node["status"]["addresses"]));
    let here = of_nodes.filter_map(|entry| text(&entry["address"]).parse().ok()).map(reach).max()?;
    (there < here).then_some(address)
}

/// Fails if the import would publish an Ingress or a Gateway that may have been private.
pub fn check(
    original: &Value,
    mapped: &Value,
    selection: &Selection,
    target: &Target,
    args: &ImportArgs,
) -> anyhow::Result<()> {
    let (class, doubt) = match gateway_class(original) {
        Some(class) => (class, gateway_doubt(class, selection, target)),
        None if builtin_kind(original) == "Ingress" => {
            let class = Mapping::classes(original).first().copied().unwrap_or_default();
            let is_unchanged = keeps_its_controller(mapped, selection, target);
            (class, if is_unchanged { None } else { ingress_doubt(original, class, selection, target) })
        }
        None => return Ok(()),
    };
    let Some(doubt) = doubt.filter(|_| args.ingress_class.iter().all(|(old, _)| old != class)) else { return Ok(()) };
    let new = if class.is_empty() { ingress::OWN_CLASS } else { class };
    bail!(
        "it may have been private, because {doubt}, and here it would be served at the public addresses; \
         to publish it, pass --ingress-class {class}={new}, or else --exclude it"
    )
}

/// The class of a Gateway; `None` for other objects.
pub fn gateway_class(object: &Value) -> Option<&str> {
    let is_gateway = object["kind"] == "Gateway" && group(object) == "gateway.networking.k8s.io";
    is_gateway.then(|| text(&object["spec"]["gatewayClassName"]))
}

fn gateway_doubt(class: &str, selection: &Selection, target: &Target) -> Option<String> {
    let here = &target.get(GATEWAY_CLASSES, class)?["spec"]["controllerName"];
    match selection.find("GatewayClass", "", class).map(|class| &class["spec"]["controllerName"]) {
        Some(there) if there == here => None,
        None if class == ingress::OWN_CLASS => None,
        Some(there) => Some(format!("its class {class} had the controller {}", text(there))),
        None => Some(format!("the controller of its class {class} is unknown")),
    }
}

/// Whether the class has here the controller that it had in the source, or none at all.
fn keeps_its_controller(mapped: &Value, selection: &Selection, target: &Target) -> bool {
    let Some(class) = Mapping::classes(mapped).first().copied() else { return false };
    let here = target.get(INGRESS_CLASSES, class).or(selection.item("IngressClass", "", class));
    match (here, selection.find("IngressClass", "", class)) {
        (Some(here), Some(there)) => here["spec"]["controller"] == there["spec"]["controller"],
        (Some(_), None) => false,
        (None, _) => class != ingress::CLASS,
    }
}

/// `class` is empty for an Ingress without one, which the source's only class has served.
fn ingress_doubt(original: &Value, class: &str, selection: &Selection, target: &Target) -> Option<String> {
    // Also those of other namespaces count, or two imports could merge what one may not.
    let named = selection.of_kind("Ingress").flat_map(Mapping::classes);
    let classes: BTreeSet<&str> = selection.of_kind("IngressClass").map(name).chain(named).collect();
    let controller = |class| selection.find("IngressClass", "", class).map(|class| text(&class["spec"]["controller"]));
    // A source that is Kubus has merged its classes already.
    let is_built_in = |class: &str| match selection.find("IngressClass", "", class) {
        Some(found) => found["spec"]["controller"] == ingress::CONTROLLER,
        None => [ingress::OWN_CLASS, ingress::CLASS].contains(&class),
    };
    if classes.len() > 1 && !classes.iter().all(|class| is_built_in(class)) {
        return Some(format!("the source has the separate classes {}", Vec::from_iter(classes).join(" and ")));
    }
    if let Some(class) = classes.get(class).or(classes.first()).copied() {
        match controller(class) {
            Some(found) if OPEN_CONTROLLERS.iter().all(|(known, _)| *known != found) => {
                return Some(format!("its class {class} had the controller {found}"));
            }
            None if OPEN_CONTROLLERS.iter().all(|(_, usual)| *usual != class) => {
                return Some(format!("the controller of its class {class} is unknown"));
            }
            _ if has_private_word(class) => return Some(format!("its class is named {class}")),
            _ => {}
        }
    }
    narrower_address(original, target).map(|address| format!("its address was {address}"))
}

/// The problem of a Service that the built-in load balancer would publish more widely than the source did.
pub fn service_problem(original: &Value, target: &Target) -> Option<String> {
    let spec = &original["spec"];
    let is_balanced = builtin_kind(original) == "Service" && spec["type"] == "LoadBalancer";
    if !is_balanced || spec["loadBalancerClass"].is_string() || items(&spec["loadBalancerSourceRanges"]).len() > 0 {
        return None;
    }
    let is_marked = |(key, value): &(&String, &Value)| {
        BALANCER_KEYS.iter().any(|part| key.contains(part))
            && (has_private_word(text(value)) || (has_private_word(key) && **value != "false"))
    };
    let cause = match entries(&original["metadata"]["annotations"]).find(is_marked) {
        Some((key, _)) => format!("it has the annotation {key}"),
        None => format!("its address was {}", narrower_address(original, target)?),
    };
    Some(format!("it may have been private, because {cause}; first give it loadBalancerSourceRanges"))
}
