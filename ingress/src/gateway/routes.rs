//! Attaches routes to listeners, and compiles their rules into the table. Pure.
//! <https://gateway-api.sigs.k8s.io/api-types/httproute/>

use super::listeners::{GatewayOutcome, ListenerOutcome, claim_host};
use super::matches::Matcher;
use super::types::{self, BackendRef, Match, Object, ObjectReference};
use super::{Endpoint, Fault, Resources, filters};
use crate::filters::url::Location;
use crate::filters::{Filters, Refusal, Split};
use crate::rules::{Compiler, seniority};
use crate::settings::{BackendProtocol, Settings};
use crate::table::{Conditions, Key, Route, Rule, covers};
use kubus_proto::gateway_api::{GROUP, Reference};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub struct RouteOutcome<'a> {
    pub is_grpc: bool,
    pub object: &'a Object<types::Route>,
    /// The references to Gateways of this controller, each with the reason why it is not accepted.
    pub parents: Vec<(&'a ObjectReference, Option<Fault>)>,
    pub unresolved: Option<Fault>,
    /// Why a rule is not served.
    pub dropped: Option<String>,
}

/// A route with what its rules are compiled against.
struct Source<'a> {
    key: &'a Key,
    is_grpc: bool,
    resources: &'a Resources,
    endpoint: &'a Endpoint,
}

struct CompiledRule {
    matchers: Vec<Matcher>,
    route: Arc<Route>,
    filters: Filters,
    problem: Option<String>,
}

pub fn add<'a>(
    compiler: &mut Compiler<'_>,
    resources: &'a Resources,
    endpoint: &Endpoint,
    gateways: &mut BTreeMap<&'a Key, GatewayOutcome<'a>>,
) -> Vec<RouteOutcome<'a>> {
    let caches = [(false, &resources.http_routes), (true, &resources.grpc_routes)];
    let mut all: Vec<_> = caches
        .into_iter()
        .flat_map(|(is_grpc, cache)| cache.objects.iter().map(move |(key, route)| (is_grpc, key, &**route)))
        .collect();
    all.sort_by_key(|&(_, _, route)| seniority(&route.metadata));
    let add =
        |(is_grpc, key, object)| add_route(compiler, &Source { key, is_grpc, resources, endpoint }, object, gateways);
    all.into_iter().map(add).collect()
}

fn add_route<'a>(
    compiler: &mut Compiler<'_>,
    source: &Source<'_>,
    object: &'a Object<types::Route>,
    gateways: &mut BTreeMap<&Key, GatewayOutcome<'_>>,
) -> RouteOutcome<'a> {
    let mut outcome =
        RouteOutcome { is_grpc: source.is_grpc, object, parents: Vec::new(), unresolved: None, dropped: None };
    // The hostnames by Gateway and listener position. Two references may select the same listener.
    let mut attached: BTreeMap<(Key, usize), Vec<String>> = BTreeMap::new();
    for parent in object.spec.parent_refs.iter().filter(|parent| parent.is(GROUP, "Gateway")) {
        let key = (parent.namespace.clone().unwrap_or_else(|| source.key.0.clone()), parent.name.clone());
        let Some(gateway) = gateways.get(&key) else { continue };
        let selected = source.select(parent, &key.0, &gateway.listeners, &object.spec.hostnames);
        outcome.parents.push((parent, selected.as_ref().err().cloned()));
        attached.extend(selected.into_iter().flatten().map(|(position, hosts)| ((key.clone(), position), hosts)));
    }
    if outcome.parents.is_empty() {
        return outcome;
    }
    compiler.regexes.charge_to(&source.key.0);
    let default = [types::Rule::default()];
    let specs = if object.spec.rules.is_empty() { &default[..] } else { &object.spec.rules };
    let rules: Vec<_> = specs.iter().map(|spec| source.rule(compiler, spec, &mut outcome.unresolved)).collect();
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
    for ((key, position), hosts) in attached {
        let Some(listener) = gateways.get_mut(&key).map(|gateway| &mut gateway.listeners[position]) else { continue };
        listener.attached_routes += usize::from(!is_invalid);
        for host in hosts.iter().filter(|_| listener.is_served()) {
            claim_host(compiler, host, &source.key.0);
            claim_host(compiler, host, &key.0);
        }
        rules.iter().for_each(|rule| rule.insert(compiler, listener, &hosts));
    }
    outcome
}

impl CompiledRule {
    fn insert(&self, compiler: &mut Compiler<'_>, listener: &ListenerOutcome<'_>, hosts: &[String]) {
        let Some(attachment) = &listener.attachment else { return };
        let mut filters = self.filters.clone();
        if let Some(Location::Url { host, port, .. }) = filters.redirect.as_mut().map(|redirect| &mut redirect.location)
        {
            port.get_or_insert(if host.is_some() { listener.spec.port } else { listener.port });
        }
        let filters = (!filters.is_empty()).then(|| Arc::new(filters));
        for matcher in &self.matchers {
            let conditions = Some(Conditions { attachment: attachment.clone(), criteria: matcher.criteria.clone() });
            let rule = Arc::new(Rule { route: self.route.clone(), filters: filters.clone(), conditions });
            for host in hosts {
                matcher.insert(compiler.compiled.table.paths_mut(host), rule.clone(), self.problem.is_some());
            }
        }
    }
}

impl Source<'_> {
    fn kind(&self) -> &'static str {
        if self.is_grpc { "GRPCRoute" } else { "HTTPRoute" }
    }

    /// The positions of the listeners that `parent` attaches to, each with the hostnames that it shares with the route.
    fn select(
        &self,
        parent: &ObjectReference,
        namespace: &str,
        listeners: &[ListenerOutcome<'_>],
        hostnames: &[String],
    ) -> Result<Vec<(usize, Vec<String>)>, Fault> {
        let mut found: Vec<_> = listeners.iter().enumerate().collect();
        let mut narrow = |reason, message: &str, keeps: &dyn Fn(&ListenerOutcome<'_>) -> bool| {
            found.retain(|(_, listener)| keeps(listener));
            if found.is_empty() { Err(Fault::new(reason, message)) } else { Ok(()) }
        };
        narrow("NoMatchingParent", "the Gateway has no listener with this sectionName and port", &|listener| {
            parent.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
                && parent.port.is_none_or(|port| port == listener.spec.port)
        })?;
        narrow(
            "NotAllowedByListeners",
            "no listener's allowedRoutes admit this kind from this namespace",
            &|listener| listener.allows(self.kind(), &self.key.0, namespace, self.resources),
        )?;
        narrow("NoMatchingListenerHostname", "no listener's hostname matches the route's hostnames", &|listener| {
            !intersection(&listener.spec.hostname, hostnames).is_empty()
        })?;
        Ok(found
            .into_iter()
            .map(|(position, listener)| (position, intersection(&listener.spec.hostname, hostnames)))
            .collect())
    }

    fn rule(&self, compiler: &mut Compiler<'_>, spec: &types::Rule, unresolved: &mut Option<Fault>) -> CompiledRule {
        let default = [Match::default()];
        let matches = if spec.matches.is_empty() { &default[..] } else { &spec.matches };
        let matchers: Vec<_> = matches.iter().map(|one| Matcher::new(one, self.is_grpc, compiler.regexes)).collect();
        let resolved: Vec<_> = spec.backend_refs.iter().map(|backend| self.resolve(compiler, spec, backend)).collect();
        let is_extended = spec.filters.iter().any(|filter| filter.kind == "ExtensionRef");
        let extension = is_extended.then(|| Fault::new("InvalidKind", "no kind is supported in an ExtensionRef"));
        *unresolved =
            unresolved.take().or(resolved.iter().find_map(|route| route.as_ref().err().cloned())).or(extension);
        match self.destination(spec, &matchers, resolved) {
            Ok((route, filters)) => CompiledRule { matchers, route, filters, problem: None },
            Err(problem) => {
                let filters = self.refusal(spec.backend_refs.first().map_or("", |backend| &backend.target.name));
                CompiledRule { matchers, route: self.nowhere(), filters, problem: Some(problem) }
            }
        }
    }

    fn destination(
        &self,
        spec: &types::Rule,
        matchers: &[Matcher],
        resolved: Vec<Result<Arc<Route>, Fault>>,
    ) -> Result<(Arc<Route>, Filters), String> {
        let unknown = spec
            .others
            .keys()
            .find(|field| *field != "name")
            .map(|field| format!("the field {field} is not supported"));
        if let Some(problem) = matchers.iter().find_map(|matcher| matcher.problem.clone()).or(unknown) {
            return Err(problem);
        }
        let prefix = if let [only] = matchers { only.prefix() } else { None };
        let mut filters = filters::compile(&spec.filters, prefix, self.endpoint)?;
        filters.timeout = filters::timeout(&spec.timeouts)?;
        let (mut rules, mut weights) = (Vec::new(), Vec::new());
        for (backend, route) in spec.backend_refs.iter().zip(resolved).filter(|(backend, _)| backend.weight != Some(0))
        {
            let own = filters::compile(&backend.filters, prefix, self.endpoint)?;
            if own.redirect.is_some() || (own.rewrite.is_some() && filters.rewrite.is_some()) {
                return Err("a backend cannot redirect, or rewrite a path that its rule rewrites".to_owned());
            }
            // The share of an invalid backend fails; it does not go to the others.
            rules.push(
                route.map_or_else(|_| Rule::new(self.nowhere(), self.refusal("")), |route| Rule::new(route, own)),
            );
            weights.push(u64::from(backend.weight.unwrap_or(1)));
        }
        let route = rules.first().map_or_else(|| self.nowhere(), |rule| rule.route.clone());
        match &rules[..] {
            [] if filters.redirect.is_none() => filters = self.refusal(""),
            [] => {}
            [only] if only.filters.is_none() => {}
            _ => filters.split = Some(Split::Weighted { rules, weights }),
        }
        Ok((route, filters))
    }

    fn resolve(&self, compiler: &Compiler<'_>, rule: &types::Rule, backend: &BackendRef) -> Result<Arc<Route>, Fault> {
        let target = &backend.target;
        let (namespace, name) = (target.namespace.as_deref().unwrap_or(&self.key.0), target.name.as_str());
        if !target.is("", "Service") {
            return Err(Fault::new("InvalidKind", format!("the backend {name} must be a Service")));
        }
        self.resources.permit(
            Reference { from_kind: self.kind(), from_namespace: &self.key.0, kind: "Service", name },
            namespace,
        )?;
        let port = target.port.unwrap_or_default();
        if !compiler.backends.has_port(namespace, name, port) {
            return Err(Fault::new(
                "BackendNotFound",
                format!("there is no Service {namespace}/{name} with the TCP port {port}"),
            ));
        }
        let found = compiler.backends.of_port(namespace, name, port);
        let speech = Some(if self.is_grpc { BackendProtocol::Http2 } else { found.speech });
        let mut settings = Settings { speech, ..Settings::default() };
        // A gRPC stream may be silent for long, and has its client's deadline.
        if self.is_grpc || rule.timeouts.request.is_some() || rule.timeouts.backend_request.is_some() {
            settings.answer_limit = Duration::MAX;
        }
        let service = if namespace == self.key.0 { found.name } else { format!("{namespace}/{}", found.name) };
        Ok(Arc::new(Route { ingress: self.label(), service, backends: found.addresses, settings }))
    }

    /// Its name in metrics, which no Ingress can have.
    fn label(&self) -> Key {
        (self.key.0.clone(), format!("{}/{}", self.kind().to_ascii_lowercase(), self.key.1))
    }

    fn nowhere(&self) -> Arc<Route> {
        Arc::new(Route { ingress: self.label(), ..Route::default() })
    }

    fn refusal(&self, service: &str) -> Filters {
        Filters { refusal: Some(Refusal::of_route(self.is_grpc, service)), ..Filters::default() }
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
