//! The fields of Gateway API that the controller reads. The `gateway-api` crate needs an older `k8s-openapi`.
//! <https://gateway-api.sigs.k8s.io/reference/spec/>

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Debug, Default, Deserialize)]
#[serde(default, bound = "S: Deserialize<'de> + Default")]
pub struct Object<S> {
    pub metadata: ObjectMeta,
    pub spec: S,
    pub status: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayClass {
    pub controller_name: String,
    pub parameters_ref: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Gateway {
    pub gateway_class_name: String,
    pub listeners: Vec<Listener>,
    pub addresses: Vec<Value>,
    pub infrastructure: Value,
    pub tls: GatewayTls,
    pub allowed_listeners: AllowedListeners,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AllowedListeners {
    pub namespaces: Namespaces,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerSet {
    pub parent_ref: ObjectReference,
    pub listeners: Vec<Listener>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayTls {
    pub backend: GatewayBackendTls,
    pub frontend: FrontendTls,
    /// Fields of other versions.
    #[serde(flatten)]
    pub others: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayBackendTls {
    pub client_certificate_ref: Option<ObjectReference>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FrontendTls {
    default: ClientTls,
    per_port: Vec<PortTls>,
}

impl FrontendTls {
    /// A port's entry replaces the default, even with no validation.
    pub fn validation(&self, port: u16) -> Option<&FrontendValidation> {
        self.per_port.iter().find(|own| own.port == port).map_or(&self.default, |own| &own.tls).validation.as_ref()
    }

    pub fn has_insecure_port(&self) -> bool {
        let all = self.per_port.iter().map(|own| &own.tls).chain([&self.default]);
        all.flat_map(|tls| &tls.validation).any(FrontendValidation::is_insecure)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PortTls {
    port: u16,
    tls: ClientTls,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ClientTls {
    validation: Option<FrontendValidation>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FrontendValidation {
    pub ca_certificate_refs: Vec<ObjectReference>,
    mode: String,
}

impl FrontendValidation {
    pub fn is_insecure(&self) -> bool {
        self.mode == "AllowInsecureFallback"
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listener {
    pub name: String,
    /// Empty for all hosts.
    pub hostname: String,
    pub port: u16,
    pub protocol: String,
    pub tls: ListenerTls,
    pub allowed_routes: AllowedRoutes,
}

impl Listener {
    pub fn is_known(&self) -> bool {
        self.protocol == "HTTP" || self.is_tls()
    }

    pub fn is_tls(&self) -> bool {
        self.protocol == "HTTPS" || self.is_stream()
    }

    /// Whether it forwards whole connections, for TLSRoutes.
    pub fn is_stream(&self) -> bool {
        self.protocol == "TLS"
    }

    pub fn is_passthrough(&self) -> bool {
        self.is_stream() && self.tls.mode.as_deref() == Some("Passthrough")
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerTls {
    pub mode: Option<String>,
    pub certificate_refs: Vec<ObjectReference>,
    pub options: BTreeMap<String, Value>,
    pub frontend_validation: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AllowedRoutes {
    pub namespaces: Namespaces,
    pub kinds: Vec<ObjectReference>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Namespaces {
    pub from: Option<String>,
    pub selector: Option<LabelSelector>,
}

/// Any of the reference types, which differ in their defaults.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ObjectReference {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl ObjectReference {
    /// Whether it is of this group and kind, which are also its defaults.
    pub fn is(&self, group: &str, kind: &str) -> bool {
        self.group.as_ref().is_none_or(|own| own == group) && self.kind.as_ref().is_none_or(|own| own == kind)
    }
}

/// An HTTPRoute, a GRPCRoute or a TLSRoute.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Route {
    pub parent_refs: Vec<ObjectReference>,
    pub hostnames: Vec<String>,
    pub rules: Vec<Rule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rule {
    pub matches: Vec<Match>,
    pub filters: Vec<Filter>,
    pub backend_refs: Vec<BackendRef>,
    pub timeouts: Timeouts,
    pub retry: Option<Retry>,
    /// Its name, and fields of other channels or later versions.
    #[serde(flatten)]
    pub others: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Match {
    pub path: ValueMatch,
    pub headers: Vec<ValueMatch>,
    pub query_params: Vec<ValueMatch>,
    /// A string in an HTTPRoute, an object in a GRPCRoute.
    pub method: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub name: String,
    pub value: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct BackendRef {
    #[serde(flatten)]
    pub target: ObjectReference,
    pub weight: Option<u32>,
    pub filters: Vec<Filter>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Timeouts {
    pub request: Option<String>,
    pub backend_request: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Filter {
    #[serde(rename = "type")]
    pub kind: String,
    pub request_header_modifier: HeaderModifier,
    pub response_header_modifier: HeaderModifier,
    pub request_redirect: UrlModifier,
    pub url_rewrite: UrlModifier,
    pub request_mirror: Mirror,
    pub cors: CorsPolicy,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CorsPolicy {
    pub allow_origins: Vec<String>,
    pub allow_credentials: bool,
    pub allow_methods: Vec<String>,
    pub allow_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub max_age: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Mirror {
    pub backend_ref: ObjectReference,
    pub percent: Option<u32>,
    pub fraction: Option<Fraction>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Fraction {
    pub numerator: u32,
    pub denominator: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Retry {
    pub codes: Vec<u16>,
    pub attempts: Option<i64>,
    pub backoff: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct HeaderModifier {
    pub set: Vec<ValueMatch>,
    pub add: Vec<ValueMatch>,
    pub remove: Vec<String>,
}

/// A redirect or a rewrite.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UrlModifier {
    pub scheme: Option<String>,
    pub hostname: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathModifier>,
    pub status_code: Option<u16>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PathModifier {
    pub replace_full_path: Option<String>,
    pub replace_prefix_match: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsPolicy {
    pub target_refs: Vec<ObjectReference>,
    pub validation: Validation,
    pub options: BTreeMap<String, Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Validation {
    pub ca_certificate_refs: Vec<ObjectReference>,
    pub hostname: String,
    pub subject_alt_names: Vec<AlternativeName>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AlternativeName {
    pub hostname: Option<String>,
    pub uri: Option<String>,
}
