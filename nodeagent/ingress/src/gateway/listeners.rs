//! Decides which listeners are served, on which ports and with which certificates. Pure.

use super::addresses::Addresses;
use super::sets::{self, SetOutcome};
use super::tls::{Identity, Referrer};
use super::types::{Gateway, GatewayClass, Listener, Object};
use super::{Endpoint, Fault, Resources, RouteKind};
use crate::rules::{Compiler, Subject, seniority};
use crate::table::{Attachment, Entrance, Key, Route, Rule, covers};
use crate::termination::Termination;
use kubus_api::acme::REQUEST_KEY;
use kubus_gateway_api::is_for_cert_manager;
use kubus_proto::gateway_api::{CONTROLLER, GROUP};
use kubus_proto::ingress::{HOST_CONTESTED, foreign_access_control};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

pub struct GatewayOutcome<'a> {
    pub object: &'a Object<Gateway>,
    pub rejected: Option<Fault>,
    /// The address that it has to itself.
    pub address: Option<IpAddr>,
    pub identity: Option<Identity>,
    /// Its own, and then those of its allowed ListenerSets.
    pub listeners: Vec<ListenerOutcome<'a>>,
    pub sets: Vec<SetOutcome<'a>>,
}

impl<'a> GatewayOutcome<'a> {
    /// The listeners of a ListenerSet, or the Gateway's own.
    pub fn listeners_of(&self, set: Option<&Key>) -> impl Iterator<Item = &ListenerOutcome<'a>> {
        self.listeners.iter().filter(move |listener| listener.set == set)
    }
}

pub struct ListenerOutcome<'a> {
    pub spec: &'a Listener,
    /// Its Gateway or ListenerSet.
    pub subject: Arc<Subject>,
    /// The ListenerSet that has it.
    pub set: Option<&'a Key>,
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

    /// Whether it keeps its port and hostname from other listeners of its Gateway, even while it is not served.
    pub fn has_place(&self) -> bool {
        self.spec.is_known() && (self.set.is_none() || self.conflict.is_none())
    }

    /// Whether a route of `kind` in `namespace` may attach to this listener, whose owner is in `own_namespace`.
    pub fn allows(&self, kind: &str, namespace: &str, own_namespace: &str, resources: &Resources) -> bool {
        self.kinds.contains(&kind) && resources.selects(&self.spec.allowed_routes.namespaces, namespace, own_namespace)
    }
}

/// What older listeners have taken.
struct Claims {
    /// Whether each port uses TLS.
    ports: HashMap<Entrance, bool>,
    names: HashMap<(Entrance, String), TlsUse>,
    /// The object that has each of those names.
    holders: HashMap<(Entrance, String), Arc<Subject>>,
}

/// Whether a hostname with TLS is for TLSRoutes, and how it is terminated.
type TlsUse = (bool, Option<Arc<Termination>>);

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
    let mut addresses = Addresses::new(endpoint, all.iter().map(|(_, gateway)| &***gateway));
    let (mut order, mut outcomes) = (Vec::new(), BTreeMap::new());
    for (key, object) in all {
        let class = resources.classes.objects.get(&(String::new(), object.spec.gateway_class_name.clone()));
        let Some(class) = class.filter(|class| class.spec.controller_name == CONTROLLER) else { continue };
        let fault = class_fault(&class.spec).or_else(|| gateway_fault(object));
        let assigned = fault.map_or_else(|| addresses.assign(object), Err);
        let (address, rejected) = assigned.map_or_else(|fault| (None, Some(fault)), |address| (address, None));
        let subject = Subject::new("Gateway", &object.metadata);
        let known = || object.spec.listeners.iter().filter(|listener| listener.is_known());
        let listeners = object.spec.listeners.iter().map(|spec| {
            let mut others = known().filter(|other| spec.is_known() && !std::ptr::eq(*other, spec));
            let conflict = reservation_fault(compiler, &subject, spec)
                .or_else(|| others.find_map(|other| conflict(spec, other, endpoint)));
            ListenerOutcome { conflict, ..judge(&subject, spec, address, endpoint) }
        });
        let listeners: Vec<_> = listeners.collect();
        let identity = Referrer { resources, kind: "Gateway", namespace: &key.0 }.identity(compiler, &object.spec);
        order.extend((0..listeners.len()).map(|position| (key.clone(), position)));
        outcomes.insert(key, GatewayOutcome { object, rejected, address, identity, listeners, sets: Vec::new() });
    }
    // Last, so that a ListenerSet cannot displace the listener of any Gateway.
    order.extend(sets::add(compiler, resources, endpoint, &mut outcomes));
    let mut claims =
        Claims { ports: endpoint.ingress_entrances().into(), names: HashMap::new(), holders: HashMap::new() };
    for (key, position) in order {
        let Some(gateway) = outcomes.get_mut(&key) else { continue };
        serve(compiler, Referrer { resources, kind: "Gateway", namespace: &key.0 }, gateway, position, &mut claims);
    }
    for ((entrance, hostname), (is_stream, termination)) in claims.names {
        if let Some(termination) = termination.filter(|_| !is_stream) {
            compiler.compiled.table.paths_mut(&hostname).terminations.push((entrance, termination));
        }
    }
    outcomes
}

/// Enters the listener at `position` into the table, if it is valid and its port and hostname are free.
fn serve(
    compiler: &mut Compiler<'_>,
    referrer: Referrer<'_>,
    gateway: &mut GatewayOutcome<'_>,
    position: usize,
    claims: &mut Claims,
) {
    let (spec, entrance) = (gateway.listeners[position].spec, gateway.listeners[position].entrance);
    let on_port = gateway.listeners.iter().filter(|other| other.entrance == entrance && other.has_place());
    let narrower = on_port.map(|other| &other.spec.hostname);
    let excluded =
        narrower.filter(|other| **other != spec.hostname && covers(&spec.hostname, other)).cloned().collect();

    let listener = &mut gateway.listeners[position];
    let owner = listener.set.map_or(referrer, |set| Referrer { kind: sets::KIND, namespace: &set.0, ..referrer });
    let mut termination = None;
    if spec.is_tls() && !spec.is_passthrough() {
        let Some(own) = referrer.termination(compiler, &gateway.object.spec, owner, listener) else { return };
        termination = Some(Arc::new(own));
    }
    if gateway.rejected.is_some() || listener.rejected.is_some() || listener.conflict.is_some() {
        return;
    }
    listener.conflict = claims.claim(listener, &termination).err();
    let name = (entrance, spec.hostname.clone());
    if listener.conflict.is_some() {
        if let Some(holder) = claims.holders.get(&name) {
            let message = format!(
                "the listener {} of {} conflicts on port {}, and is not served",
                spec.name, listener.subject, spec.port
            );
            compiler.report_on(holder, HOST_CONTESTED, message);
        }
        return;
    }
    claims.holders.entry(name).or_insert_with(|| listener.subject.clone());
    let domain = compiler.owners().reservation(&spec.hostname).map(|reservation| reservation.domain.to_owned());
    let attachment = Arc::new(Attachment { entrance, hostname: spec.hostname.clone(), excluded, domain, termination });
    add_user(compiler, listener, &spec.hostname, &listener.subject);
    listener.attachment = Some(attachment.clone());
    claim_host(compiler, listener, &spec.hostname, referrer.namespace);
    claim_host(compiler, listener, &spec.hostname, owner.namespace);
    let is_automatic = spec.tls.options.get(REQUEST_KEY).is_some_and(|value| value == "true");
    if is_automatic && !is_for_cert_manager(&gateway.object.metadata) {
        compiler.compiled.table.paths_mut(&spec.hostname).acme_owners.push(owner.namespace.to_owned());
    }
    let all = &mut compiler.compiled.table.anywhere;
    if spec.is_stream() {
        all.stream_entrances.insert(entrance);
    } else if spec.is_tls() {
        all.listeners.push(attachment);
    }
}

/// Closes the connections for the names of TLS listeners that no route has, instead of serving HTTPS on them.
pub fn refuse_other_names(compiler: &mut Compiler<'_>, gateways: &BTreeMap<&Key, GatewayOutcome<'_>>) {
    for (key, gateway) in gateways {
        let listeners = gateway.listeners.iter().filter(|listener| listener.spec.is_stream());
        for attachment in listeners.flat_map(|listener| &listener.attachment) {
            let nowhere = Rule::plain(Arc::new(Route { ingress: Key::clone(key), ..Route::default() }));
            compiler.compiled.table.paths_mut(&attachment.hostname).streams.push((attachment.clone(), nowhere));
        }
    }
}

/// Keeps the requests for `host`, on every port of the shared addresses, from the broader rules of other namespaces.
pub fn claim_host(compiler: &mut Compiler<'_>, listener: &ListenerOutcome<'_>, host: &str, namespace: &str) {
    if !host.is_empty() && listener.is_served() && listener.entrance.address.is_none() {
        compiler.compiled.table.paths_mut(host).gateway_owners.insert(namespace.to_owned());
    }
}

/// Records that `subject` uses `host` on a listener that is served.
pub fn add_user(compiler: &mut Compiler<'_>, listener: &ListenerOutcome<'_>, host: &str, subject: &Arc<Subject>) {
    if listener.entrance.address.is_none() {
        compiler.ledger.add_user(subject, host);
    }
    if listener.is_tls && !listener.spec.is_stream() && !compiler.owners().is_empty() {
        let user = (listener.entrance, subject.key.0.clone(), host.to_owned());
        compiler.compiled.table.paths_mut(&listener.spec.hostname).termination_users.push(user);
    }
}

pub fn reservation_fault(compiler: &mut Compiler<'_>, subject: &Arc<Subject>, spec: &Listener) -> Option<Fault> {
    let is_refused = compiler.owners().refuses(&spec.hostname, &subject.key.0);
    is_refused.then(|| Fault::new("HostnameConflict", compiler.refuse_host(subject, &spec.hostname)))
}

/// Settings that restrict who can connect must not be ignored.
fn gateway_fault(object: &Object<Gateway>) -> Option<Fault> {
    if let Some(key) = foreign_access_control(&object.metadata) {
        return Some(Fault::new("Invalid", format!("annotation {key} may restrict access and is not supported")));
    }
    let gateway = &object.spec;
    if !gateway.infrastructure["parametersRef"].is_null() {
        return Some(Fault::new("InvalidParameters", "spec.infrastructure.parametersRef is not supported"));
    }
    let unknown = gateway.tls.others.keys().next()?;
    Some(Fault::new("Invalid", format!("spec.tls.{unknown} is not supported")))
}

fn port_of(listener: &Listener, endpoint: &Endpoint) -> u16 {
    endpoint.port(listener.is_tls(), listener.port)
}

/// Why a Gateway cannot have `spec` beside `other`, whose protocol is supported.
pub fn conflict(spec: &Listener, other: &Listener, endpoint: &Endpoint) -> Option<Fault> {
    let fault = |reason, what| Fault::new(reason, format!("the listener {} has the same port and {what}", other.name));
    if !spec.is_known() {
        (spec.protocol == "TCP" && spec.port == other.port).then(|| fault("ProtocolConflict", "another protocol"))
    } else if port_of(spec, endpoint) != port_of(other, endpoint) {
        None
    } else if other.is_tls() != spec.is_tls() {
        Some(fault("ProtocolConflict", "another protocol"))
    } else {
        (other.hostname == spec.hostname).then(|| fault("HostnameConflict", "hostname"))
    }
}

/// What can be decided from the listener alone.
pub fn judge<'a>(
    subject: &Arc<Subject>,
    spec: &'a Listener,
    address: Option<IpAddr>,
    endpoint: &Endpoint,
) -> ListenerOutcome<'a> {
    let tls = &spec.tls;
    let has_mode = spec.is_passthrough() || tls.mode.as_deref().is_none_or(|mode| mode == "Terminate");
    let rejected = if !spec.is_known() {
        Some(Fault::new("UnsupportedProtocol", "only HTTP, HTTPS and TLS are supported"))
    } else if spec.port == 0 {
        Some(Fault::new("PortUnavailable", "the listener has no port"))
    } else if !has_mode {
        Some(Fault::new("UnsupportedValue", format!("{} does not support this tls.mode", spec.protocol)))
    } else {
        let is_unusual = tls.options.keys().any(|key| key != REQUEST_KEY) || !tls.frontend_validation.is_null();
        let message = "tls.frontendValidation, and tls.options other than kubus.io/acme, are not supported";
        is_unusual.then(|| Fault::new("UnsupportedValue", message))
    };
    let fits = |kind: &RouteKind| match kind {
        RouteKind::Tls => spec.is_stream() && has_mode,
        RouteKind::Http | RouteKind::Grpc => spec.is_known() && !spec.is_stream(),
    };
    let wanted = &spec.allowed_routes.kinds;
    let is_wanted = |kind: &&str| wanted.is_empty() || wanted.iter().any(|one| one.is(GROUP, kind));
    let kinds: Vec<&str> = RouteKind::ALL.into_iter().filter(fits).map(RouteKind::name).filter(is_wanted).collect();
    let has_others = wanted.iter().any(|one| !kinds.iter().any(|kind| one.is(GROUP, kind)));
    let message = "HTTP and HTTPS support HTTPRoute and GRPCRoute, and TLS supports TLSRoute";
    ListenerOutcome {
        spec,
        subject: subject.clone(),
        set: None,
        entrance: Entrance { address, port: port_of(spec, endpoint) },
        is_tls: spec.is_tls(),
        kinds,
        rejected,
        conflict: None,
        unresolved: has_others.then(|| Fault::new("InvalidRouteKinds", message)),
        attached_routes: 0,
        attachment: None,
    }
}

impl Claims {
    /// On one address, Gateways can share a port only with the same protocol, and a hostname only with the same TLS
    /// settings.
    fn claim(&mut self, listener: &ListenerOutcome<'_>, termination: &Option<Arc<Termination>>) -> Result<(), Fault> {
        let (entrance, port) = (listener.entrance, listener.entrance.port);
        if *self.ports.entry(entrance).or_insert(listener.is_tls) != listener.is_tls {
            return Err(Fault::new(
                "ProtocolConflict",
                format!("port {port} has another protocol, for Ingresses or another Gateway"),
            ));
        }
        let (name, own) =
            ((entrance, listener.spec.hostname.clone()), (listener.spec.is_stream(), termination.clone()));
        if listener.is_tls && *self.names.entry(name).or_insert_with(|| own.clone()) != own {
            let message = "another Gateway has this port and hostname with other certificates or TLS settings";
            return Err(Fault::new("HostnameConflict", message));
        }
        Ok(())
    }
}
