//! What Traefik's own installation adds to every route: its addresses, and its entry points' middlewares. Pure.

use super::is_kind;
use super::settings::Settings;
use crate::import::policies::selects;
use crate::import::selection::Selection;
use crate::import::{ImportArgs, exposure, title};
use crate::mapping::Object;
use k8s_openapi::api::core::v1::{Container, Node, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubus_client::HasMetadata;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The label of Traefik's Services and workloads, in k3s and in its chart.
const LABEL: (&str, &str) = ("app.kubernetes.io/name", "traefik");
/// The usual names of the public entry points. Any other may listen on a private address.
pub const HTTP_ENTRY_POINTS: [&str; 2] = ["web", "http"];
pub const HTTPS_ENTRY_POINTS: [&str; 3] = ["websecure", "web-secure", "https"];

pub fn is_usual(entry_point: &str) -> bool {
    HTTP_ENTRY_POINTS.contains(&entry_point) || HTTPS_ENTRY_POINTS.contains(&entry_point)
}

pub fn is_http_only(entry_points: &[String]) -> bool {
    !entry_points.is_empty() && entry_points.iter().all(|name| HTTP_ENTRY_POINTS.contains(&name.as_str()))
}

/// What may have limited the clients of a route, and has no equivalent in its Ingress.
#[derive(Clone)]
pub enum Restriction {
    /// Only some addresses reached Traefik, so a list of addresses can take its place.
    Network(String),
    Other(String),
}

struct EntryPoint {
    /// Whether it alone gets the routes that name no entry point.
    is_default: bool,
    /// Whether clients outside the cluster reach it.
    is_exposed: bool,
    redirects: bool,
    has_tls: bool,
    has_resolver: bool,
}

impl EntryPoint {
    /// Why requests from outside the cluster did not reach its routes.
    fn obstacle(&self, name: &str) -> Option<String> {
        if !self.is_exposed {
            return Some(format!("no LoadBalancer, NodePort or host port leads to its entry point {name}"));
        }
        self.redirects.then(|| format!("its entry point {name} only redirects"))
    }
}

/// Those of one workload that get a route which names these.
fn used<'a>(all: &'a BTreeMap<String, EntryPoint>, named: &[String]) -> Vec<(&'a String, &'a EntryPoint)> {
    let has_default = all.values().any(|entry_point| entry_point.is_default);
    Vec::from_iter(all.iter().filter(|(name, entry_point)| match named {
        [] => entry_point.is_default || !has_default,
        named => named.iter().any(|other| other.eq_ignore_ascii_case(name)),
    }))
}

#[derive(Default)]
pub struct Front {
    /// As in the status of an Ingress.
    pub addresses: Vec<Value>,
    /// Otherwise Traefik has not served a route to a Service of another namespace.
    pub crosses_namespaces: bool,
    /// Otherwise a `Prefix` path of an Ingress matched by characters.
    pub has_strict_prefixes: bool,
    /// Those of each of Traefik's workloads.
    pub settings: Vec<Settings>,
    /// Those of all routes.
    restrictions: Vec<Restriction>,
    has_unread_settings: bool,
    /// The entry points of each of Traefik's workloads, by its title. Any of them may have served a route.
    workloads: BTreeMap<String, BTreeMap<String, EntryPoint>>,
    /// Each entry point's name, with the qualified name of one of its middlewares.
    middlewares: Vec<(String, String)>,
}

pub fn has_label(object: &Object) -> bool {
    object.label_value(LABEL.0) == Some(LABEL.1)
}

/// Traefik's own, without its ReplicaSets, of which old ones have old arguments.
pub fn workloads(selection: &Selection) -> Vec<&Object> {
    let is_workload =
        |object: &&Object| has_label(object) && object.controller().is_none() && object.pod_spec().is_some();
    selection.source.iter().filter(is_workload).collect()
}

/// Whether clients outside the cluster reach a port of Traefik's container.
fn is_exposed(number: i32, container: &Container, workload: &Object, services: &[&Object]) -> bool {
    let declared = || container.ports.iter().flatten().filter(|port| port.container_port == number);
    let leads_there = |port: &ServicePort| match &port.target_port {
        Some(IntOrString::String(name)) => declared().any(|declared| declared.name.as_ref() == Some(name)),
        Some(IntOrString::Int(target)) => *target == number,
        None => port.port == number,
    };
    let mut specs =
        services.iter().filter(|service| selects(service, workload)).filter_map(|service| service.service_spec());
    workload.pod_spec().is_some_and(|pod| pod.host_network == Some(true))
        || declared().any(|port| {
            port.host_port.is_some_and(|number| number != 0)
                && matches!(port.host_ip.as_deref(), None | Some("" | "0.0.0.0" | "::"))
        })
        || specs.any(|spec| {
            let is_external = matches!(spec.type_.as_deref(), Some("LoadBalancer" | "NodePort"))
                || spec.external_ips.iter().flatten().next().is_some();
            is_external && spec.ports.iter().flatten().any(leads_there)
        })
}

impl Front {
    pub fn new(selection: &Selection) -> Self {
        let mut front = Self::default();
        let workloads = workloads(selection);
        let is_own =
            |service: &&Object| has_label(service) || workloads.iter().any(|workload| selects(service, workload));
        let services = Vec::from_iter(selection.of_kind("Service").filter(is_own));
        front.has_strict_prefixes = !workloads.is_empty();
        services.iter().for_each(|service| front.add_service(service));
        workloads.iter().for_each(|workload| front.add_workload(workload, &services));
        for option in selection.source.iter().filter(|object| is_kind(object, "TLSOption")) {
            if option.name() == "default" && !option.json()["spec"]["clientAuth"].is_null() {
                front.restrictions.push(Restriction::Other(format!("{} asks for client certificates", title(option))));
            }
        }
        // k3s' load balancer uses the nodes' addresses.
        if front.addresses.is_empty() {
            let lists = selection.all::<Node>().filter_map(|node| node.status.as_ref()?.addresses.as_ref());
            let addresses = lists.flatten().filter(|address| address.type_.ends_with("IP"));
            front.addresses = addresses.map(|address| json!({"ip": address.address})).collect();
        }
        front
    }

    fn add_service(&mut self, object: &Object) {
        let status = object.typed::<Service>().and_then(|service| service.status.as_ref());
        let entries = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
        self.addresses
            .extend(entries.into_iter().flatten().map(|entry| json!({"ip": entry.ip, "hostname": entry.hostname})));
        let Some(spec) = object.service_spec() else { return };
        self.addresses.extend(spec.external_ips.iter().flatten().map(|address| json!({"ip": address})));
        let has_ranges = spec.load_balancer_source_ranges.iter().flatten().next().is_some();
        let limits = [
            has_ranges.then(|| "loadBalancerSourceRanges".to_owned()),
            spec.load_balancer_class.as_ref().map(|class| format!("the loadBalancerClass {class}")),
            exposure::limiting_annotation(object).map(|key| format!("the annotation {key}")),
        ];
        let causes = limits.into_iter().flatten().map(|limit| format!("{} has {limit}", title(object)));
        self.restrictions.extend(causes.map(Restriction::Network));
    }

    fn add_workload(&mut self, workload: &Object, services: &[&Object]) {
        let containers = workload.pod_spec().map(|pod| pod.containers.as_slice()).unwrap_or_default();
        let named = containers.iter().find(|container| container.name == LABEL.1);
        let by_image =
            || containers.iter().find(|container| container.image.iter().any(|image| image.contains(LABEL.1)));
        let Some(container) = named.or_else(by_image).or(containers.first()) else { return };
        let settings = Settings::new(container);
        self.crosses_namespaces |= settings.is_on("providers.kubernetescrd.allowcrossnamespace");
        self.has_strict_prefixes &= settings.is_on("providers.kubernetesingress.strictprefixmatching");
        self.has_unread_settings |= !settings.unread.is_empty();
        self.restrictions.extend(settings.unread.iter().map(|place| {
            Restriction::Other(format!(
                "{} has settings in {place}, which Kubus cannot read; check that none of them protects it",
                title(workload)
            ))
        }));
        let mut entry_points = BTreeMap::new();
        for setting in &settings.all {
            let Some((name, key)) = setting.of_entry_point() else { continue };
            let cause = || format!("Traefik runs with {}={}", setting.origin, setting.value);
            if key.starts_with("http.middlewares") {
                self.middlewares.extend(list(&setting.value).into_iter().map(|item| (name.to_owned(), item)));
            } else if key == "http.tls.options" && is_usual(name) {
                self.restrictions.push(Restriction::Other(cause()));
            } else if key == "address" {
                let (host, port) = setting.value.rsplit_once(':').unwrap_or_default();
                if is_usual(name) && !["", "0.0.0.0", "[::]"].contains(&host) {
                    self.restrictions.push(Restriction::Network(cause()));
                }
                let port = port.split('/').next().and_then(|number| number.parse().ok());
                let own = |rest: &str| format!("entrypoints.{name}.{rest}");
                entry_points.entry(name.to_owned()).or_insert(EntryPoint {
                    is_default: settings.is_on(&own("asdefault")),
                    is_exposed: port.is_some_and(|port| port > 0 && is_exposed(port, container, workload, services)),
                    redirects: settings.value(&own("http.redirections.entrypoint.to")).is_some(),
                    has_tls: HTTPS_ENTRY_POINTS.contains(&name) || settings.has_section(&own("http.tls")),
                    has_resolver: settings.value(&own("http.tls.certresolver")).is_some(),
                });
            }
        }
        self.workloads.insert(title(workload), entry_points);
        self.settings.push(settings);
    }

    pub fn is_found(&self) -> bool {
        !self.workloads.is_empty()
    }

    /// Whether the import has read all of Traefik's settings.
    pub fn is_known(&self) -> bool {
        self.is_found() && !self.has_unread_settings
    }

    /// Those of a route that names these entry points.
    pub fn restrictions(&self, named: &[String], args: &ImportArgs) -> Vec<Restriction> {
        let mut restrictions = self.restrictions.clone();
        if !self.is_found() {
            restrictions.push(Restriction::Other(format!(
                "Traefik's own settings are unknown; export its workload and Services, which need the label {}={}",
                LABEL.0, LABEL.1
            )));
        }
        // Each is an objection already: the entry points may be in a file, or the route is only on others.
        if self.has_unread_settings || !(named.is_empty() || named.iter().any(|name| is_usual(name))) {
            return restrictions;
        }
        for (workload, entry_points) in &self.workloads {
            let used = used(entry_points, named);
            let mut names = used.iter().map(|(name, _)| *name).chain(named);
            let usual = used.iter().filter(|(name, _)| is_usual(name));
            let obstacles = Vec::from_iter(usual.map(|(name, entry_point)| entry_point.obstacle(name)));
            if names.any(|name| args.publish_entry_point.contains(name)) || obstacles.contains(&None) {
                continue;
            }
            let cause = obstacles.iter().flatten().next();
            let cause = cause.map_or("it is on no entry point named web or websecure", String::as_str);
            restrictions.push(Restriction::Network(format!("in {workload}, {cause}")));
        }
        restrictions
    }

    /// Whether a route on these entry points was served over plain HTTP; `None` if that is unknown.
    pub fn serves_http(&self, named: &[String], args: &ImportArgs) -> Option<bool> {
        let is_published = |name: &String| args.publish_entry_point.contains(name);
        let mut found = Vec::from_iter(self.workloads.values().flat_map(|all| used(all, named)));
        found.retain(|(name, _)| is_usual(name) || is_published(name));
        // If none is exposed, a tunnel in the cluster has brought the requests, to any of them.
        if found.iter().any(|(_, entry_point)| entry_point.is_exposed) {
            found.retain(|(name, entry_point)| entry_point.is_exposed || is_published(name));
        }
        if found.is_empty() || self.settings.iter().any(|settings| settings.is_partial) {
            return None;
        }
        Some(found.iter().any(|(_, entry_point)| !entry_point.has_tls && !entry_point.redirects))
    }

    /// Whether Traefik ordered the certificates of the routes on these entry points that have no TLS settings of their own.
    pub fn has_resolver(&self, named: &[String]) -> bool {
        self.workloads.values().flat_map(|all| used(all, named)).any(|(_, entry_point)| entry_point.has_resolver)
    }

    /// Those of every entry point.
    pub fn all_middlewares(&self) -> Vec<String> {
        self.middlewares.iter().map(|(_, middleware)| middleware.clone()).collect()
    }

    /// Those of these entry points. A route that names none is on all.
    pub fn middlewares(&self, entry_points: &[String]) -> Vec<String> {
        let is_default =
            |name: &str| self.workloads.values().any(|all| all.get(name).is_some_and(|one| one.is_default));
        let applies = |name: &str| match entry_points {
            [] => is_usual(name) || is_default(name),
            named => named.iter().any(|other| other.eq_ignore_ascii_case(name)),
        };
        self.middlewares.iter().filter(|(name, _)| applies(name)).map(|(_, middleware)| middleware.clone()).collect()
    }
}

/// The items between commas.
pub fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}
