//! A pod's resolver configuration, by its `dnsPolicy`. Pure.
//! <https://kubernetes.io/docs/concepts/services-networking/dns-pod-service/#pod-s-dns-policy>

use super::CLUSTER_DOMAIN;
use crate::runtime::SandboxSpec;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::network::DNS_ADDRESS;

/// Names with fewer dots are tried in the search domains first.
const DOTS: &str = "ndots:5";

/// Prepends cluster DNS and its search domains to the pod's own settings, if its `dnsPolicy` asks for that.
pub fn ask_cluster(pod: &Pod, host_domains: &[String], sandbox: &mut SandboxSpec) {
    use_cluster_dns(DNS_ADDRESS, pod, host_domains, sandbox);
}

/// The same for a cluster whose DNS Service has `address`.
pub(super) fn use_cluster_dns(
    address: std::net::Ipv4Addr,
    pod: &Pod,
    host_domains: &[String],
    sandbox: &mut SandboxSpec,
) {
    let spec = pod.spec.clone().unwrap_or_default();
    let wanted = match spec.dns_policy.as_deref().unwrap_or("ClusterFirst") {
        "ClusterFirst" => spec.host_network != Some(true),
        policy => policy == "ClusterFirstWithHostNet",
    };
    if !wanted {
        return;
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or("default");
    let domains =
        [format!("{namespace}.svc.{CLUSTER_DOMAIN}"), format!("svc.{CLUSTER_DOMAIN}"), CLUSTER_DOMAIN.to_owned()];
    let own = std::mem::take(&mut sandbox.dns_search);
    for domain in domains.iter().chain(host_domains).chain(&own) {
        if !sandbox.dns_search.contains(domain) {
            sandbox.dns_search.push(domain.clone());
        }
    }
    sandbox.dns_servers.insert(0, address.to_string());
    if !sandbox.dns_options.iter().any(|option| option.starts_with("ndots")) {
        sandbox.dns_options.push(DOTS.to_owned());
    }
}

/// Search domains of the host, from the text of its `resolv.conf`.
pub fn host_domains(resolv_conf: &str) -> Vec<String> {
    let last = resolv_conf.lines().filter_map(|line| line.strip_prefix("search ")).next_back();
    last.into_iter().flat_map(str::split_whitespace).filter(|domain| *domain != ".").map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn asked(spec: Value, own: SandboxSpec) -> SandboxSpec {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"namespace": "a"}, "spec": spec})).expect("a pod");
        let mut sandbox = own;
        ask_cluster(&pod, &["example.com".to_owned()], &mut sandbox);
        sandbox
    }

    #[test]
    fn a_pods_policy_decides_whom_it_asks() {
        let plain = asked(json!({"containers": []}), SandboxSpec::default());
        assert_eq!(plain.dns_servers, ["10.96.0.10"]);
        assert_eq!(plain.dns_search, ["a.svc.cluster.local", "svc.cluster.local", "cluster.local", "example.com"]);
        assert_eq!(plain.dns_options, ["ndots:5"]);
        for spec in [
            json!({"containers": [], "dnsPolicy": "Default"}),
            json!({"containers": [], "dnsPolicy": "None"}),
            json!({"containers": [], "hostNetwork": true}),
        ] {
            assert_eq!(asked(spec, SandboxSpec::default()), SandboxSpec::default());
        }
        let own = SandboxSpec {
            dns_options: vec!["ndots:2".into()],
            dns_search: vec!["own.org".into()],
            ..SandboxSpec::default()
        };
        let mixed = asked(json!({"containers": []}), own);
        assert_eq!((mixed.dns_options.len(), mixed.dns_search.last().map(String::as_str)), (1, Some("own.org")));
    }

    #[test]
    fn the_last_search_line_of_the_host_counts() {
        assert_eq!(host_domains("search a.b\nnameserver 1.1.1.1\nsearch c.d e.f\n"), ["c.d", "e.f"]);
    }
}
