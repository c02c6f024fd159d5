//! Compiles a route's rule: its matches, filters and backends. Pure.

use super::matches::Matcher;
use super::policies::Policies;
use super::routes::RouteOutcome;
use super::tls::Identity;
use super::types::{self, Filter, Match, ObjectReference};
use super::{Endpoint, Fault, Resources, RouteKind, filters};
use crate::backend_tls::BackendTls;
use crate::filters::{Filters, Mirror, Refusal, Split};
use crate::rules::Compiler;
use crate::settings::{BackendProtocol, Settings};
use crate::table::{Key, Route, Rule};
use kubus_proto::gateway_api::Reference;
use kubus_proto::ingress::foreign_access_control;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A route with what its rules are compiled against.
pub struct Source<'a> {
    pub key: &'a Key,
    pub kind: RouteKind,
    pub resources: &'a Resources,
    pub endpoint: &'a Endpoint,
    pub policies: &'a Policies<'a>,
    /// The Gateway's certificate for backends.
    pub identity: Option<&'a Identity>,
    /// Whether the backends get the client's own TLS connection, so that no BackendTLSPolicy applies.
    pub is_passthrough: bool,
}

pub struct CompiledRule {
    pub matchers: Vec<Matcher>,
    pub route: Arc<Route>,
    pub filters: Filters,
    pub problem: Option<String>,
}

/// Returns a backend's route with the filters that reach it; `None` if it is invalid.
type Resolve<'a> = dyn FnMut(&ObjectReference) -> Option<(Arc<Route>, Filters)> + 'a;

impl Source<'_> {
    fn is_grpc(&self) -> bool {
        self.kind == RouteKind::Grpc
    }

    pub fn rule(
        &self,
        compiler: &mut Compiler<'_>,
        spec: &types::Rule,
        outcome: &mut RouteOutcome<'_>,
    ) -> CompiledRule {
        let default = [Match::default()];
        let matches = if spec.matches.is_empty() { &default[..] } else { &spec.matches };
        let matchers: Vec<_> = matches.iter().map(|one| Matcher::new(one, self.is_grpc(), compiler.regexes)).collect();
        let resolve = &mut |target: &ObjectReference| {
            let resolved = self.resolve(compiler, spec, target, &mut outcome.services);
            resolved.map_err(|fault| _ = outcome.unresolved.get_or_insert(fault)).ok().flatten()
        };
        let resolved: Vec<_> = spec.backend_refs.iter().map(|backend| resolve(&backend.target)).collect();
        let destination = self.destination(spec, &matchers, resolved, resolve);
        if spec.filters.iter().any(|filter| filter.kind == "ExtensionRef") {
            outcome.unresolved.get_or_insert(Fault::new("InvalidKind", "no kind is supported in an ExtensionRef"));
        }
        let of_route = foreign_access_control(&outcome.object.metadata)
            .map(|key| format!("annotation {key} may restrict access and is not supported"));
        let of_service = spec.backend_refs.iter().map(|backend| &backend.target).find_map(|target| {
            compiler.service_protection(target.namespace.as_deref().unwrap_or(&self.key.0), &target.name)
        });
        match of_route.or(of_service).map_or(destination, Err) {
            Ok((route, filters)) => CompiledRule { matchers, route, filters, problem: None },
            Err(problem) => {
                let filters = self.refusal(spec.backend_refs.first().map_or("", |backend| &backend.target.name));
                CompiledRule { matchers, route: self.nowhere(), filters, problem: Some(problem) }
            }
        }
    }

    fn filters(&self, specs: &[Filter], prefix: Option<&str>, resolve: &mut Resolve<'_>) -> Result<Filters, String> {
        let mut all = filters::compile(specs, prefix, self.endpoint)?;
        for spec in specs.iter().filter(|spec| spec.kind == filters::MIRROR).map(|spec| &spec.request_mirror) {
            if self.is_grpc() {
                return Err("the calls of a GRPCRoute cannot be mirrored".to_owned());
            }
            let (fraction, target) = (filters::fraction(spec)?, resolve(&spec.backend_ref));
            all.mirrors.extend(target.map(|(route, own)| Mirror { rule: Rule::new(route, own), fraction }));
        }
        Ok(all)
    }

    fn destination(
        &self,
        spec: &types::Rule,
        matchers: &[Matcher],
        resolved: Vec<Option<(Arc<Route>, Filters)>>,
        resolve: &mut Resolve<'_>,
    ) -> Result<(Arc<Route>, Filters), String> {
        let unknown = spec.others.keys().find(|field| *field != "name");
        let unknown = unknown.map(|field| format!("the field {field} is not supported"));
        if let Some(problem) = matchers.iter().find_map(|matcher| matcher.problem.clone()).or(unknown) {
            return Err(problem);
        }
        let prefix = if let [only] = matchers { only.prefix() } else { None };
        let mut filters = self.filters(&spec.filters, prefix, resolve)?;
        filters::add_timing(&mut filters, spec)?;
        let (mut rules, mut weights) = (Vec::new(), Vec::new());
        for (backend, found) in spec.backend_refs.iter().zip(resolved).filter(|(backend, _)| backend.weight != Some(0))
        {
            let own = self.filters(&backend.filters, prefix, resolve)?;
            if own.redirect.is_some() || (own.rewrite.is_some() && filters.rewrite.is_some()) {
                return Err("a backend cannot redirect, or rewrite a path that its rule rewrites".to_owned());
            }
            rules.push(match found {
                Some((route, Filters { backend_tls, .. })) => Rule::new(route, Filters { backend_tls, ..own }),
                // The share of an invalid backend fails; it does not go to the others.
                None => Rule::new(self.nowhere(), self.refusal("")),
            });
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

    /// Also adds the backend to `services`. `None` if its BackendTLSPolicy or the Gateway's certificate cannot be
    /// applied, which their own status reports.
    fn resolve(
        &self,
        compiler: &Compiler<'_>,
        rule: &types::Rule,
        target: &ObjectReference,
        services: &mut BTreeSet<Key>,
    ) -> Result<Option<(Arc<Route>, Filters)>, Fault> {
        let (namespace, name) = (target.namespace.as_deref().unwrap_or(&self.key.0), target.name.as_str());
        if !target.is("", "Service") {
            return Err(Fault::new("InvalidKind", format!("the backend {name} must be a Service")));
        }
        self.resources.permit(
            Reference { from_kind: self.kind.name(), from_namespace: &self.key.0, kind: "Service", name },
            namespace,
        )?;
        let (port, key) = (target.port.unwrap_or_default(), (namespace.to_owned(), name.to_owned()));
        let Some(port_name) = compiler.backends.port_name(namespace, name, port) else {
            let message = format!("there is no Service {namespace}/{name} with the TCP port {port}");
            return Err(Fault::new("BackendNotFound", message));
        };
        services.insert(key.clone());
        let backend_tls = match (self.policies.of(key, port_name).filter(|_| !self.is_passthrough), self.identity) {
            (Some(None), _) | (Some(_), Some(Err(_))) => return Ok(None),
            (Some(Some(tls)), Some(Ok(own))) => {
                Some(Arc::new(BackendTls { client: Some(own.clone()), ..(*tls).clone() }))
            }
            (tls, _) => tls.flatten(),
        };
        let found = compiler.backends.of_port(namespace, name, port);
        let speech = Some(if self.is_grpc() { BackendProtocol::Http2 } else { found.speech });
        let mut settings = Settings { speech, ..Settings::default() };
        // A gRPC stream may be silent for long, and has its client's deadline.
        if self.is_grpc() || rule.timeouts.request.is_some() || rule.timeouts.backend_request.is_some() {
            settings.answer_limit = Duration::MAX;
        }
        let service = if namespace == self.key.0 { found.name } else { format!("{namespace}/{}", found.name) };
        let route = Route { ingress: self.label(), service, backends: found.addresses, settings };
        Ok(Some((Arc::new(route), Filters { backend_tls, ..Filters::default() })))
    }

    /// Its name in metrics, which no Ingress can have.
    fn label(&self) -> Key {
        (self.key.0.clone(), format!("{}/{}", self.kind.name().to_ascii_lowercase(), self.key.1))
    }

    fn nowhere(&self) -> Arc<Route> {
        Arc::new(Route { ingress: self.label(), ..Route::default() })
    }

    fn refusal(&self, service: &str) -> Filters {
        Filters { refusal: Some(Refusal::of_route(self.is_grpc(), service)), ..Filters::default() }
    }
}
