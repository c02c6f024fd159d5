//! Turns one route of an IngressRoute into an Ingress. An unknown field may restrict access, so it fails. Pure.

use super::backend::{self, Upstream, is_default_transport};
use super::defaults::order_certificate;
use super::entry::STRING_PREFIX;
use super::front::{self, Front, HTTP_ENTRY_POINTS, is_usual};
use super::middleware::{self, Effects, FORCE_HTTPS, Reference};
use super::rule::{self, Match};
use super::{decode, is_kind};
use crate::import::selection::Selection;
use crate::import::{ImportArgs, title};
use crate::mapping::Object;
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubus_client::HasMetadata;
use kubus_proto::ingress_annotations;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    pub ingress_class_name: Option<String>,
    pub entry_points: Vec<String>,
    pub routes: Vec<Route>,
    tls: Option<Tls>,
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Tls {
    secret_name: String,
    cert_resolver: String,
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Route {
    #[serde(rename = "match")]
    pub rule: String,
    priority: i64,
    services: Vec<Value>,
    pub middlewares: Vec<Reference>,
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Backend {
    name: String,
    kind: Option<String>,
    namespace: Option<String>,
    port: Option<IntOrString>,
    scheme: Option<String>,
    pass_host_header: Option<bool>,
    servers_transport: Option<String>,
    #[serde(rename = "weight")]
    _weight: Option<IgnoredAny>,
    #[serde(rename = "strategy")]
    _strategy: Option<IgnoredAny>,
    #[serde(rename = "nativeLB")]
    _native: Option<IgnoredAny>,
    #[serde(rename = "responseForwarding")]
    _flushing: Option<IgnoredAny>,
}

impl Route {
    /// Among the routes that match a request, Traefik takes that with the highest.
    pub fn priority(&self) -> i64 {
        if self.priority == 0 { i64::try_from(self.rule.len()).unwrap_or(i64::MAX) } else { self.priority }
    }
}

fn check_known(fields: &BTreeMap<String, Value>, harmless: &[&str], parent: &str) -> anyhow::Result<()> {
    match fields.keys().find(|key| !harmless.contains(&key.as_str())) {
        Some(key) => bail!("an Ingress has nothing like its {parent}{key}"),
        None => Ok(()),
    }
}

pub struct Converted {
    pub ingress: Object,
    pub effects: Effects,
    pub notes: Vec<String>,
}

/// An IngressRoute, with what its routes depend on.
pub struct Converter<'a> {
    pub object: &'a Object,
    pub spec: &'a Spec,
    pub class: &'a str,
    pub front: &'a Front,
    pub selection: &'a Selection,
    pub args: &'a ImportArgs,
}

impl Converter<'_> {
    /// Its entry points that anyone may reach. A route that names none is on all.
    pub fn public_entry_points(&self) -> Vec<String> {
        if self.spec.entry_points.is_empty() {
            return vec!["web".to_owned(), "websecure".to_owned()];
        }
        let is_public = |name: &&String| is_usual(name) || self.args.publish_entry_point.contains(name);
        self.spec.entry_points.iter().filter(is_public).cloned().collect()
    }

    fn middlewares(&self, route: &Route) -> Vec<String> {
        let mut names = self.front.middlewares(&self.spec.entry_points);
        names.extend(route.middlewares.iter().map(|reference| reference.qualified(self.object.namespace())));
        names
    }

    fn effects(&self, route: &Route) -> anyhow::Result<Effects> {
        Effects::new(&self.middlewares(route), self.object.namespace(), self.selection)
    }

    /// What may refuse a client of the route.
    pub fn guards(&self, route: &Route) -> BTreeSet<String> {
        let mut guards = middleware::guards(&self.middlewares(route), self.object.namespace(), self.selection);
        let may_have_middlewares =
            |service: &Value| !service["middlewares"].is_null() || service["kind"] == "TraefikService";
        if !self.spec.other.is_empty()
            || self.spec.tls.as_ref().is_some_and(|tls| tls.other.contains_key("options"))
            || route.services.iter().any(may_have_middlewares)
        {
            guards.insert(title(self.object));
        }
        guards
    }

    pub fn is_http_only(&self) -> bool {
        front::is_http_only(&self.public_entry_points())
    }

    /// Whether no request reaches its Service. As an Ingress it would serve that over HTTPS, beside the real route.
    pub fn only_redirects(&self, route: &Route) -> bool {
        self.is_http_only() && self.effects(route).is_ok_and(|effects| effects.annotations.contains_key(FORCE_HTTPS))
    }

    pub fn convert(&self, route: &Route, name: &str) -> anyhow::Result<Converted> {
        check_known(&self.spec.other, &[], "")?;
        check_known(&route.other, &["kind", "syntax", "observability"], "")?;
        let entry_points = self.public_entry_points();
        if entry_points.is_empty() {
            let name = &self.spec.entry_points[0];
            bail!(
                "its entry point {name} may have been private; to serve it anyway, pass --publish-entry-point {name}"
            );
        }
        let matches = rule::parse(&route.rule);
        if let Some(condition) = matches.iter().find_map(|found| found.unsupported.as_ref()) {
            bail!("its rule has {condition}, which an Ingress cannot match");
        }
        let mut effects = self.effects(route)?;
        let mut notes = Vec::new();
        let backend = self.backend(route, &mut effects)?;
        if self.spec.tls.is_some()
            || entry_points.iter().all(|name| is_usual(name) && !HTTP_ENTRY_POINTS.contains(&name.as_str()))
        {
            ensure!(!self.is_http_only(), "it has TLS on the entry point for HTTP");
            effects.set(FORCE_HTTPS, "true")?;
        }

        let mut by_host: BTreeMap<Option<&str>, Vec<Value>> = BTreeMap::new();
        for found in &matches {
            let path = found.path_or_root();
            effects.change_path(&path)?;
            let path_type = match path.text.as_str() {
                _ if path.is_exact => "Exact",
                "/" => "Prefix",
                _ => STRING_PREFIX,
            };
            let entry = json!({"path": path.text, "pathType": path_type, "backend": {"service": backend}});
            by_host.entry(found.host.as_deref()).or_default().push(entry);
        }
        if by_host.contains_key(&None) {
            notes.push("Warning: its rule without a host now applies only to hosts that no Ingress names".to_owned());
        }
        let rules = Vec::from_iter(by_host.iter().map(|(host, paths)| json!({"host": host, "http": {"paths": paths}})));
        let annotations = BTreeMap::from_iter(effects.keyed());
        let mut ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": name, "namespace": self.object.namespace()},
            "spec": {"ingressClassName": self.class, "rules": rules},
            // The check for private addresses reads this.
            "status": {"loadBalancer": {"ingress": self.front.addresses}}});
        if !annotations.is_empty() {
            ingress["metadata"]["annotations"] = json!(annotations);
        }
        self.add_tls(&mut ingress, &matches, &effects, &mut notes)?;
        kubus_manifest::remove_nulls(&mut ingress);
        let ingress = Object::from(ingress);
        if let Some(invalid) = ingress.typed::<Ingress>().into_iter().flat_map(ingress_annotations::unsupported).next()
        {
            bail!("{invalid}");
        }
        Ok(Converted { ingress, effects, notes })
    }

    fn add_tls(
        &self,
        ingress: &mut Value,
        matches: &[Match],
        effects: &Effects,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let absent = Tls::default();
        let tls = self.spec.tls.as_ref().unwrap_or(&absent);
        check_known(&tls.other, &["domains", "store"], "tls.")?;
        let hosts: BTreeSet<&str> = matches.iter().filter_map(|found| found.host.as_deref()).collect();
        let has_resolver = !tls.cert_resolver.is_empty()
            || (self.spec.tls.is_none() && self.front.has_resolver(&self.spec.entry_points));
        if !tls.secret_name.is_empty() {
            ingress["spec"]["tls"] = json!([{"secretName": tls.secret_name}]);
        } else if has_resolver && !hosts.is_empty() {
            notes.push(order_certificate(ingress, self.selection)?);
        } else if effects.annotations.contains_key(FORCE_HTTPS) {
            notes.push(
                "Warning: Traefik's default certificate is not imported; give it an entry in spec.tls".to_owned(),
            );
        }
        if !hosts.is_empty()
            && let Some(entry) = ingress.pointer_mut("/spec/tls/0")
        {
            entry["hosts"] = json!(hosts);
        }
        Ok(())
    }

    fn backend(&self, route: &Route, effects: &mut Effects) -> anyhow::Result<Value> {
        let namespace = self.object.namespace();
        let [service] = route.services.as_slice() else { bail!("a path of an Ingress has exactly one Service") };
        let backend: Backend = decode(service).context("its Service")?;
        let name = &backend.name;
        ensure!(
            matches!(backend.kind.as_deref(), None | Some("Service")) && !name.contains('@'),
            "{name} is no Service"
        );
        let home = backend.namespace.as_deref().filter(|home| !home.is_empty()).unwrap_or(namespace);
        ensure!(backend.pass_host_header != Some(false), "its Service has passHostHeader: false");
        let port = backend.port.with_context(|| format!("it names no port of {name}"))?;
        if let Some(transport) = &backend.servers_transport {
            ensure!(home == namespace, "its Service {name} is in another namespace, and has a transport");
            let is_named = |other: &&Object| {
                is_kind(other, "ServersTransport") && other.namespace() == namespace && other.name() == transport
            };
            let found = self.selection.source.iter().find(is_named);
            ensure!(found.is_some_and(is_default_transport), "Kubus has no equivalent of the transport {transport}");
        }

        let ports = self.selection.find("Service", home, name).and_then(|found| found.service_spec()?.ports.as_ref());
        let declared = ports.into_iter().flatten().find(|declared| match &port {
            IntOrString::Int(number) => declared.port == *number,
            IntOrString::String(name) => declared.name.as_ref() == Some(name),
        });
        let has_transport = backend.servers_transport.is_some();
        let upstreams = [Upstream { port: declared, scheme: backend.scheme.as_deref(), has_transport }];
        if let Some(protocol) = backend::protocol(&upstreams)? {
            effects.set(backend::PROTOCOL, protocol)?;
        }
        effects.objections.extend(backend::verification(&upstreams, self.front));
        if home != namespace {
            let alias = self.alias(home, name, effects)?;
            let port = declared.with_context(|| format!("the port of {name} was not found; export {home} too"))?.port;
            return Ok(json!({"name": alias, "port": {"number": port}}));
        }
        Ok(match port {
            IntOrString::Int(number) => json!({"name": name, "port": {"number": number}}),
            IntOrString::String(port) => json!({"name": name, "port": {"name": port}}),
        })
    }

    /// Adds a Service that leads to one of another namespace, and returns its name.
    fn alias(&self, home: &str, name: &str, effects: &mut Effects) -> anyhow::Result<String> {
        ensure!(
            self.front.crosses_namespaces,
            "its Service {name} is in another namespace, and Traefik's arguments lack allowCrossNamespace"
        );
        let target = self.selection.find("Service", home, name).and_then(Object::service_spec);
        ensure!(target.is_none_or(|spec| spec.external_name.is_none()), "its Service {name} is an ExternalName");
        let (alias, namespace) = (format!("{name}--{home}"), self.object.namespace());
        let is_free = !home.contains("--") && self.selection.find("Service", namespace, &alias).is_none();
        ensure!(is_free, "another Service may have the name {alias}");
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": alias, "namespace": namespace},
            "spec": {"type": "ExternalName", "externalName": format!("{name}.{home}.svc.cluster.local")}});
        effects.companions.push((service.into(), "it leads an Ingress to a Service of another namespace"));
        effects.services.push((home.to_owned(), name.to_owned()));
        Ok(alias)
    }
}
