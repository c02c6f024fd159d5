//! Turns Traefik's middlewares into the annotations of an Ingress. An unknown field may restrict access, so it fails. Pure.

use super::rule::{Path, is_literal_path};
use super::{decode, headers, is_kind};
use crate::import::objection::Objection;
use crate::import::selection::Selection;
use crate::mapping::Object;
use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kubus_client::HasMetadata;
use kubus_proto::ingress_annotations::{FORWARD_AUTH, HSTS, PASS_AUTHORIZATION, PREFIX, STRIP_PREFIX};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const PROVIDER: &str = "@kubernetescrd";
/// How many middlewares one route may name, with those of its chains.
const MIDDLEWARES_LIMIT: usize = 64;
pub const FORCE_HTTPS: &str = "force-ssl-redirect";
/// The types that neither decide who gets a response, nor from which path.
const OPTIONAL: [&str; 7] =
    ["circuitBreaker", "compress", "contentType", "headers", "inFlightReq", "rateLimit", "retry"];

#[derive(Clone, Debug, Deserialize)]
pub struct Reference {
    name: String,
    #[serde(default)]
    namespace: String,
}

impl Reference {
    /// The name in Traefik's annotations and arguments, such as `shop-auth@kubernetescrd`.
    pub fn qualified(&self, namespace: &str) -> String {
        if self.name.contains('@') {
            return self.name.clone();
        }
        let namespace = if self.namespace.is_empty() { namespace } else { &self.namespace };
        format!("{namespace}-{}{PROVIDER}", self.name)
    }
}

pub fn qualified_name(middleware: &Object) -> String {
    format!("{}-{}{PROVIDER}", middleware.namespace(), middleware.name())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
enum Middleware {
    Chain {
        middlewares: Vec<Reference>,
    },
    #[serde(alias = "ipWhiteList")]
    IpAllowList {
        source_range: Vec<String>,
    },
    BasicAuth {
        secret: String,
        realm: Option<String>,
        #[serde(default)]
        remove_header: bool,
    },
    ForwardAuth {
        address: String,
        #[serde(default)]
        auth_response_headers: Vec<String>,
        /// Kubus takes these headers only from its own trusted proxies.
        #[serde(rename = "trustForwardHeader")]
        _trust: Option<IgnoredAny>,
        #[serde(rename = "maxResponseBodySize")]
        _response_limit: Option<IgnoredAny>,
    },
    AddPrefix {
        prefix: String,
    },
    RedirectScheme {
        scheme: String,
        port: Option<String>,
        #[serde(rename = "permanent")]
        _permanent: Option<IgnoredAny>,
    },
    StripPrefix {
        prefixes: Vec<String>,
        #[serde(rename = "forceSlash")]
        _force_slash: Option<IgnoredAny>,
    },
    Buffering {
        #[serde(default)]
        max_request_body_bytes: u64,
        #[serde(rename = "memRequestBodyBytes")]
        _request_memory: Option<IgnoredAny>,
        #[serde(rename = "memResponseBodyBytes")]
        _response_memory: Option<IgnoredAny>,
    },
}

const CONVERTED: [&str; 9] = [
    "addPrefix",
    "basicAuth",
    "buffering",
    "chain",
    "forwardAuth",
    "ipAllowList",
    "ipWhiteList",
    "redirectScheme",
    "stripPrefix",
];

enum PathChange {
    /// The first of these that a path has.
    Strip(Vec<String>),
    Add(String),
}

/// What a list of middlewares does.
#[derive(Default)]
pub struct Effects {
    /// Those of ingress-nginx are without their prefix.
    pub annotations: BTreeMap<&'static str, String>,
    path_change: Option<PathChange>,
    /// What the Ingress needs in its namespace, each with a note.
    pub companions: Vec<(Object, &'static str)>,
    /// The namespace and name of each Service elsewhere that it needs.
    pub services: Vec<(String, String)>,
    /// What the Ingress would do differently, such as each middleware that it can do without.
    pub objections: Vec<Objection>,
    visited: usize,
}

impl Effects {
    /// `names` are qualified. `namespace` is that of the Ingress.
    pub fn new(names: &[String], namespace: &str, selection: &Selection) -> anyhow::Result<Self> {
        let mut effects = Self::default();
        names.iter().try_for_each(|name| effects.add(name, namespace, selection))?;
        Ok(effects)
    }

    pub fn set(&mut self, key: &'static str, value: impl Into<String>) -> anyhow::Result<()> {
        let value = value.into();
        ensure!(*self.annotations.entry(key).or_insert(value.clone()) == value, "an Ingress can have only one {key}");
        Ok(())
    }

    /// Whether they may refuse a client.
    pub fn restricts_access(&self) -> bool {
        self.annotations.keys().any(|key| key.starts_with("auth-") || key.ends_with("-source-range"))
    }

    /// The annotations, with their whole keys.
    pub fn keyed(&self) -> impl Iterator<Item = (String, &str)> {
        let key = |name: &str| if name.contains('/') { name.to_owned() } else { format!("{PREFIX}{name}") };
        self.annotations.iter().map(move |(name, value)| (key(name), value.as_str()))
    }

    /// Adds the annotation that changes the requests for one path of the Ingress.
    pub fn change_path(&mut self, path: &Path) -> anyhow::Result<()> {
        match &self.path_change {
            None => Ok(()),
            Some(PathChange::Add(prefix)) => {
                // A rewrite makes the paths match in any letter case.
                ensure!(path.text == "/" && !path.is_exact, "an Ingress can add a prefix only for a whole host");
                self.set("rewrite-target", format!("{prefix}$request_uri?"))
            }
            Some(PathChange::Strip(prefixes)) => {
                let may_apply = |prefix: &&String| path.text.starts_with(*prefix) || prefix.starts_with(&path.text);
                let mut possible = prefixes.iter().filter(may_apply);
                let first = possible.next().or(prefixes.first()).context("it strips no prefix")?.clone();
                ensure!(
                    path.text.starts_with(&first) || possible.next().is_none(),
                    "an Ingress strips only one prefix"
                );
                self.set(STRIP_PREFIX, first)
            }
        }
    }

    fn set_path_change(&mut self, change: PathChange) -> anyhow::Result<()> {
        ensure!(self.path_change.replace(change).is_none(), "an Ingress can change a path only once");
        Ok(())
    }

    fn add(&mut self, name: &str, namespace: &str, selection: &Selection) -> anyhow::Result<()> {
        self.visited += 1;
        ensure!(self.visited <= MIDDLEWARES_LIMIT, "it has more than {MIDDLEWARES_LIMIT} middlewares");
        let is_named = |object: &&Object| is_kind(object, "Middleware") && qualified_name(object) == name;
        let found: Vec<&Object> = selection.source.iter().filter(is_named).collect();
        let middleware = found.first().with_context(|| format!("the middleware {name} was not found"))?;
        let spec = &middleware.json()["spec"];
        // Traefik has two API groups, and `a-b` in `c` has the name of `b` in `c-a`.
        let is_same = |other: &&Object| other.json()["spec"] == *spec && other.namespace() == middleware.namespace();
        ensure!(found.iter().all(is_same), "several middlewares have the name {name}");
        self.apply(middleware, namespace, selection).with_context(|| format!("the middleware {}", middleware.name()))
    }

    fn apply(&mut self, middleware: &Object, namespace: &str, selection: &Selection) -> anyhow::Result<()> {
        let spec = &middleware.json()["spec"];
        let kind = Vec::from_iter(spec.as_object().into_iter().flatten().map(|(key, _)| key.as_str())).join(" and ");
        if is_optional(spec) {
            // The first middleware changes a response last.
            if let Some(value) = headers::hsts(&spec["headers"]) {
                self.annotations.entry(HSTS).or_insert(value);
            }
            if headers::is_only_hsts(spec) {
                return Ok(());
            }
            let text = format!(
                "it would be served without the middleware {}, since Kubus has no exact {kind}",
                middleware.name()
            );
            let omission = Objection::new(middleware.name(), text);
            if !self.objections.contains(&omission) {
                self.objections.push(omission);
            }
            return Ok(());
        }
        ensure!(CONVERTED.contains(&kind.as_str()), "Kubus has no exact equivalent of this {kind}");
        match decode(spec)? {
            Middleware::Chain { middlewares } => middlewares
                .iter()
                .try_for_each(|member| self.add(&member.qualified(middleware.namespace()), namespace, selection)),
            Middleware::IpAllowList { source_range } => {
                ensure!(source_range.iter().any(|range| !range.trim().is_empty()), "it lists no address");
                self.set("allowlist-source-range", source_range.join(","))
            }
            Middleware::BasicAuth { secret, realm, remove_header } => {
                ensure!(!self.annotations.contains_key(FORWARD_AUTH), "Kubus asks for a password before forwardAuth");
                let original = selection.find("Secret", middleware.namespace(), &secret);
                let original = original.and_then(Object::typed::<Secret>).with_context(|| {
                    format!("its Secret {secret} was not found; import or export {} too", middleware.namespace())
                })?;
                let name = format!("{}-{secret}-htpasswd", middleware.namespace());
                let copy = json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque",
                    "metadata": {"name": name, "namespace": namespace},
                    "data": {"auth": STANDARD.encode(password_file(original)?)}});
                self.companions
                    .push((copy.into(), "it has the passwords of a middleware; change them here from now on"));
                self.set("auth-type", "basic")?;
                self.set("auth-secret", name)?;
                self.set(PASS_AUTHORIZATION, (!remove_header).to_string())?;
                self.set("auth-realm", realm.unwrap_or("traefik".to_owned()))
            }
            Middleware::RedirectScheme { scheme, port, .. } => {
                let is_usual = scheme == "https" && matches!(port.as_deref(), None | Some("" | "443"));
                ensure!(is_usual, "Kubus redirects only to HTTPS on its own port");
                self.set(FORCE_HTTPS, "true")
            }
            Middleware::ForwardAuth { address, auth_response_headers, .. } => {
                ensure!(self.path_change.is_none(), "Kubus asks the server before it changes the path");
                let service = service_of(&address).context("its address is not http://SERVICE.NAMESPACE.svc")?;
                self.services.push(service);
                if !auth_response_headers.is_empty() {
                    self.set("auth-response-headers", auth_response_headers.join(","))?;
                }
                self.set("auth-url", address)?;
                self.set(FORWARD_AUTH, "true")
            }
            Middleware::StripPrefix { prefixes, .. } => self.set_path_change(PathChange::Strip(prefixes)),
            Middleware::AddPrefix { prefix } => {
                ensure!(is_literal_path(&prefix), "its prefix is no plain path");
                self.set_path_change(PathChange::Add(prefix))
            }
            Middleware::Buffering { max_request_body_bytes, .. } => {
                self.set("proxy-body-size", max_request_body_bytes.to_string())
            }
        }
    }
}

/// Those of these middlewares that may refuse a client, as one that cannot be converted may.
pub fn guards(names: &[String], namespace: &str, selection: &Selection) -> BTreeSet<String> {
    let may_refuse = |name: &&String| {
        let effects = Effects::new(std::slice::from_ref(*name), namespace, selection);
        effects.ok().is_none_or(|effects| effects.restricts_access())
    };
    names.iter().filter(may_refuse).cloned().collect()
}

/// The namespace and name of the Service in a URL. Kubus would look up another name elsewhere than Traefik's pod does, verify no
/// certificate, and read `$` as a variable.
fn service_of(url: &str) -> Option<(String, String)> {
    let host = url.strip_prefix("http://").filter(|rest| !rest.contains('$'))?.split([':', '/', '?']).next()?;
    let host = host.trim_end_matches('.').trim_end_matches(".cluster.local").strip_suffix(".svc")?;
    let (name, namespace) = host.split_once('.').filter(|(_, namespace)| !namespace.contains('.'))?;
    Some((namespace.to_owned(), name.to_owned()))
}

/// Whether a route is as private without this middleware.
pub fn is_optional(spec: &Value) -> bool {
    let Some(types) = spec.as_object().filter(|types| !types.is_empty()) else { return false };
    // A request header may carry a credential, or remove a forged one.
    let mut request_headers = spec["headers"]["customRequestHeaders"].as_object().into_iter().flatten();
    types.keys().all(|kind| OPTIONAL.contains(&kind.as_str()))
        && request_headers.all(|(name, _)| name.eq_ignore_ascii_case("x-forwarded-proto"))
        && ["allowedHosts", "sslRedirect"].iter().all(|field| spec["headers"][field].is_null())
}

/// Traefik takes a Secret's only key as an htpasswd file, unless the Secret has a user and a password.
fn password_file(secret: &Secret) -> anyhow::Result<Vec<u8>> {
    let data = secret.data.clone().unwrap_or_default();
    if secret.type_.as_deref() == Some("kubernetes.io/basic-auth") {
        let (user, password) = data.get("username").zip(data.get("password")).context("its Secret lacks a key")?;
        let hash = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &password.0));
        return Ok([user.0.as_slice(), b":{SHA}", hash.as_bytes()].concat());
    }
    match Vec::from_iter(data.into_values()).as_slice() {
        [file] => Ok(file.0.clone()),
        _ => bail!("its Secret must have exactly one key"),
    }
}
