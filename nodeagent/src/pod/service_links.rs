//! Service environment variables, fixed when a container starts.
//! <https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables>

use crate::network::frontend::protocol;
use k8s_openapi::api::core::v1::{Service, ServicePort};

/// The namespace of the API's own Service, which every container gets variables for.
pub const API_NAMESPACE: &str = "default";
/// Its name.
const API_SERVICE: &str = "kubernetes";

/// The variables for a pod of `namespace`; without `links` only those of the API.
pub fn variables(services: &[Service], namespace: &str, links: bool) -> Vec<(String, String)> {
    let mut wanted: Vec<&Service> = services.iter().filter(|service| is_told(service, namespace, links)).collect();
    wanted.sort_by_key(|service| &service.metadata.name);
    wanted.into_iter().flat_map(of).collect()
}

fn is_told(service: &Service, namespace: &str, links: bool) -> bool {
    let (home, name) = (service.metadata.namespace.as_deref(), service.metadata.name.as_deref());
    let api = home == Some(API_NAMESPACE) && name == Some(API_SERVICE);
    (api || links && home == Some(namespace)) && address(service).is_some()
}

fn address(service: &Service) -> Option<&str> {
    service.spec.as_ref()?.cluster_ip.as_deref().filter(|ip| !matches!(*ip, "" | "None"))
}

fn upper(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

fn of(service: &Service) -> Vec<(String, String)> {
    let name = upper(service.metadata.name.as_deref().unwrap_or_default());
    let ports: &[ServicePort] = service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
    let (Some(ip), Some(first)) = (address(service), ports.first()) else { return Vec::new() };
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    let url = |port: &ServicePort| format!("{}://{host}:{}", protocol(port), port.port);
    let mut all =
        vec![(format!("{name}_SERVICE_HOST"), ip.to_owned()), (format!("{name}_SERVICE_PORT"), first.port.to_string())];
    let named = ports.iter().filter_map(|port| Some((port.name.as_deref().filter(|name| !name.is_empty())?, port)));
    all.extend(
        named.map(|(port_name, port)| (format!("{name}_SERVICE_PORT_{}", upper(port_name)), port.port.to_string())),
    );
    all.push((format!("{name}_PORT"), url(first)));
    for port in ports {
        let prefix = format!("{name}_PORT_{}_{}", port.port, protocol(port).to_uppercase());
        all.extend([
            (prefix.clone(), url(port)),
            (format!("{prefix}_PROTO"), protocol(port)),
            (format!("{prefix}_PORT"), port.port.to_string()),
            (format!("{prefix}_ADDR"), ip.to_owned()),
        ]);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn service(namespace: &str, name: &str, ip: &str, ports: Value) -> Service {
        let value =
            json!({"metadata": {"name": name, "namespace": namespace}, "spec": {"clusterIP": ip, "ports": ports}});
        serde_json::from_value(value).expect("a service")
    }

    #[test]
    fn a_container_is_told_of_services() {
        let services = [
            service("n", "redis-primary", "10.0.0.11", json!([{"port": 6379, "name": "db-port"}])),
            service("n", "headless", "None", json!([{"port": 1}])),
            service("other", "far", "10.0.0.12", json!([{"port": 1}])),
            service("default", "kubernetes", "10.0.0.1", json!([{"port": 443, "name": "https"}])),
        ];
        let all = variables(&services, "n", true);
        let text: Vec<String> = all.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let redis = [
            "REDIS_PRIMARY_SERVICE_HOST=10.0.0.11",
            "REDIS_PRIMARY_SERVICE_PORT=6379",
            "REDIS_PRIMARY_SERVICE_PORT_DB_PORT=6379",
            "REDIS_PRIMARY_PORT=tcp://10.0.0.11:6379",
            "REDIS_PRIMARY_PORT_6379_TCP=tcp://10.0.0.11:6379",
            "REDIS_PRIMARY_PORT_6379_TCP_PROTO=tcp",
            "REDIS_PRIMARY_PORT_6379_TCP_PORT=6379",
            "REDIS_PRIMARY_PORT_6379_TCP_ADDR=10.0.0.11",
        ];
        assert_eq!(text.len(), 16, "{text:?}");
        assert_eq!(text[8..], redis);
        let only = variables(&services, "n", false);
        assert!(only.len() == 8 && only.iter().all(|(name, _)| name.starts_with("KUBERNETES_")));
    }
}
