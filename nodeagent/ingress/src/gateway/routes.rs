//! Attaches routes to listeners, and enters their rules into the table. Pure.
//! <https://gateway-api.sigs.k8s.io/api-types/httproute/>

use super::listeners::{GatewayOutcome, ListenerOutcome, add_user, claim_host};
use super::policies::Policies;
use super::rules::{CompiledRule, Source};
use super::types::{self, Object, ObjectReference};
use super::{Endpoint, Fault, Resources, RouteKind, sets};
use crate::filters::url::Location;
use crate::rules::{Claim, Compiler, Subject, seniority};
use crate::table::{Conditions, Entrance, Key, Rule, covers};
use kubus_proto::gateway_api::GROUP;
use kubus_proto::ingress::{HOST_CONTESTED, HOST_RESERVED};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

pub struct RouteOutcome<'a> {
    pub kind: RouteKind,
    pub object: &'a Object<types::Route>,
    /// The references to this controller's Gateways and ListenerSets, each with the reason why it is not accepted.
    pub parents: Vec<(&'a ObjectReference, Option<Fault>)>,
    /// The Gateways that it is attached to, and the Services that it sends requests to.
    pub gateways: BTreeSet<Key>,
    pub services: BTreeSet<Key>,
    pub unresolved: Option<Fault>,
    /// Why a rule is not served.
    pub dropped: Option<String>,
}

/// The oldest route for each hostname, with its Gateways. A request does not say which of the Gateways on one address it
/// is for, so no other may have routes for that name.
type Hostnames = HashMap<(Entrance, String), (BTreeSet<Key>, Arc<Subject>)>;

pub fn add<'a>(
    compiler: &mut Compiler<'_>,
    resources: &'a Resources,
    endpoint: &Endpoint,
    policies: &Policies<'_>,
    gateways: &mut BTreeMap<&'a Key, GatewayOutcome<'a>>,
) -> Vec<RouteOutcome<'a>> {
    let of_kind = |kind| resources.routes(kind).objects.iter().map(move |(key, route)| (kind, key, &**route));
    let (mut all, mut hostnames) = (Vec::from_iter(RouteKind::ALL.into_iter().flat_map(of_kind)), Hostnames::new());
    all.sort_by_key(|&(_, _, route)| seniority(&route.metadata));
    let add = |(kind, key, object)| {
        let source = Source { key, kind, resources, endpoint, policies, identity: None, is_passthrough: false };
        add_route(compiler, &source, object, gateways, &mut hostnames)
    };
    all.into_iter().map(add).collect()
}

fn add_route<'a>(
    compiler: &mut Compiler<'_>,
    source: &Source<'_>,
    object: &'a Object<types::Route>,
    gateways: &mut BTreeMap<&Key, GatewayOutcome<'_>>,
    hostnames: &mut Hostnames,
) -> RouteOutcome<'a> {
    let mut outcome = RouteOutcome {
        kind: source.kind,
        object,
        parents: Vec::new(),
        gateways: BTreeSet::new(),
        services: BTreeSet::new(),
        unresolved: None,
        dropped: None,
    };
    let subject = Subject::new(source.kind.name(), &object.metadata);
    // The hostnames by Gateway and listener position. Two references may select the same listener.
    let mut attached: BTreeMap<(Key, usize), Vec<String>> = BTreeMap::new();
    for parent in &object.spec.parent_refs {
        let named = (parent.namespace.clone().unwrap_or_else(|| source.key.0.clone()), parent.name.clone());
        let (key, set) = match sets::parent(source.resources, &named) {
            _ if parent.is(GROUP, "Gateway") => (named.clone(), None),
            Some(key) if parent.is(GROUP, sets::KIND) => (key, Some(&named)),
            _ => continue,
        };
        let Some(gateway) = gateways.get(&key) else { continue };
        let listeners = gateway.listeners.iter().enumerate().filter(|(_, listener)| listener.set == set);
        let selected = source.select(parent, &named.0, listeners.collect(), &object.spec.hostnames);
        let selected = selected.and_then(|all| unreserved(compiler, &subject, gateway, all));
        let selected =
            selected.and_then(|all| clash(compiler, &subject, hostnames, &key, gateway, &all).map_or(Ok(all), Err));
        outcome.parents.push((parent, selected.as_ref().err().cloned()));
        attached.extend(selected.into_iter().flatten().map(|(position, hosts)| ((key.clone(), position), hosts)));
    }
    if outcome.parents.is_empty() {
        return outcome;
    }
    compiler.regexes.charge_to(&source.key.0);
    let default = [types::Rule::default()];
    let specs = if object.spec.rules.is_empty() { &default[..] } else { &object.spec.rules };
    let rules: Vec<_> = specs.iter().map(|spec| source.rule(compiler, spec, &mut outcome)).collect();
    let mut problems = rules.iter().enumerate().filter_map(|(position, rule)| Some((position, rule.problem.as_ref()?)));
    outcome.dropped = problems
        .next()
        .map(|(position, problem)| format!("Dropped Rule {position}, which returns an error: {problem}"));
    let is_invalid = rules.iter().all(|rule| rule.problem.is_some());
    if let Some(message) = outcome.dropped.take_if(|_| is_invalid) {
        for (_, fault) in &mut outcome.parents {
            fault.get_or_insert_with(|| Fault::new("UnsupportedValue", &message));
        }
    }
    let mut claimed: HashMap<_, BTreeSet<Key>> = HashMap::new();
    for ((key, position), hosts) in attached {
        let Some(gateway) = gateways.get_mut(&key) else { continue };
        let (listener, identity) = (&mut gateway.listeners[position], gateway.identity.as_ref());
        listener.attached_routes += usize::from(!is_invalid);
        for host in hosts.iter().filter(|_| listener.is_served()) {
            add_user(compiler, listener, host, &subject);
            claim_host(compiler, listener, host, &source.key.0);
            claim_host(compiler, listener, host, &key.0);
            listener.set.iter().for_each(|set| claim_host(compiler, listener, host, &set.0));
            claimed.entry((listener.entrance, host.clone())).or_default().insert(key.clone());
        }
        // These listeners reach the backends in their own way.
        let source = Source { identity, is_passthrough: listener.spec.is_passthrough(), ..*source };
        let own: Option<Vec<_>> = (identity.is_some() || source.is_passthrough)
            .then(|| specs.iter().map(|spec| source.rule(compiler, spec, &mut outcome)).collect());
        own.as_ref().unwrap_or(&rules).iter().for_each(|rule| rule.insert(compiler, listener, &hosts));
        rules.iter().for_each(|rule| rule.claim(compiler, &subject, source.endpoint, listener, &hosts));
        outcome.gateways.insert(key);
    }
    for (name, owners) in claimed {
        hostnames.entry(name).or_insert((owners, subject.clone()));
    }
    outcome
}

/// Leaves out the hostnames that are reserved for other namespaces. It is a fault if none remains.
fn unreserved(
    compiler: &mut Compiler<'_>,
    subject: &Arc<Subject>,
    gateway: &GatewayOutcome<'_>,
    mut selected: Vec<(usize, Vec<String>)>,
) -> Result<Vec<(usize, Vec<String>)>, Fault> {
    let mut refused = Vec::new();
    for (position, hosts) in &mut selected {
        let Some(listener) = &gateway.listeners[*position].attachment else { continue };
        refused
            .extend(hosts.extract_if(.., |host| !listener.admits(compiler.owners().reservation(host), &subject.key.0)));
    }
    selected.retain(|(_, hosts)| !hosts.is_empty());
    let mut message = String::new();
    for host in refused.iter().filter(|host| selected.iter().all(|(_, hosts)| !hosts.contains(host))) {
        message = compiler.refuse_host(subject, host);
    }
    if selected.is_empty() { Err(Fault::new(HOST_RESERVED, message)) } else { Ok(selected) }
}

/// The fault of a route whose `selected` hostnames include one of another Gateway on the same address.
fn clash(
    compiler: &mut Compiler<'_>,
    subject: &Subject,
    hostnames: &Hostnames,
    key: &Key,
    gateway: &GatewayOutcome<'_>,
    selected: &[(usize, Vec<String>)],
) -> Option<Fault> {
    let served = selected.iter().filter(|(position, _)| gateway.listeners[*position].is_served());
    let mut names =
        served.flat_map(|(position, hosts)| hosts.iter().map(|host| (gateway.listeners[*position].entrance, host)));
    names.find_map(|(entrance, host)| {
        let (gateways, oldest) = hostnames.get(&(entrance, host.clone())).filter(|(all, _)| !all.contains(key))?;
        let (namespace, name) = gateways.first()?;
        let host = if host.is_empty() { "all hostnames" } else { host };
        compiler.report_on(oldest, HOST_CONTESTED, format!("{subject} was refused {host} on another Gateway"));
        let message = format!(
            "the Gateway {namespace}/{name} has the same address and port, and an older route for {host}; use another \
             hostname or port, or attach the route to that Gateway"
        );
        Some(Fault::new("HostnameConflict", message))
    })
}

impl CompiledRule {
    fn claim(
        &self,
        compiler: &mut Compiler<'_>,
        subject: &Arc<Subject>,
        endpoint: &Endpoint,
        listener: &ListenerOutcome<'_>,
        hosts: &[String],
    ) {
        let Some(attachment) = &listener.attachment else { return };
        let entrance = Some(listener.entrance);
        let is_on_ingress_port = endpoint.ingress_entrances().contains(&(listener.entrance, listener.is_tls));
        for host in hosts.iter().filter(|host| attachment.serves(host)) {
            for (requests, strength) in self.matchers.iter().filter_map(|matcher| matcher.requests(host)) {
                let service = self.route.service.clone();
                let claim = Claim { subject: subject.clone(), service, strength, entrance, is_on_ingress_port };
                compiler.ledger.add_claim(requests, claim);
            }
        }
    }

    fn insert(&self, compiler: &mut Compiler<'_>, listener: &ListenerOutcome<'_>, hosts: &[String]) {
        let Some(attachment) = &listener.attachment else { return };
        let (mut filters, table) = (self.filters.clone(), &mut compiler.compiled.table);
        if listener.spec.is_stream() {
            let rule = Rule::new(self.route.clone(), filters);
            return hosts
                .iter()
                .for_each(|host| table.paths_mut(host).streams.push((attachment.clone(), rule.clone())));
        }
        if let Some(Location::Url { host, port, .. }) = filters.redirect.as_mut().map(|redirect| &mut redirect.location)
        {
            port.get_or_insert(if host.is_some() { listener.spec.port } else { listener.entrance.port });
        }
        let filters = (!filters.is_empty()).then(|| Arc::new(filters));
        for matcher in &self.matchers {
            let conditions = Some(Conditions { attachment: attachment.clone(), criteria: matcher.criteria.clone() });
            let rule = Arc::new(Rule { route: self.route.clone(), filters: filters.clone(), conditions });
            for host in hosts {
                matcher.insert(table.paths_mut(host), rule.clone(), self.problem.is_some());
            }
        }
    }
}

impl Source<'_> {
    /// The positions of the listeners that `parent` attaches to, each with the hostnames that it shares with the route.
    fn select(
        &self,
        parent: &ObjectReference,
        namespace: &str,
        mut found: Vec<(usize, &ListenerOutcome<'_>)>,
        hostnames: &[String],
    ) -> Result<Vec<(usize, Vec<String>)>, Fault> {
        let mut narrow = |reason, message: &str, keeps: &dyn Fn(&ListenerOutcome<'_>) -> bool| {
            found.retain(|(_, listener)| keeps(listener));
            if found.is_empty() { Err(Fault::new(reason, message)) } else { Ok(()) }
        };
        narrow("NoMatchingParent", "the parent has no listener with this sectionName and port", &|listener| {
            parent.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
                && parent.port.is_none_or(|port| port == listener.spec.port)
        })?;
        narrow(
            "NotAllowedByListeners",
            "no listener's allowedRoutes admit this kind from this namespace",
            &|listener| listener.allows(self.kind.name(), &self.key.0, namespace, self.resources),
        )?;
        narrow("NoMatchingListenerHostname", "no listener's hostname matches the route's hostnames", &|listener| {
            !intersection(&listener.spec.hostname, hostnames).is_empty()
        })?;
        Ok(found
            .into_iter()
            .map(|(position, listener)| (position, intersection(&listener.spec.hostname, hostnames)))
            .collect())
    }
}

/// The narrower of each pair of hostnames that overlap. The empty one stands for all.
fn intersection(listener: &str, route: &[String]) -> Vec<String> {
    if route.is_empty() {
        return vec![listener.to_owned()];
    }
    let narrower = |name: &String| {
        if covers(listener, name) { Some(name.clone()) } else { covers(name, listener).then(|| listener.to_owned()) }
    };
    route.iter().filter_map(narrower).collect()
}
