//! Resolves the Services that Ingresses name to pod addresses. No I/O.

use crate::settings::BackendProtocol;
use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubus_proto::endpoints::{Endpoints, SERVICE_LABEL};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

/// Services and their EndpointSlices, indexed by namespace and name.
pub struct Backends<'a> {
    services: HashMap<(&'a str, &'a str), &'a Service>,
    slices: HashMap<(&'a str, &'a str), Vec<&'a EndpointSlice>>,
}

/// A Service port resolved to its endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedBackend {
    /// The Service and port, such as `web:80`.
    pub name: String,
    /// The endpoint addresses.
    pub addresses: Vec<SocketAddr>,
    /// The protocol from the port's `appProtocol`.
    pub speech: BackendProtocol,
}

fn text(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or_default()
}

fn is_tcp(protocol: &Option<String>) -> bool {
    protocol.as_deref().unwrap_or("TCP") == "TCP"
}

impl<'a> Backends<'a> {
    /// Builds the index.
    pub fn new(services: &'a [Arc<Service>], slices: &'a [Arc<EndpointSlice>]) -> Self {
        let services = services.iter().map(|service| {
            let metadata = &service.metadata;
            ((text(&metadata.namespace), text(&metadata.name)), &**service)
        });
        let mut by_service: HashMap<_, Vec<&EndpointSlice>> = HashMap::new();
        for slice in slices {
            let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_LABEL));
            if let Some(service) = service {
                by_service.entry((text(&slice.metadata.namespace), service.as_str())).or_default().push(slice);
            }
        }
        Self { services: services.collect(), slices: by_service }
    }

    /// Resolves a backend in `namespace`. The result has no addresses if the Service or port does not exist.
    pub fn find(&self, namespace: &str, wanted: &IngressServiceBackend) -> ResolvedBackend {
        let (number, name) = wanted.port.as_ref().map_or((None, None), |port| (port.number, port.name.as_deref()));
        let shown = name.map_or_else(|| number.unwrap_or_default().to_string(), str::to_owned);
        let nothing = ResolvedBackend { name: format!("{}:{shown}", wanted.name), ..ResolvedBackend::default() };
        let key = (namespace, wanted.name.as_str());
        let is_meant = |port: &&ServicePort| match name {
            Some(name) => port.name.as_deref() == Some(name),
            None => Some(port.port) == number,
        };
        let Some(port) = self.ports(namespace, &wanted.name).find(is_meant) else {
            return nothing;
        };
        let slices = self.slices.get(&key).map(Vec::as_slice).unwrap_or_default();
        ResolvedBackend {
            addresses: addresses(slices, text(&port.name)),
            speech: BackendProtocol::of_port(text(&port.app_protocol)),
            ..nothing
        }
    }

    /// Resolves a cluster DNS name such as `auth.default.svc`, which the host's resolver does not know. Returns `None` for
    /// other names. A missing Service does not make `auth.dev` an outside name, whose server would get the credentials.
    pub(crate) fn of_dns_name(&self, host: &str, port: u16) -> Option<Vec<SocketAddr>> {
        let qualified = host.strip_suffix(".svc.cluster.local").or_else(|| host.strip_suffix(".svc"));
        let (name, namespace) = qualified.unwrap_or(host).split_once('.')?;
        (qualified.is_some() || self.services.keys().any(|(known, _)| *known == namespace))
            .then(|| self.of_port(namespace, name, port).addresses)
    }

    /// Resolves the backend of an Ingress, which as in ingress-nginx may name a target port or an ExternalName Service.
    /// Also returns the host and port if they are outside the cluster.
    pub(crate) fn of_ingress(
        &self,
        namespace: &str,
        wanted: &IngressServiceBackend,
    ) -> (ResolvedBackend, Option<(String, u16)>) {
        let (found, port) = (self.find(namespace, wanted), wanted.port.clone().unwrap_or_default());
        let given = port.name.map_or(IntOrString::Int(port.number.unwrap_or_default()), IntOrString::String);
        let is_named = |own: &&ServicePort| match &given {
            IntOrString::Int(number) => own.port == *number,
            IntOrString::String(name) => text(&own.name) == name,
        };
        let ports = || self.ports(namespace, &wanted.name);
        let own = ports().find(is_named).or_else(|| ports().find(|own| own.target_port.as_ref() == Some(&given)));
        let spec = self.services.get(&(namespace, wanted.name.as_str())).and_then(|service| service.spec.as_ref());
        let Some(spec) = spec.filter(|spec| text(&spec.type_) == "ExternalName") else {
            let number = own.filter(|own| !is_named(own)).and_then(|own| u16::try_from(own.port).ok());
            let Some(number) = number else { return (found, None) };
            return (ResolvedBackend { name: found.name, ..self.of_port(namespace, &wanted.name, number) }, None);
        };
        let number = own.map_or(port.number, |own| match own.target_port {
            Some(IntOrString::Int(target)) if target > 0 => Some(target),
            _ => Some(own.port),
        });
        let Some(number) = number.and_then(|number| u16::try_from(number).ok()) else { return (found, None) };
        let host = text(&spec.external_name).trim_end_matches('.');
        match self.of_dns_name(host, number) {
            Some(addresses) => (ResolvedBackend { addresses, ..found }, None),
            None => (found, Some((host.to_owned(), number))),
        }
    }

    fn ports(&self, namespace: &str, name: &str) -> impl Iterator<Item = &'a ServicePort> + use<'a> {
        let ports = self.services.get(&(namespace, name)).copied().and_then(|own| own.spec.as_ref()?.ports.as_ref());
        ports.into_iter().flatten().filter(|port| is_tcp(&port.protocol))
    }

    /// The name of a Service's TCP port; `None` if either does not exist.
    pub(crate) fn port_name(&self, namespace: &str, name: &str, number: u16) -> Option<&'a str> {
        self.ports(namespace, name).find(|port| port.port == i32::from(number)).map(|port| text(&port.name))
    }

    pub(crate) fn of_port(&self, namespace: &str, name: &str, port: u16) -> ResolvedBackend {
        let port = Some(ServiceBackendPort { number: Some(port.into()), name: None });
        self.find(namespace, &IngressServiceBackend { name: name.to_owned(), port })
    }
}

/// The ready endpoints of a port, or else the terminating ones that still serve. IPv4 is preferred, so that a
/// dual-stack pod appears once.
fn addresses(slices: &[&EndpointSlice], port: &str) -> Vec<SocketAddr> {
    fn found<A: FromStr + Ord + Into<IpAddr>>(slices: &[&EndpointSlice], port: &str) -> [Vec<SocketAddr>; 2] {
        let Endpoints::<A> { ready, ending } = Endpoints::find(slices, Some(port), None, |_| true);
        [ready, ending].map(|all| all.into_iter().map(SocketAddr::from).collect())
    }
    let [ready, ending] = found::<Ipv4Addr>(slices, port);
    let [ready_of_ipv6, ending_of_ipv6] = found::<Ipv6Addr>(slices, port);
    let choices = [ready, ready_of_ipv6, ending, ending_of_ipv6];
    choices.into_iter().find(|found| !found.is_empty()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn found(port: Value, endpoints: Value) -> ResolvedBackend {
        let ports = json!([{"name": "http", "port": 80, "targetPort": "web"},
            {"name": "rpc", "port": 90, "appProtocol": "kubernetes.io/h2c"}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
        let service = json!({"metadata": {"namespace": "a", "name": "web"}, "spec": {"ports": ports}});
        let slice = |family: &str, endpoints: &Value| {
            let metadata = json!({"namespace": "a", "name": "web-1", "labels": {SERVICE_LABEL: "web"}});
            let ports = json!([{"name": "http", "port": 8080}, {"name": "rpc", "port": 9090}]);
            let slice = json!({"metadata": metadata, "addressType": family, "ports": ports, "endpoints": endpoints});
            Arc::new(serde_json::from_value(slice).expect("a slice"))
        };
        let slices = [slice("IPv4", &endpoints), slice("IPv6", &json!([{"addresses": ["fd00::1"]}]))];
        let services = [Arc::new(serde_json::from_value(service).expect("a service"))];
        let wanted = serde_json::from_value(json!({"name": "web", "port": port})).expect("a backend");
        Backends::new(&services, &slices).find("a", &wanted)
    }

    #[test]
    fn ports_have_numbers_or_names_and_pods_are_ready() {
        let ready = |address: &str, ready: bool| json!({"addresses": [address], "conditions": {"ready": ready}});
        let ending =
            json!({"addresses": ["10.0.0.9"], "conditions": {"ready": false, "serving": true, "terminating": true}});
        let both = json!([ready("10.0.0.2", true), ready("10.0.0.1", true), ready("10.0.0.3", false), ending]);
        for (port, endpoints, name, addresses) in [
            (json!({"number": 80}), both.clone(), "web:80", "10.0.0.1:8080 10.0.0.2:8080"),
            (json!({"name": "http"}), both.clone(), "web:http", "10.0.0.1:8080 10.0.0.2:8080"),
            (json!({"name": "rpc"}), both.clone(), "web:rpc", "10.0.0.1:9090 10.0.0.2:9090"),
            (json!({"number": 8080}), both.clone(), "web:8080", ""),
            (json!({"number": 53}), both, "web:53", ""),
            (json!({"number": 80}), json!([]), "web:80", "[fd00::1]:8080"),
        ] {
            let found = found(port.clone(), endpoints);
            let all: Vec<String> = found.addresses.iter().map(ToString::to_string).collect();
            assert_eq!((found.name.as_str(), all.join(" ").as_str()), (name, addresses), "{port}");
            let speech = if name == "web:rpc" { BackendProtocol::Http2 } else { BackendProtocol::Http1 };
            assert_eq!(found.speech, speech);
        }
    }

    #[test]
    fn missing_service_is_not_resolved_outside_the_cluster() {
        let service = json!({"metadata": {"namespace": "dev", "name": "web"}});
        let services = [Arc::new(serde_json::from_value(service).expect("a service"))];
        let resolve = |host| Backends::new(&services, &[]).of_dns_name(host, 80);
        assert_eq!((resolve("auth.dev"), resolve("auth.example.dev")), (Some(Vec::new()), None));
    }

    #[test]
    fn an_external_name_takes_the_target_port_or_the_ingresss_own() {
        let ports = json!([{"name": "http", "port": 80, "targetPort": 8080}]);
        let spec = json!({"type": "ExternalName", "externalName": "a.example.", "ports": ports});
        let service = json!({"metadata": {"namespace": "a", "name": "web"}, "spec": spec});
        let services = [Arc::new(serde_json::from_value(service).expect("a service"))];
        for (port, expected) in
            [(json!({"name": "http"}), Some(8080)), (json!({"number": 81}), Some(81)), (json!({"name": "x"}), None)]
        {
            let wanted = serde_json::from_value(json!({"name": "web", "port": port})).expect("a backend");
            let (_, host) = Backends::new(&services, &[]).of_ingress("a", &wanted);
            assert_eq!(host, expected.map(|port| ("a.example".to_owned(), port)));
        }
    }

    #[test]
    fn terminating_endpoints_are_the_fallback() {
        let slice = json!({"metadata": {}, "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [
            {"addresses": ["10.0.0.1"], "conditions": {"ready": false, "serving": true, "terminating": true}},
            {"addresses": ["10.0.0.2"], "conditions": {"ready": false, "serving": false, "terminating": true}}]});
        let slice = serde_json::from_value(slice).expect("a slice");
        assert_eq!(addresses(&[&slice], ""), ["10.0.0.1:80".parse().expect("an address")]);
    }
}
