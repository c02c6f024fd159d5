//! Decides which listeners are served, on which ports and with which certificates. Pure.

use super::addresses::Addresses;
use super::types::{Gateway, GatewayClass, Listener, Object};
use super::{Endpoint, Fault, Resources, RouteKind};
use crate::rules::{Compiler, seniority};
use crate::table::{Attachment, Entrance, Key, Route, Rule, covers};
use kubus_proto::gateway_api::{CONTROLLER, GROUP, Reference};
use kubus_proto::selector::Selector;
use rustls::sign::CertifiedKey;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

pub struct GatewayOutcome<'a> {
    pub object: &'a Object<Gateway>,
    pub rejected: Option<Fault>,
    /// The address that it has to itself.
    pub address: Option<IpAddr>,
    pub listeners: Vec<ListenerOutcome<'a>>,
}

pub struct ListenerOutcome<'a> {
    pub spec: &'a Listener,
    /// With the port on the host.
    pub entrance: Entrance,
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
    ports: HashMap<Entrance, bool>,
    /// None for a hostname that is passed through.
    certificates: HashMap<(Entrance, String), Vec<Arc<CertifiedKey>>>,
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
    let (ports, mut addresses) =
        (endpoint.ingress_entrances().into(), Addresses::new(endpoint, all.iter().map(|(_, gateway)| &***gateway)));
    let (mut claims, mut outcomes) = (Claims { ports, certificates: HashMap::new() }, BTreeMap::new());
    for (key, object) in all {
        let class = resources.classes.objects.get(&(String::new(), object.spec.gateway_class_name.clone()));
        let Some(class) = class.filter(|class| class.spec.controller_name == CONTROLLER) else { continue };
        let fault = class_fault(&class.spec).or_else(|| gateway_fault(&object.spec));
        let assigned = fault.map_or_else(|| addresses.assign(object), Err);
        let (address, rejected) = assigned.map_or_else(|fault| (None, Some(fault)), |address| (address, None));
        let mut listeners: Vec<_> =
            object.spec.listeners.iter().map(|spec| judge(spec, &object.spec, address, endpoint)).collect();
        for listener in &mut listeners {
            let certificates = certificates(compiler, resources, &key.0, listener);
            listener.unresolved = certificates.as_ref().err().cloned().or(listener.unresolved.take());
            let is_valid = rejected.is_none() && listener.rejected.is_none() && listener.conflict.is_none();
            let (true, Ok(certificates)) = (is_valid, certificates) else { continue };
            listener.conflict = claims.claim(listener, certificates).err();
            listener.attachment = listener.conflict.is_none().then(|| attachment(listener, &object.spec, endpoint));
            let Some(attachment) = &listener.attachment else { continue };
            claim_host(compiler, listener, &listener.spec.hostname, &key.0);
            let all = &mut compiler.compiled.table.anywhere;
            if listener.spec.is_passthrough() {
                all.passthrough_entrances.insert(listener.entrance);
            } else if listener.is_tls {
                all.listeners.push(attachment.clone());
            }
        }
        outcomes.insert(key, GatewayOutcome { object, rejected, address, listeners });
    }
    for ((entrance, hostname), certificates) in claims.certificates.into_iter().filter(|(_, all)| !all.is_empty()) {
        compiler.compiled.table.paths_mut(&hostname).listener_certificates.push((entrance, certificates));
    }
    outcomes
}

/// Closes the connections for the names of TLS listeners that no route has, instead of terminating them.
pub fn refuse_other_names(compiler: &mut Compiler<'_>, gateways: &BTreeMap<&Key, GatewayOutcome<'_>>) {
    for (key, gateway) in gateways {
        let listeners = gateway.listeners.iter().filter(|listener| listener.spec.is_passthrough());
        for attachment in listeners.flat_map(|listener| &listener.attachment) {
            let nowhere = Rule::plain(Arc::new(Route { ingress: Key::clone(key), ..Route::default() }));
            compiler.compiled.table.paths_mut(&attachment.hostname).passthroughs.push((attachment.clone(), nowhere));
        }
    }
}

/// Keeps the requests for `host`, on every port of the shared addresses, from the broader rules of other namespaces.
pub fn claim_host(compiler: &mut Compiler<'_>, listener: &ListenerOutcome<'_>, host: &str, namespace: &str) {
    if !host.is_empty() && listener.is_served() && listener.entrance.address.is_none() {
        compiler.compiled.table.paths_mut(host).gateway_owners.insert(namespace.to_owned());
    }
}

/// Settings that restrict who can connect must not be ignored.
fn gateway_fault(gateway: &Gateway) -> Option<Fault> {
    if !gateway.infrastructure["parametersRef"].is_null() {
        Some(Fault::new("InvalidParameters", "spec.infrastructure.parametersRef is not supported"))
    } else {
        let has_tls = gateway.tls.as_object().is_some_and(|tls| !tls.is_empty());
        has_tls.then(|| Fault::new("Invalid", "spec.tls is not supported; for client certificates, use an Ingress"))
    }
}

fn port_of(listener: &Listener, endpoint: &Endpoint) -> u16 {
    endpoint.port(listener.is_tls(), listener.port)
}

/// What can be decided from the Gateway alone.
fn judge<'a>(
    spec: &'a Listener,
    gateway: &Gateway,
    address: Option<IpAddr>,
    endpoint: &Endpoint,
) -> ListenerOutcome<'a> {
    let is_known = |listener: &Listener| listener.protocol == "HTTP" || listener.is_tls();
    let (tls, is_tls) = (&spec.tls, spec.is_tls());
    let mode = if spec.is_passthrough() { "Passthrough" } else { "Terminate" };
    let has_mode = tls.mode.as_deref().unwrap_or("Terminate") == mode;
    let rejected = if !is_known(spec) {
        Some(Fault::new("UnsupportedProtocol", "only HTTP, HTTPS and TLS are supported"))
    } else if spec.port == 0 {
        Some(Fault::new("PortUnavailable", "the listener has no port"))
    } else {
        let message = format!("{} supports only the TLS mode {mode}, without options", spec.protocol);
        let is_unusual = !has_mode || !tls.options.is_empty() || !tls.frontend_validation.is_null();
        is_unusual.then(|| Fault::new("UnsupportedValue", message))
    };
    let port = port_of(spec, endpoint);
    let others =
        gateway.listeners.iter().filter(|other| !std::ptr::eq(*other, spec) && is_known(other) && is_known(spec));
    let conflict = others.filter(|other| port_of(other, endpoint) == port).find_map(|other| {
        let fault =
            |reason, what| Fault::new(reason, format!("the listener {} has the same port and {what}", other.name));
        if other.is_tls() != is_tls {
            return Some(fault("ProtocolConflict", "another protocol"));
        }
        (other.hostname == spec.hostname).then(|| fault("HostnameConflict", "hostname"))
    });
    let fits = |kind: &RouteKind| match kind {
        RouteKind::Tls => spec.is_passthrough() && has_mode,
        RouteKind::Http | RouteKind::Grpc => is_known(spec) && !spec.is_passthrough(),
    };
    let wanted = &spec.allowed_routes.kinds;
    let is_wanted = |kind: &&str| wanted.is_empty() || wanted.iter().any(|one| one.is(GROUP, kind));
    let kinds: Vec<&str> = RouteKind::ALL.into_iter().filter(fits).map(RouteKind::name).filter(is_wanted).collect();
    let has_others = wanted.iter().any(|one| !kinds.iter().any(|kind| one.is(GROUP, kind)));
    let message = "HTTP and HTTPS support HTTPRoute and GRPCRoute, and TLS supports TLSRoute";
    let (unresolved, entrance) =
        (has_others.then(|| Fault::new("InvalidRouteKinds", message)), Entrance { address, port });
    ListenerOutcome {
        spec,
        entrance,
        is_tls,
        kinds,
        rejected,
        conflict,
        unresolved,
        attached_routes: 0,
        attachment: None,
    }
}

fn certificates(
    compiler: &mut Compiler<'_>,
    resources: &Resources,
    own_namespace: &str,
    listener: &ListenerOutcome<'_>,
) -> Result<Vec<Arc<CertifiedKey>>, Fault> {
    let (references, invalid) = (&listener.spec.tls.certificate_refs, "InvalidCertificateRef");
    if !listener.is_tls || listener.spec.is_passthrough() {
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
    /// On one address, Gateways can share a port only with the same protocol, and a hostname only with the same
    /// certificates.
    fn claim(&mut self, listener: &ListenerOutcome<'_>, certificates: Vec<Arc<CertifiedKey>>) -> Result<(), Fault> {
        let (entrance, port) = (listener.entrance, listener.entrance.port);
        if *self.ports.entry(entrance).or_insert(listener.is_tls) != listener.is_tls {
            return Err(Fault::new(
                "ProtocolConflict",
                format!("port {port} has another protocol, for Ingresses or an older Gateway"),
            ));
        }
        if listener.is_tls {
            let known = self
                .certificates
                .entry((entrance, listener.spec.hostname.clone()))
                .or_insert_with(|| certificates.clone());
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
    let on_port = gateway.listeners.iter().filter(|other| port_of(other, endpoint) == listener.entrance.port);
    let narrower = on_port.map(|other| &other.hostname).filter(|other| **other != hostname && covers(&hostname, other));
    Arc::new(Attachment { entrance: listener.entrance, excluded: narrower.cloned().collect(), hostname })
}
