//! How Traefik talked to the pods of a route. Pure.

use super::front::Front;
use super::middleware::qualified_name;
use super::{annotation, entry, is_kind};
use crate::import::objection::Objection;
use crate::import::selection::Selection;
use crate::mapping::Object;
use anyhow::{bail, ensure};
use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::api::networking::v1::Ingress;
use kubus_client::HasMetadata;
use serde_json::json;
use std::collections::BTreeSet;

pub const PROTOCOL: &str = "backend-protocol";
const TOPIC: &str = "backend";
/// The beginning of Traefik's annotations on a Service.
const OF_SERVICE: &str = "traefik.ingress.kubernetes.io/service.";

/// One Service of a route.
pub struct Upstream<'a> {
    /// `None` if the Service or its port was not found.
    pub port: Option<&'a ServicePort>,
    pub scheme: Option<&'a str>,
    /// Whether a ServersTransport turns off the verification of certificates.
    pub has_transport: bool,
}

impl Upstream<'_> {
    /// The value of [`PROTOCOL`] that stands for it.
    fn protocol(&self) -> anyhow::Result<&'static str> {
        let name = self.port.and_then(|port| port.name.as_deref()).unwrap_or_default();
        // Traefik guesses the scheme from the Service's port.
        let is_https = self.port.is_some_and(|port| port.port == 443) || name.starts_with("https");
        // With TLS it lets the pod choose HTTP/2, which gRPC needs.
        let is_grpc = name.contains("grpc") || self.app_protocol().contains("grpc");
        Ok(match self.scheme.unwrap_or(if is_https { "https" } else { "http" }) {
            "http" => "HTTP",
            "h2c" => "GRPC",
            "https" if is_grpc => "GRPCS",
            "https" => "HTTPS",
            scheme => bail!("its Service has the scheme {scheme}"),
        })
    }

    fn app_protocol(&self) -> &str {
        self.port.and_then(|port| port.app_protocol.as_deref()).unwrap_or("http")
    }
}

/// Whether a ServersTransport asks for what Kubus does anyway.
pub fn is_default_transport(transport: &Object) -> bool {
    transport.json()["spec"] == json!({"insecureSkipVerify": true})
}

/// The value of [`PROTOCOL`], if an Ingress with these Services needs one.
pub fn protocol(upstreams: &[Upstream<'_>]) -> anyhow::Result<Option<&'static str>> {
    let all = upstreams.iter().map(Upstream::protocol).collect::<anyhow::Result<BTreeSet<_>>>()?;
    ensure!(all.len() <= 1, "its Services need different values of {PROTOCOL}; give each an Ingress of its own");
    // Unlike Traefik, Kubus would follow a port's appProtocol.
    let has_hint = upstreams.iter().any(|upstream| upstream.app_protocol() != "http");
    Ok(all.into_iter().find(|protocol| *protocol != "HTTP" || has_hint))
}

/// The objection to a route whose pods' certificates Traefik verified, as it does by default.
pub fn verification(upstreams: &[Upstream<'_>], front: &Front) -> Option<Objection> {
    let is_off = front.settings.iter().any(|settings| settings.is_on("serverstransport.insecureskipverify"));
    let is_verified =
        |upstream: &Upstream<'_>| !upstream.has_transport && matches!(upstream.protocol(), Ok("HTTPS" | "GRPCS"));
    let text =
        "Traefik verified its pods' certificate, and Kubus does that only with proxy-ssl-secret and proxy-ssl-verify";
    (!is_off && upstreams.iter().any(is_verified)).then(|| Objection::new(TOPIC, text))
}

/// The value of [`PROTOCOL`] for an Ingress, and the objections to what its Services asked of Traefik.
pub fn from_ingress(ingress: &Object, front: &Front, selection: &Selection) -> (Option<&'static str>, Vec<Objection>) {
    let default = ingress.typed::<Ingress>().and_then(|typed| typed.spec.as_ref()?.default_backend.as_ref());
    let backends = entry::paths(ingress).map(|(_, path)| &path.backend).chain(default);
    let mut upstreams = Vec::new();
    let mut objections = Vec::new();
    for backend in backends.filter_map(|backend| backend.service.as_ref()) {
        let Some(service) = selection.find("Service", ingress.namespace(), &backend.name) else { continue };
        let wanted = backend.port.clone().unwrap_or_default();
        let mut ports = service.service_spec().into_iter().flat_map(|spec| spec.ports.iter().flatten());
        let port =
            ports.find(|port| wanted.number == Some(port.port) || (wanted.name.is_some() && wanted.name == port.name));
        if let Some(key) = unconverted_annotation(service, selection) {
            let text = format!("its Service {} has {key}, which is not converted", backend.name);
            objections.push(Objection::new(TOPIC, text));
        }
        let setting =
            |name: &str| annotation(service, &format!("{OF_SERVICE}{name}")).filter(|value| !value.is_empty());
        upstreams.push(Upstream {
            port,
            scheme: setting("serversscheme"),
            has_transport: setting("serverstransport").is_some(),
        });
    }
    objections.extend(verification(&upstreams, front));
    match protocol(&upstreams) {
        Ok(protocol) => (protocol, objections),
        Err(error) => {
            objections.push(Objection::new(TOPIC, error.to_string()));
            (None, objections)
        }
    }
}

fn unconverted_annotation<'a>(service: &'a Object, selection: &Selection) -> Option<&'a str> {
    let is_usual_transport = |name: &str| {
        let mut transports = selection.source.iter().filter(|object| is_kind(object, "ServersTransport"));
        transports.any(|transport| qualified_name(transport) == name && is_default_transport(transport))
    };
    let found = service.annotations().find(|(key, value)| match key.to_ascii_lowercase().strip_prefix(OF_SERVICE) {
        _ if value.is_empty() => false,
        Some("passhostheader") => value.eq_ignore_ascii_case("false"),
        Some("serverstransport") => !is_usual_transport(value),
        Some(name) => name.starts_with("sticky") && !value.eq_ignore_ascii_case("false"),
        None => false,
    });
    found.map(|(key, _)| key.as_str())
}
