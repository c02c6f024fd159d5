//! Finds what only some clients could reach in the source, and every client would reach here. Pure.
//!
//! Kubus serves all its classes at the same addresses. In the source, a class may have been all that kept a site private.

use super::compatibility::{GATEWAY_CLASSES, INGRESS_CLASSES};
use super::objection::Objection;
use super::selection::Selection;
use super::{ImportArgs, title, traefik};
use crate::mapping::{Mapping, Object};
use crate::offsite::restore::namespace::target::{NODES, Target};
use anyhow::bail;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kubus_client::HasMetadata;
use kubus_proto::ingress;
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
/// Parts of the keys of annotations that give a load balancer a firewall.
const FIREWALL_KEYS: [&str; 8] = [
    "source-ranges",
    "allowed-ip-ranges",
    "allowed-service-tags",
    "allow-rules",
    "deny-rules",
    "firewall",
    "security-groups",
    "disable-public",
];
/// Hetzner's keys that have a private word, and leave the public address as it is.
const PUBLIC_KEYS: [&str; 2] = ["/use-private-ip", "/disable-private-ingress"];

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

/// The reach and the address of an entry in a load balancer's status.
fn entry_reach<'a>(ip: Option<&'a str>, hostname: Option<&'a str>) -> Option<(Reach, &'a str)> {
    match (ip.unwrap_or_default(), hostname.unwrap_or_default()) {
        (_, host) if host.ends_with(".ts.net") => Some((Reach::Vpn, host)),
        ("", host) if host.starts_with("internal-") => Some((Reach::LocalNetwork, host)),
        ("", host) => Some((Reach::Internet, host)),
        (address, _) => Some((reach(address.parse().ok()?), address)),
    }
}

/// The address of an Ingress or a Service that most clients reach.
fn widest_address(object: &Object) -> Option<(Reach, &str)> {
    if let Some(ingress) = object.typed::<Ingress>() {
        let entries = ingress.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?;
        return entries.iter().filter_map(|entry| entry_reach(entry.ip.as_deref(), entry.hostname.as_deref())).max();
    }
    let entries = object.typed::<Service>()?.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?;
    entries.iter().filter_map(|entry| entry_reach(entry.ip.as_deref(), entry.hostname.as_deref())).max()
}

/// The address that an Ingress or a Service had in the source, if fewer clients reach it than this cluster's nodes.
fn narrower_address<'a>(original: &'a Object, target: &Target) -> Option<&'a str> {
    let (there, address) = widest_address(original)?;
    let of_nodes = target.list(NODES).filter_map(|node| node.typed::<Node>()?.status.as_ref()?.addresses.as_ref());
    let here = of_nodes.flatten().filter_map(|entry| entry.address.parse().ok()).map(reach).max()?;
    (there < here).then_some(address)
}

/// Fails if the import would publish an Ingress or a Gateway that may have been private.
pub fn check(
    original: &Object,
    mapped: &Object,
    selection: &Selection,
    target: &Target,
    args: &ImportArgs,
) -> anyhow::Result<()> {
    let (class, doubt) = match gateway_class(original) {
        Some(class) => (class, gateway_doubt(class, selection, target)),
        None if original.builtin_kind() == "Ingress" => {
            let class = Mapping::classes(original).first().copied().unwrap_or_default();
            let is_limited = args.ingress_clients.iter().any(|clients| clients.applies_to(original));
            let is_as_private = is_limited || keeps_its_controller(mapped, selection, target);
            (class, if is_as_private { None } else { ingress_doubt(original, class, selection, target) })
        }
        None => return Ok(()),
    };
    let Some(doubt) = doubt.filter(|_| args.ingress_class.iter().all(|(old, _)| old != class)) else { return Ok(()) };
    let new = if class.is_empty() { ingress::OWN_CLASS } else { class };
    let limit = match gateway_class(original) {
        Some(_) => String::new(),
        None => format!("to keep it private, pass --ingress-clients {class}=CIDR; "),
    };
    bail!(
        "it may have been private, because {doubt}, and here it would be served at the public addresses; \
         {limit}to publish it, pass --ingress-class {class}={new}, or else --exclude it"
    )
}

/// The class of a Gateway; `None` for other objects.
pub fn gateway_class(object: &Object) -> Option<&str> {
    if object.kind() != "Gateway" || object.group() != "gateway.networking.k8s.io" {
        return None;
    }
    Some(object.custom_spec()?.gateway_class_name.as_deref().unwrap_or_default())
}

pub fn gateway_controller(class: &Object) -> &str {
    class.custom_spec().and_then(|spec| spec.controller_name.as_deref()).unwrap_or_default()
}

fn gateway_doubt(class: &str, selection: &Selection, target: &Target) -> Option<String> {
    let here = gateway_controller(target.get(GATEWAY_CLASSES, class)?);
    match selection.find("GatewayClass", "", class).map(gateway_controller) {
        Some(there) if there == here => None,
        None if class == ingress::OWN_CLASS => None,
        Some(there) => Some(format!("its class {class} had the controller {there}")),
        None => Some(format!("the controller of its class {class} is unknown")),
    }
}

/// Whether the class has here the controller that it had in the source, or none at all.
fn keeps_its_controller(mapped: &Object, selection: &Selection, target: &Target) -> bool {
    let Some(class) = Mapping::classes(mapped).first().copied() else { return false };
    let here = target.get(INGRESS_CLASSES, class).or(selection.item("IngressClass", "", class));
    match (here, selection.find("IngressClass", "", class)) {
        (Some(here), Some(there)) => here.ingress_controller() == there.ingress_controller(),
        (Some(_), None) => false,
        (None, _) => class != ingress::CLASS,
    }
}

/// The objection to an Ingress that Traefik served, if it gets a controller that would not apply Traefik's middlewares: those
/// are converted for the built-in controller, unless Traefik runs here too.
pub fn controller_objection(mapped: &Object, selection: &Selection, target: &Target) -> Option<Objection> {
    if !selection.served_by_traefik.contains(&title(mapped)) {
        return None;
    }
    let name = Mapping::classes(mapped).first().copied();
    let is_default = |class: &&Object| class.annotation(ingress::DEFAULT_ANNOTATION) == Some("true");
    let class = match name {
        Some(name) => target.get(INGRESS_CLASSES, name).or(selection.item("IngressClass", "", name)),
        None => target.list(INGRESS_CLASSES).find(is_default),
    };
    let controller = class.and_then(Object::ingress_controller).unwrap_or(ingress::CONTROLLER);
    let earlier = name.and_then(|name| selection.find("IngressClass", "", name)?.ingress_controller());
    let (is_kept, remedy) = if selection.installed.traefik {
        (class.is_some_and(traefik::is_class) || earlier == Some(controller), "Traefik")
    } else {
        (controller == ingress::CONTROLLER, "the built-in controller")
    };
    let text = format!(
        "its controller here, {controller}, would not protect it as Traefik did; give it a class of {remedy} with --ingress-class"
    );
    (!is_kept).then(|| Objection::exposure("controller", text))
}

/// `class` is empty for an Ingress without one, which the source's only class has served.
fn ingress_doubt(original: &Object, class: &str, selection: &Selection, target: &Target) -> Option<String> {
    // Also those of other namespaces count, or two imports could merge what one may not.
    let named = selection.of_kind("Ingress").flat_map(Mapping::classes);
    let classes: BTreeSet<&str> = selection.of_kind("IngressClass").map(Object::name).chain(named).collect();
    let controller =
        |class| selection.find("IngressClass", "", class).map(|class| class.ingress_controller().unwrap_or_default());
    // A source that is Kubus has merged its classes already.
    let is_built_in = |class: &str| match selection.find("IngressClass", "", class) {
        Some(found) => found.ingress_controller() == Some(ingress::CONTROLLER),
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
    // Traefik can be set not to write its address into the status.
    let mut holders = vec![original];
    if widest_address(original).is_none() && selection.served_by_traefik.contains(&title(original)) {
        holders.extend(selection.of_kind("Service").filter(|service| traefik::has_label(service)));
    }
    let address = holders.into_iter().find_map(|holder| narrower_address(holder, target))?;
    Some(format!("its address was {address}"))
}

/// The key of an annotation that may keep some clients from a Service's load balancer.
pub fn limiting_annotation(service: &Object) -> Option<&str> {
    let is_limiting = |(key, value): &(&String, &String)| {
        let has_any = |parts: &[&str]| parts.iter().any(|part| key.contains(part));
        let is_set = !["", "false", "0.0.0.0/0"].contains(&value.as_str());
        let is_private = has_private_word(value) || (has_private_word(key) && !has_any(&PUBLIC_KEYS));
        let is_for_balancer = has_any(&BALANCER_KEYS) || key.starts_with("service.beta.kubernetes.io/");
        is_set && ((has_any(&BALANCER_KEYS) && is_private) || (is_for_balancer && has_any(&FIREWALL_KEYS)))
    };
    service.annotations().find(is_limiting).map(|(key, _)| key.as_str())
}

/// The problem of a Service that the built-in load balancer would publish more widely than the source did.
pub fn service_problem(original: &Object, target: &Target) -> Option<String> {
    let spec = original.service_spec()?;
    let has_ranges = spec.load_balancer_source_ranges.as_ref().is_some_and(|ranges| !ranges.is_empty());
    if !original.is_load_balancer() || spec.load_balancer_class.is_some() || has_ranges {
        return None;
    }
    let cause = match limiting_annotation(original) {
        Some(key) => format!("it has the annotation {key}"),
        None => format!("its address was {}", narrower_address(original, target)?),
    };
    Some(format!("it may have been private, because {cause}; first give it loadBalancerSourceRanges"))
}
