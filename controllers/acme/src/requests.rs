//! Finds the certificates that Ingresses and listeners ask for, and the namespaces that use each host. Pure.

use crate::Key;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_api::acme::REQUEST_KEY;
use kubus_gateway_api::types::{Gateway, Listener, Object};
use kubus_gateway_api::{Resources, RouteKind, is_for_cert_manager, key_of};
use kubus_proto::gateway_api::{CONTROLLER, GROUP};
use kubus_proto::ingress::is_served;
use kubus_proto::json::items;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The names of one certificate.
pub const NAMES_LIMIT: usize = 25;
const NOT_BOOLEAN: &str = "kubus.io/acme must be \"true\" or \"false\"";
const NOT_SERVED: &str = "the built-in Ingress controller does not serve this object";
const OF_CERT_MANAGER: &str = "an object asks cert-manager for this Secret; remove its annotations or kubus.io/acme";

/// An object that asks for a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub api_version: &'static str,
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

impl Source {
    fn new(api_version: &'static str, kind: &'static str, metadata: &ObjectMeta) -> Self {
        let (namespace, name) = key_of(metadata);
        Self { api_version, kind, namespace, name, uid: metadata.uid.clone().unwrap_or_default() }
    }
}

/// What all objects that name one Secret ask for together.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub sources: BTreeSet<Source>,
    pub names: BTreeSet<String>,
    /// The addresses in the status of the sources.
    pub addresses: BTreeSet<IpAddr>,
    pub invalid: Option<&'static str>,
    /// Whether one of the TLS entries or listeners is valid, so that the others must not stop a renewal.
    pub has_valid_source: bool,
}

/// The use of a host by an object of any controller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    pub namespace: String,
    /// For a route, the namespaces of its parents, which terminate TLS for it.
    pub parents: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Requests {
    pub by_secret: BTreeMap<Key, Request>,
    /// By host.
    pub claims: BTreeMap<String, BTreeSet<Claim>>,
    of_cert_manager: BTreeSet<Key>,
}

impl Requests {
    pub fn collect(ingresses: &[&Ingress], classes: &[&IngressClass], resources: &Resources) -> Self {
        let mut requests = Self::default();
        for ingress in ingresses {
            requests.add_ingress(ingress, classes);
        }
        requests.add_gateway_api(resources);
        for (key, request) in &mut requests.by_secret {
            if requests.of_cert_manager.contains(key) {
                request.invalid.get_or_insert(OF_CERT_MANAGER);
                request.has_valid_source = false;
            }
        }
        requests
    }

    fn claim(&mut self, host: &str, namespace: &str, parents: &[String]) {
        let claim = Claim { namespace: namespace.to_owned(), parents: parents.to_vec() };
        self.claims.entry(host.to_ascii_lowercase()).or_default().insert(claim);
    }

    fn request(&mut self, source: &Source, secret: &str) -> &mut Request {
        let request = self.by_secret.entry((source.namespace.clone(), secret.to_owned())).or_default();
        request.sources.insert(source.clone());
        request
    }

    fn add_ingress(&mut self, ingress: &Ingress, classes: &[&IngressClass]) {
        let Some(spec) = &ingress.spec else { return };
        let source = Source::new("networking.k8s.io/v1", "Ingress", &ingress.metadata);
        let entries = spec.tls.as_deref().unwrap_or_default();
        let rule_hosts: BTreeSet<String> = spec.rules.iter().flatten().filter_map(|rule| rule.host.clone()).collect();
        for host in entries.iter().flat_map(|entry| entry.hosts.iter().flatten()).chain(&rule_hosts) {
            self.claim(host, &source.namespace, &[]);
        }
        if is_for_cert_manager(&ingress.metadata) {
            let secrets = entries.iter().filter_map(|entry| entry.secret_name.clone());
            self.of_cert_manager.extend(secrets.map(|secret| (source.namespace.clone(), secret)));
        }
        let value = ingress.metadata.annotations.as_ref().and_then(|all| all.get(REQUEST_KEY));
        let Some(value) = value.filter(|value| *value != "false") else { return };
        if entries.is_empty() {
            self.request(&source, "").invalid = Some("the Ingress needs an entry in spec.tls with a secretName");
        }
        let published = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
        // Enough to exceed the limit. Copying all hosts to each entry would take quadratic memory.
        let rule_hosts = Vec::from_iter(rule_hosts.into_iter().take(NAMES_LIMIT + 1));
        for entry in entries {
            let request = self.request(&source, entry.secret_name.as_deref().unwrap_or_default());
            let hosts = entry.hosts.as_ref().filter(|hosts| !hosts.is_empty()).unwrap_or(&rule_hosts);
            request.names.extend(hosts.iter().map(|host| host.to_ascii_lowercase()));
            request.add_addresses(published.into_iter().flatten().filter_map(|address| address.ip.as_deref()));
            request.validate_source(&[
                (value != "true", NOT_BOOLEAN),
                (!is_served(ingress, classes), NOT_SERVED),
                (hosts.is_empty(), "neither the entry in spec.tls nor a rule has a host"),
            ]);
        }
    }

    fn add_gateway_api(&mut self, resources: &Resources) {
        let is_built_in = |gateway: &&Object<Gateway>| {
            let class = resources.classes.objects.get(&(String::new(), gateway.spec.gateway_class_name.clone()));
            class.is_some_and(|class| class.spec.controller_name == CONTROLLER)
        };
        for gateway in resources.gateways.objects.values() {
            let served_by = Some(&**gateway).filter(is_built_in);
            self.add_listeners("Gateway", &gateway.metadata, &gateway.spec.listeners, served_by);
        }
        for ((namespace, _), set) in &resources.listener_sets.objects {
            let parent = &set.spec.parent_ref;
            let key = (parent.namespace.as_ref().unwrap_or(namespace).clone(), parent.name.clone());
            let allows_set = |gateway: &&Object<Gateway>| {
                let allowed = &gateway.spec.allowed_listeners.namespaces;
                parent.is(GROUP, "Gateway") && allowed.from.is_some() && resources.selects(allowed, namespace, &key.0)
            };
            let gateway = resources.gateways.objects.get(&key).map(|gateway| &**gateway);
            let served_by = gateway.filter(is_built_in).filter(allows_set);
            self.add_listeners("ListenerSet", &set.metadata, &set.spec.listeners, served_by);
        }
        for ((namespace, _), route) in RouteKind::ALL.into_iter().flat_map(|kind| &resources.routes(kind).objects) {
            let parents: Vec<_> = route.spec.parent_refs.iter().filter_map(|parent| parent.namespace.clone()).collect();
            for host in &route.spec.hostnames {
                self.claim(host, namespace, &parents);
            }
        }
    }

    fn add_listeners(
        &mut self,
        kind: &'static str,
        metadata: &ObjectMeta,
        listeners: &[Listener],
        served_by: Option<&Object<Gateway>>,
    ) {
        let source = Source::new("gateway.networking.k8s.io/v1", kind, metadata);
        for listener in listeners {
            self.claim(&listener.hostname, &source.namespace, &[]);
            let secrets = &listener.tls.certificate_refs[..];
            if is_for_cert_manager(metadata) {
                self.of_cert_manager
                    .extend(secrets.iter().map(|secret| (source.namespace.clone(), secret.name.clone())));
            }
            let Some(value) = listener.tls.options.get(REQUEST_KEY).filter(|value| *value != "false") else { continue };
            let request = self.request(&source, secrets.first().map_or("", |secret| &secret.name));
            request.names.insert(listener.hostname.to_ascii_lowercase());
            let published = served_by.into_iter().flat_map(|gateway| items(&gateway.status["addresses"]));
            request.add_addresses(published.filter_map(|address| address["value"].as_str()));
            // A ReferenceGrant permits reading a Secret, not writing it.
            let is_local = matches!(secrets, [secret] if secret.is("", "Secret")
                && secret.namespace.as_ref().is_none_or(|namespace| *namespace == source.namespace));
            request.validate_source(&[
                (value != "true", NOT_BOOLEAN),
                (served_by.is_none(), NOT_SERVED),
                (!listener.is_tls() || listener.is_passthrough(), "the listener does not terminate TLS"),
                (listener.hostname.is_empty(), "the listener needs a hostname"),
                (!is_local, "tls.certificateRefs must name one Secret, in the listener's namespace"),
            ]);
        }
    }
}

impl Request {
    fn validate_source(&mut self, faults: &[(bool, &'static str)]) {
        let fault = faults.iter().find_map(|(applies, message)| applies.then_some(*message));
        self.invalid = self.invalid.or(fault);
        self.has_valid_source |= fault.is_none();
    }

    /// Why the request cannot be granted as a whole.
    pub fn fault(&self) -> Option<String> {
        let excess = || format!("a certificate can have {NAMES_LIMIT} names; use several Secrets");
        self.invalid.map(str::to_owned).or_else(|| (self.names.len() > NAMES_LIMIT).then(excess))
    }

    fn add_addresses<'a>(&mut self, addresses: impl Iterator<Item = &'a str>) {
        self.addresses.extend(addresses.filter_map(|address| address.parse::<IpAddr>().ok()));
    }
}
