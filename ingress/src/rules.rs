//! Builds the routing table from Ingresses, Services and EndpointSlices. No I/O.

use crate::backends::Backends;
use crate::blocklist::Scope;
use crate::settings::Settings;
use crate::table::{Key, PathKind, Paths, Route, Table};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressBackend, IngressClass, IngressSpec};
use kubus_proto::ingress::is_served;
use kubus_proto::ingress_annotations::{Effect, PREFIX, unsupported};
use std::sync::Arc;

/// A snapshot of the watched objects.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// All Ingresses, of any class.
    pub ingresses: Vec<Arc<Ingress>>,
    /// All IngressClasses.
    pub classes: Vec<Arc<IngressClass>>,
    /// All Services.
    pub services: Vec<Arc<Service>>,
    /// All EndpointSlices.
    pub slices: Vec<Arc<EndpointSlice>>,
}

impl Observed {
    /// Builds the table from the Ingresses that this controller serves. If two claim the same host and path, the older
    /// wins.
    pub fn table(&self) -> Table {
        let backends = Backends::new(&self.services, &self.slices);
        let mut ours: Vec<_> = self.ingresses.iter().filter(|ingress| is_served(ingress, &self.classes)).collect();
        ours.sort_by_key(|ingress| {
            let metadata = &ingress.metadata;
            (metadata.creation_timestamp.as_ref().map(|time| time.0), &metadata.namespace, &metadata.name)
        });
        let mut table = Table { ingresses: ours.len(), ..Table::default() };
        for ingress in ours {
            if let Some(spec) = &ingress.spec {
                add(&mut table, ingress, spec, &backends);
            }
        }
        table
    }
}

/// How ingress-nginx would match a path of `ingress`.
fn scope(ingress: &Ingress, path_type: &str) -> Scope {
    let mut names = ingress.metadata.annotations.iter().flatten().filter_map(|(key, _)| key.strip_prefix(PREFIX));
    match (path_type, names.any(|name| matches!(name, "use-regex" | "rewrite-target"))) {
        ("Exact", false) => Scope::Exact,
        ("Prefix", false) => Scope::Prefix,
        _ => Scope::Pattern,
    }
}

fn add(table: &mut Table, ingress: &Ingress, spec: &IngressSpec, backends: &Backends<'_>) {
    let metadata = &ingress.metadata;
    let key: Key = (metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default());
    let settings = Settings::of(ingress);
    let effect = unsupported(ingress).map(|annotation| annotation.effect).max().unwrap_or(Effect::Ignored);
    let blocked = (effect != Effect::Ignored).then(|| Arc::new(Route::blocked(key.clone())));
    let route = |backend: &IngressBackend| {
        if blocked.is_some() {
            return blocked.clone();
        }
        // Only Service backends are supported, not resource backends.
        let found = backends.find(&key.0, backend.service.as_ref()?);
        let settings = Settings { speech: settings.speech.or(Some(found.speech)), ..settings.clone() };
        Some(Arc::new(Route { ingress: key.clone(), service: found.name, backends: found.addresses, settings }))
    };
    let default = spec.default_backend.as_ref().and_then(route);
    if let Some(default) = &default {
        table.anywhere.set_default(default.clone());
    }
    let host_of = |host: &Option<String>| host.as_deref().unwrap_or_default().to_ascii_lowercase();
    for rule in spec.rules.iter().flatten() {
        let host = host_of(&rule.host);
        let paths: &mut Paths =
            if host.is_empty() { &mut table.anywhere } else { table.hosts.entry(host).or_default() };
        if let (Effect::BlocksHosts, Some(route)) = (effect, &blocked) {
            paths.blocked.add("/", Scope::Host, route.clone());
        }
        for path in rule.http.iter().flat_map(|http| &http.paths) {
            let kind = if path.path_type == "Exact" { PathKind::Exact } else { PathKind::Prefix };
            let text = path.path.as_deref().unwrap_or("/");
            if let Some(route) = &blocked {
                paths.blocked.add(text, scope(ingress, &path.path_type), route.clone());
            } else if let Some(route) = route(&path.backend) {
                paths.add(text, kind, route);
            }
        }
        if let Some(default) = &default {
            paths.set_default(default.clone());
            // Otherwise a wildcard host's routes would come before this default backend.
            if default.is_blocked() {
                paths.blocked.add("/", Scope::Prefix, default.clone());
            }
        }
    }
    for tls in spec.tls.iter().flatten() {
        let Some(secret) = tls.secret_name.as_ref().filter(|name| !name.is_empty()) else { continue };
        let named = tls.hosts.iter().flatten().map(|host| host.to_ascii_lowercase());
        let mut hosts: Vec<String> = named.collect();
        if hosts.is_empty() {
            // A TLS entry without hosts applies to the hosts of the rules.
            hosts = spec.rules.iter().flatten().map(|rule| host_of(&rule.host)).collect();
        }
        if hosts.is_empty() {
            hosts.push(String::new());
        }
        for host in hosts {
            table.certificates.entry(host).or_insert_with(|| (key.0.clone(), secret.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn backend(service: &str) -> Value {
        json!({"service": {"name": service, "port": {"number": 80}}})
    }

    fn ingress(name: &str, made: &str, spec: Value) -> Arc<Ingress> {
        let metadata =
            json!({"namespace": "a", "name": name, "creationTimestamp": format!("2026-01-01T00:00:{made}Z")});
        Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("an ingress"))
    }

    fn rule(host: &str, path: &str, service: &str) -> Value {
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend(service)}]);
        json!({"host": host, "http": {"paths": paths}})
    }

    fn services(table: &Table, asked: &[(&str, &str)]) -> Vec<String> {
        let service = |(host, path): &(&str, &str)| table.route(host, path).map(|route| route.service.clone());
        asked.iter().map(|asked| service(asked).unwrap_or_default()).collect()
    }

    #[test]
    fn the_older_ingress_keeps_its_paths_and_foreign_ones_have_none() {
        let observed = Observed {
            ingresses: vec![
                ingress("new", "02", json!({"rules": [rule("Foo.com", "/", "late"), rule("foo.com", "/new", "new")]})),
                ingress(
                    "old",
                    "01",
                    json!({"rules": [rule("foo.com", "/", "old")], "defaultBackend": backend("rest")}),
                ),
                ingress("foreign", "00", json!({"ingressClassName": "x", "rules": [rule("foo.com", "/", "foreign")]})),
            ],
            ..Observed::default()
        };
        let table = observed.table();
        let asked = [("foo.com", "/"), ("foo.com", "/new"), ("bar.com", "/")];
        assert_eq!(services(&table, &asked), ["old:80", "new:80", "rest:80"]);
        assert_eq!(table.ingresses, 2);
    }

    #[test]
    fn certificates_are_for_the_hosts_that_are_named() {
        let (tls, rules) = (json!([{"secretName": "all"}]), json!([rule("foo.com", "/", "web")]));
        let observed = Observed {
            ingresses: vec![
                ingress("one", "01", json!({"tls": [{"hosts": ["Bar.com"], "secretName": "bar"}, {"hosts": ["x"]}]})),
                ingress("two", "02", json!({"tls": tls, "rules": rules})),
                ingress("three", "03", json!({"tls": tls, "defaultBackend": backend("web")})),
            ],
            ..Observed::default()
        };
        let mut certificates: Vec<(String, Key)> = observed.table().certificates.into_iter().collect();
        certificates.sort();
        let found: Vec<_> = certificates.iter().map(|(host, (_, name))| (host.as_str(), name.as_str())).collect();
        assert_eq!(found, [("", "all"), ("bar.com", "bar"), ("foo.com", "all")]);
    }
}
