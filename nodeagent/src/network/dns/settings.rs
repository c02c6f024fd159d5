//! Stub domains and upstream servers from the ConfigMap `kube-dns` in `kube-system`. Pure.
//! <https://kubernetes.io/docs/tasks/administer-cluster/dns-custom-nameservers/>

use k8s_openapi::api::core::v1::ConfigMap;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The upstream servers for names outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Name servers of some domains (`stubDomains`).
    domains: BTreeMap<String, Vec<SocketAddr>>,
    /// Servers for all other names (`upstreamNameservers`); empty for the host's.
    others: Vec<SocketAddr>,
}

impl Settings {
    /// Parses the ConfigMap. Also returns a message for each invalid entry.
    pub fn read(map: &ConfigMap) -> (Self, Vec<String>) {
        let mut problems = Vec::new();
        let text = |key: &str| map.data.as_ref().and_then(|data| data.get(key)).filter(|text| !text.trim().is_empty());
        let domains: BTreeMap<String, Vec<String>> = text("stubDomains")
            .and_then(|text| {
                serde_json::from_str(text).map_err(|error| problems.push(format!("stubDomains: {error}"))).ok()
            })
            .unwrap_or_default();
        let others: Vec<String> = text("upstreamNameservers")
            .and_then(|text| {
                serde_json::from_str(text).map_err(|error| problems.push(format!("upstreamNameservers: {error}"))).ok()
            })
            .unwrap_or_default();
        let mut servers = |all: Vec<String>| -> Vec<SocketAddr> {
            let read = |text: String| {
                server(&text).or_else(|| (problems.push(format!("{text} is not an IP address")), None).1)
            };
            all.into_iter().filter_map(read).collect()
        };
        let lower = |domain: &str| domain.trim_matches('.').to_lowercase();
        let domains = domains.into_iter().map(|(domain, all)| (lower(&domain), servers(all))).collect();
        let others = servers(others);
        (Self { domains, others }, problems)
    }

    /// The servers for `name`; `None` for the host's.
    pub fn servers(&self, name: &str) -> Option<&[SocketAddr]> {
        let name = name.trim_matches('.').to_lowercase();
        let mut rest = Some(name.as_str());
        while let Some(domain) = rest {
            if let Some(servers) = self.domains.get(domain).filter(|servers| !servers.is_empty()) {
                return Some(servers);
            }
            rest = domain.split_once('.').map(|(_, parent)| parent);
        }
        Some(self.others.as_slice()).filter(|others| !others.is_empty())
    }
}

/// An address with or without a port.
fn server(text: &str) -> Option<SocketAddr> {
    let text = text.trim();
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(|address| SocketAddr::new(address, 53)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn settings(data: serde_json::Value) -> (Settings, Vec<String>) {
        Settings::read(&serde_json::from_value(json!({"metadata": {}, "data": data})).expect("a map"))
    }

    #[test]
    fn the_nearest_domain_decides_who_is_asked() {
        let (read, problems) = settings(json!({
            "stubDomains": r#"{"Acme.local": ["192.0.2.1"], "eu.acme.local": ["192.0.2.2:5353", "x"]}"#,
            "upstreamNameservers": r#"["2001:db8::1"]"#,
        }));
        assert_eq!(problems, ["x is not an IP address"]);
        for (name, expected) in [
            ("www.acme.local.", "192.0.2.1:53"),
            ("acme.local", "192.0.2.1:53"),
            ("a.EU.acme.local", "192.0.2.2:5353"),
            ("notacme.local", "[2001:db8::1]:53"),
        ] {
            let expected = [expected.parse().expect("an address")];
            assert_eq!(read.servers(name), Some(expected.as_slice()), "{name}");
        }
        assert_eq!(settings(json!({})).0.servers("example.com"), None);
        let (read, problems) = settings(json!({"stubDomains": "{", "upstreamNameservers": ""}));
        assert_eq!((read, problems.len()), (Settings::default(), 1));
    }
}
