//! What a backup says about the cluster that it is from, and how much of that a restored cluster takes. Pure.

use crate::offsite::upload::{CONFIG_HEADER, Hosts};
use anyhow::Context;
use kubus_host::{GATEWAY_PORT, Purpose};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The fields of a configuration file.
pub type Fields = BTreeMap<String, Value>;

/// The settings that belonged to the old host, and that the new one may not be able to have.
const OF_OLD_HOST: [&str; 15] = [
    "cgroup-root",
    "cpus",
    "ingress-address",
    "ingress-http-port",
    "ingress-https-port",
    "kubelet-dir",
    "manifests-dir",
    "memory-bytes",
    "merge-kubeconfig",
    "network-mtu",
    "pod-logs-dir",
    "provider-id",
    "public-address",
    "scheduler-config",
    "static-pods-dir",
];
/// The settings that the command sets itself.
const OF_COMMAND: [&str; 6] =
    ["acme-ca-file", "address", "backup-ca-file", "backup-credentials", "backup-virtual-hosted", "oidc-ca-file"];
const OF_BUCKET: [&str; 7] = [
    "backup-bucket",
    "backup-incremental",
    "backup-keep-daily",
    "backup-keep-weekly",
    "backup-recipient",
    "backup-region",
    "backup-volumes",
];
/// The other settings that only one copy of a cluster may have.
const OF_ADDRESSES: [&str; 5] = ["acme-email", "api-address", "api-name", "gateway-port", "load-balancer-pool"];
/// The start of the names of the settings that send logs and usage to a receiver.
const EXPORT: &str = "export-";
const NODE_ARGUMENTS: &str = "node-arguments";

/// What the new host can have.
#[derive(Clone, Debug, Default)]
pub struct NewHost {
    pub address: Option<IpAddr>,
    pub name: Option<String>,
    pub can_hold_api_address: bool,
    pub has_free_gateway_port: bool,
    /// The fields that name the bucket and its credentials; empty without a file of credentials.
    pub bucket: Fields,
}

pub struct Original {
    /// The settings of the host that uploaded the backup.
    fields: Fields,
    hosts: Hosts,
}

impl Original {
    /// Reads what [`kubus_host::effective::file`] printed, whose values are JSON.
    pub fn parse(config: &str, hosts: Hosts) -> anyhow::Result<Self> {
        let lines = config.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(':'));
        let fields = lines.map(|(name, value)| Ok((name.to_owned(), serde_json::from_str(value)?)));
        let mut fields: Fields = fields.collect::<anyhow::Result<_>>().context("the backup's settings are damaged")?;
        if !config.starts_with(CONFIG_HEADER) {
            kubus_host::migrate::printed_settings(&mut fields);
        }
        Ok(Self { fields, hosts })
    }

    pub fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    pub fn ip(&self, name: &str) -> Option<IpAddr> {
        self.fields.get(name)?.as_str()?.parse().ok()
    }

    pub fn gateway_port(&self) -> u16 {
        self.fields.get("gateway-port").and_then(|port| u16::deserialize(port).ok()).unwrap_or(GATEWAY_PORT)
    }

    /// Where it served the API.
    pub fn endpoints(&self) -> BTreeSet<SocketAddr> {
        let uploader = (
            self.ip("public-address").or(self.ip("address")).unwrap_or(Ipv4Addr::LOCALHOST.into()),
            self.gateway_port(),
        );
        let others = self.hosts.control_planes.iter().copied().filter(|address| !address.is_loopback());
        let others = others.chain(self.ip("api-address")).map(|address| (address, GATEWAY_PORT));
        others.chain([uploader]).map(SocketAddr::from).collect()
    }

    /// Another control plane's node, if the uploader has none.
    fn control_plane_node(&self) -> Option<&str> {
        let found = self.hosts.nodes.iter().find(|(_, address)| self.hosts.control_planes.contains(address));
        found.map(|(name, _)| name.as_str()).filter(|_| self.fields.get("nodes") == Some(&json!(0)))
    }

    /// The name of the node whose place the host takes. With several control planes, the uploader's may still be in use.
    fn node_name(&self, host: &NewHost) -> Option<String> {
        let own = self.fields.get("node-name").and_then(Value::as_str);
        let uploader = own.or(self.control_plane_node())?.to_owned();
        if host.address == self.ip("address") || self.hosts.nodes.is_empty() {
            return Some(uploader);
        }
        let at_address = self.hosts.nodes.iter().find(|(_, address)| Some(**address) == host.address);
        let is_usable = |name: &String| self.hosts.control_planes.len() > 1 || self.hosts.nodes.contains_key(name);
        at_address.map(|(name, _)| name.clone()).or(host.name.clone().filter(is_usable)).or(Some(uploader))
    }

    /// The settings of the new host, and the names of the original's settings that it does not get.
    pub fn settings(&self, purpose: Purpose, host: &NewHost) -> (Fields, Vec<&str>) {
        let is_replacement = purpose == Purpose::Replacement;
        let is_taken = |name: &str| match name {
            "api-address" => is_replacement && host.can_hold_api_address,
            "nodes" => self.control_plane_node().is_none(),
            "publish" => host.address.is_none_or(|address| address.is_loopback()),
            "gateway-port" => is_replacement && host.has_free_gateway_port,
            _ if OF_ADDRESSES.contains(&name) || name.starts_with(EXPORT) => is_replacement,
            _ if OF_BUCKET.contains(&name) => is_replacement && !host.bucket.is_empty(),
            _ => !OF_OLD_HOST.contains(&name) && !OF_COMMAND.contains(&name),
        };
        let mut fields = self.fields.clone();
        fields.retain(|name, _| is_taken(name));
        let names = self.fields.keys().map(String::as_str);
        let mut left_out: Vec<&str> = names.filter(|name| !is_taken(name) && !OF_COMMAND.contains(name)).collect();
        if fields.contains_key("backup-bucket") {
            fields.extend(host.bucket.clone());
        }
        if let Some(Value::String(arguments)) = fields.get_mut(NODE_ARGUMENTS).filter(|_| !is_replacement)
            && arguments.contains("--export-")
        {
            *arguments = without_export(arguments);
            left_out.push("the node agents' export");
        }
        fields.extend(self.node_name(host).map(|name| ("node-name".to_owned(), json!(name))));
        (fields, left_out)
    }
}

/// Whether a drill lacks this setting of a replacement, and can still get it.
pub fn is_added_by_replacement(name: &str) -> bool {
    let is_of_bucket = OF_BUCKET.contains(&name) || (name.starts_with("backup-") && OF_COMMAND.contains(&name));
    let may_export = name == NODE_ARGUMENTS || name.starts_with(EXPORT);
    is_of_bucket || may_export || (OF_ADDRESSES.contains(&name) && name != "gateway-port")
}

/// The node agent's arguments without the flags for export and their values.
fn without_export(arguments: &str) -> String {
    let mut words = arguments.split_whitespace();
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        if !word.starts_with("--export-") {
            kept.push(word);
        } else if !word.contains('=') {
            words.next();
        }
    }
    kept.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"address: "10.0.0.3"
# nodes: 1
node-name: "cp3"
acme-email: "a@b.test"
api-address: "10.0.0.100"
load-balancer-pool: "10.0.0.200/30"
backup-bucket: "https://old/b"
backup-credentials: "/old"
backup-interval: "60s"
kubelet-dir: "/k"
export-metrics: "http://m/w"
node-arguments: "--export-metrics http://m/w --max-pods=9 --export-logs-otlp=http://l/v1"
"#;

    fn original(control_planes: u8) -> Original {
        let nodes: BTreeMap<_, _> =
            (4 - control_planes..4).map(|number| (format!("cp{number}"), IpAddr::from([10, 0, 0, number]))).collect();
        Original::parse(CONFIG, Hosts { control_planes: nodes.values().copied().collect(), nodes }).expect("valid")
    }

    #[test]
    fn only_a_replacement_takes_the_addresses_the_bucket_and_the_export() {
        let bucket = [("backup-bucket".to_owned(), json!("https://new/b"))].into();
        let host = NewHost { can_hold_api_address: true, bucket, ..NewHost::default() };
        let (drill, _) = original(1).settings(Purpose::Undecided, &host);
        assert_eq!(
            json!(drill),
            json!({"backup-interval": "60s", "node-arguments": "--max-pods=9", "node-name": "cp3"})
        );
        let (mut replacement, _) = original(1).settings(Purpose::Replacement, &host);
        replacement.retain(|name, value| drill.get(name) != Some(value));
        assert_eq!(
            Vec::from_iter(replacement.keys()),
            ["acme-email", "api-address", "backup-bucket", "export-metrics", "load-balancer-pool", NODE_ARGUMENTS]
        );
        assert_eq!(replacement["backup-bucket"], "https://new/b");
        assert!(replacement.keys().all(|name| is_added_by_replacement(name)));
    }

    #[test]
    fn the_new_host_takes_no_name_that_a_survivor_may_have() {
        for (control_planes, last_byte, name, expected) in [
            (3, 1, "new", "cp1"),
            (3, 3, "new", "cp3"),
            (3, 9, "cp2", "cp2"),
            (3, 9, "new", "new"),
            (1, 9, "new", "cp3"),
        ] {
            let address = Some([10, 0, 0, last_byte].into());
            let host = NewHost { address, name: Some(name.to_owned()), ..NewHost::default() };
            assert_eq!(original(control_planes).node_name(&host).as_deref(), Some(expected));
        }
    }
}
