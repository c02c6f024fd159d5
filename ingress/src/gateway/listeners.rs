//! Decides which listeners are served, on which ports and with which certificates. Pure.

use super::types::{Gateway, GatewayClass, Listener, Object};
use super::{Endpoint, Fault, Resources};
use crate::rules::{Compiler, seniority};
use crate::table::{Attachment, Key, covers};
use kubus_proto::gateway_api::{CONTROLLER, GROUP, Reference};
use kubus_proto::selector::Selector;
use rustls::sign::CertifiedKey;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// The kinds that an HTTP or HTTPS listener can have.
const ROUTE_KINDS: [&str; 2] = ["HTTPRoute", "GRPCRoute"];

pub struct GatewayOutcome<'a> {
    pub object: &'a Object<Gateway>,
    pub rejected: Option<Fault>,
    pub listeners: Vec<ListenerOutcome<'a>>,
}

pub struct ListenerOutcome<'a> {
    pub spec: &'a Listener,
    /// The port on the host.
    pub port: u16,
    pub is_tls: bool,
    pub kinds: Vec<&'static str>,
    pub rejected: Option<Fault>,
    pub conflict: Option<Fault>,
    pub unresolved: Option<Fault>,
    pub attached_routes: usize,
    /// `None` if it is not served.
    pub attachment: Option<Arc<Attachment>>,
}

impl ListenerOutcome<'_> {
    pub fn is_served(&self) -> bool {
        self.attachment.is_some()
    }

    /// Whether a route of `kind` in `namespace` may attach to this listener of a Gateway in `own_namespace`.
    pub fn allows(&self, kind: &str, namespace: &str, own_namespace: &str, resources: &Resources) -> bool {
        let namespaces = &self.spec.allowed_routes.namespaces;
        let is_selected = || {
            let selector = Selector::from_label_selector(namespaces.selector.as_ref()?).ok()?;
            let found = resources.namespaces.objects.get(&(String::new(), namespace.to_owned()))?;
            Some(selector.matches(found.metadata.labels.as_ref().unwrap_or(&BTreeMap::new())))
        };
        self.kinds.contains(&kind)
            && match namespaces.from.as_deref() {
                None | Some("Same") => namespace == own_namespace,
                Some("All") => true,
                Some("Selector") => is_selected() == Some(true),
                Some(_) => false,
            }
    }
}

/// What older listeners have taken.
struct Claims {
    /// Whether each port uses TLS.
    ports: HashMap<u16, bool>,
    certificates: HashMap<(u16, String), Vec<Arc<CertifiedKey>>>,
}

pub fn class_fault(class: &GatewayClass) -> Option<Fault> {
    (!class.parameters_ref.is_null())
        .then(|| Fault::new("InvalidParameters", "the GatewayClass has a parametersRef, which is not supported"))
}

pub fn add<'a>(
    compiler: &mut Compiler<'_>,
    resources: &'a Resources,
    endpoint: &Endpoint,
) -> BTreeMap<&'a Key, GatewayOutcome<'a>> {
    let mut all: Vec<_> = resources.gateways.objects.iter().collect();
    all.sort_by_key(|&(_, gateway)| seniority(&gateway.metadata));
    let ports = [(endpoint.http_port, false), (endpoint.https_port, true)].into();
    let (mut claims, mut outcomes) = (Claims { ports, certificates: HashMap::new() }, BTreeMap::new());
    for (key, object) in all {
        let class = resources.classes.objects.get(&(String::new(), object.spec.gateway_class_name.clone()));
        let Some(class) = class.filter(|class| class.spec.controller_name == CONTROLLER) else { continue };
        let rejected = class_fault(&class.spec).or_else(|| gateway_fault(&object.spec, endpoint));
        let mut listeners: Vec<_> =
            object.spec.listeners.iter().map(|spec| judge(spec, &object.spec, endpoint)).collect();
        for listener in &mut listeners {
            let certificates = certificates(compiler, resources, &key.0, listener);
            listener.unresolved = certificates.as_ref().err().cloned().or(listener.unresolved.take());
            let is_valid = rejected.is_none() && listener.rejected.is_none() && listener.conflict.is_none();
            let (true, Ok(certificates)) = (is_valid, certificates) else { continue };
            listener.conflict = claims.claim(listener, certificates).err();
            listener.attachment = listener.conflict.is_none().then(|| attachment(listener, &object.spec, endpoint));
            if listener.is_served() {
                claim_host(compiler, &listener.spec.hostname, &key.0);
            }
        }
        outcomes.insert(key, GatewayOutcome { object, rejected, listeners });
    }
    for ((port, hostname), certificates) in claims.certificates {
        compiler.compiled.table.paths_mut(&hostname).listener_certificates.push((port, certificates));
    }
    outcomes
}

/// Keeps the requests for `host`, on every port, from the broader rules of other namespaces.
pub fn claim_host(compiler: &mut Compiler<'_>, host: &str, namespace: &str) {
    if !host.is_empty() {
        compiler.compiled.table.paths_mut(host).gateway_owners.insert(namespace.to_owned());
    }
}

/// Settings that restrict who can connect must not be ignored.
fn gateway_fault(gateway: &Gateway, endpoint: &Endpoint) -> Option<Fault> {
    let requested = |at: usize| gateway.addresses[at]["value"].as_str()?.parse::<IpAddr>().ok();
    let has_own_addresses = gateway.addresses.len() == endpoint.addresses.len()
        && (0..gateway.addresses.len())
            .all(|at| requested(at).is_some_and(|address| endpoint.addresses.contains(&address)));
    if !gateway.addresses.is_empty() && !has_own_addresses {
        Some(Fault::new(
            "UnsupportedAddress",
            "every Gateway has the addresses of the Ingress controller; remove spec.addresses",
        ))
    } else if !gateway.infrastructure["parametersRef"].is_null() {
        Some(Fault::new("InvalidParameters", "spec.infrastructure.parametersRef is not supported"))
    } else {
        let has_tls = gateway.tls.as_object().is_some_and(|tls| !tls.is_empty());
        has_tls.then(|| Fault::new("Invalid", "spec.tls is not supported; for client certificates, use an Ingress"))
    }
}

fn port_of(listener: &Listener, endpoint: &Endpoint) -> u16 {
    endpoint.port(listener.protocol == "HTTPS", listener.port)
}

/// What can be decided from the Gateway alone.
fn judge<'a>(spec: &'a Listener, gateway: &Gateway, endpoint: &Endpoint) -> ListenerOutcome<'a> {
    let (is_http, is_tls) =
        (|listener: &Listener| matches!(&*listener.protocol, "HTTP" | "HTTPS"), spec.protocol == "HTTPS");
    let tls = &spec.tls;
    let rejected = if !is_http(spec) {
        Some(Fault::new("UnsupportedProtocol", "only HTTP and HTTPS are supported"))
    } else if spec.port == 0 {
        Some(Fault::new("PortUnavailable", "the listener has no port"))
    } else {
        let is_unusual = tls.mode.as_ref().is_some_and(|mode| mode != "Terminate")
            || !tls.options.is_empty()
            || !tls.frontend_validation.is_null();
        is_unusual.then(|| Fault::new("UnsupportedValue", "tls supports only the mode Terminate with certificateRefs"))
    };
    let port = port_of(spec, endpoint);
    let others =
        gateway.listeners.iter().filter(|other| !std::ptr::eq(*other, spec) && is_http(other) && is_http(spec));
    let conflict = others.filter(|other| port_of(other, endpoint) == port).find_map(|other| {
        let fault =
            |reason, what| Fault::new(reason, format!("the listener {} has the same port and {what}", other.name));
        if other.protocol != spec.protocol {
            return Some(fault("ProtocolConflict", "another protocol"));
        }
        (other.hostname == spec.hostname).then(|| fault("HostnameConflict", "hostname"))
    });
    let wanted = &spec.allowed_routes.kinds;
    let is_wanted = |kind: &&str| is_http(spec) && (wanted.is_empty() || wanted.iter().any(|one| one.is(GROUP, kind)));
    let kinds: Vec<&str> = ROUTE_KINDS.into_iter().filter(is_wanted).collect();
    let has_others = wanted.iter().any(|one| !kinds.iter().any(|kind| one.is(GROUP, kind)));
    let unresolved = has_others.then(|| Fault::new("InvalidRouteKinds", "only HTTPRoute and GRPCRoute are supported"));
    ListenerOutcome { spec, port, is_tls, kinds, rejected, conflict, unresolved, attached_routes: 0, attachment: None }
}

fn certificates(
    compiler: &mut Compiler<'_>,
    resources: &Resources,
    own_namespace: &str,
    listener: &ListenerOutcome<'_>,
) -> Result<Vec<Arc<CertifiedKey>>, Fault> {
    let (references, invalid) = (&listener.spec.tls.certificate_refs, "InvalidCertificateRef");
    if !listener.is_tls {
        return Ok(Vec::new());
    } else if references.is_empty() {
        return Err(Fault::new(invalid, "an HTTPS listener needs tls.certificateRefs"));
    }
    let loaded = references.iter().map(|reference| {
        let (namespace, name) = (reference.namespace.as_deref().unwrap_or(own_namespace), reference.name.as_str());
        if !reference.is("", "Secret") || !kubus_proto::selector::is_dns_subdomain(name) {
            return Err(Fault::new(invalid, format!("the certificate {name:?} must be a Secret")));
        }
        resources.permit(
            Reference { from_kind: "Gateway", from_namespace: own_namespace, kind: "Secret", name },
            namespace,
        )?;
        compiler
            .secret(namespace, name, |contents| contents.certificate.clone())
            .map_err(|cause| Fault::new(invalid, cause))
    });
    // Every reference is visited, so that all their Secrets are loaded at once.
    loaded.collect::<Vec<_>>().into_iter().collect()
}

impl Claims {
    /// Gateways share the controller's addresses, so they can share a port only with the same protocol, and a hostname
    /// only with the same certificates.
    fn claim(&mut self, listener: &ListenerOutcome<'_>, certificates: Vec<Arc<CertifiedKey>>) -> Result<(), Fault> {
        let port = listener.port;
        if *self.ports.entry(port).or_insert(listener.is_tls) != listener.is_tls {
            return Err(Fault::new(
                "ProtocolConflict",
                format!("port {port} has another protocol, for Ingresses or an older Gateway"),
            ));
        }
        if listener.is_tls {
            let known =
                self.certificates.entry((port, listener.spec.hostname.clone())).or_insert_with(|| certificates.clone());
            if !known.iter().map(|one| &one.cert).eq(certificates.iter().map(|one| &one.cert)) {
                return Err(Fault::new(
                    "HostnameConflict",
                    "an older Gateway has this port and hostname with another certificate",
                ));
            }
        }
        Ok(())
    }
}

fn attachment(listener: &ListenerOutcome<'_>, gateway: &Gateway, endpoint: &Endpoint) -> Arc<Attachment> {
    let hostname = listener.spec.hostname.clone();
    let on_port = gateway.listeners.iter().filter(|other| port_of(other, endpoint) == listener.port);
    let narrower = on_port.map(|other| &other.hostname).filter(|other| **other != hostname && covers(&hostname, other));
    Arc::new(Attachment { port: listener.port, excluded: narrower.cloned().collect(), hostname })
}
