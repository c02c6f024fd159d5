//! Returns settings to their defaults.
//!
//! A reset becomes an ordinary value of the request, so it passes the same checks as a typed one, those of retention too.

use super::field::{Fallback, Field};
use super::settings::BuiltIn;
use super::spec::{ClusterSpec, GATEWAY_PORT, LARGE_NODE_COUNT, LARGE_NODE_GRACE_MS, NODE_GRACE_MS};
use super::{HostConfig, clusters, effective, offsite};
use crate::Home;
use anyhow::bail;
use kubus_proto::network::DEFAULT_POD_CIDR;
use std::path::Path;

/// The settings that a host cannot take back.
const FIXED: [&str; 9] = [
    "runtime",
    "dual-stack",
    "pod-cidr",
    "service-cidr",
    "gateway-port",
    "control-planes",
    "nodes",
    "address",
    "node-name",
];
/// The settings for whose default there is no value, and that [`ClusterSpec::unset`] therefore removes.
const UNSET: [&str; 4] = ["eviction-hard", "tls-san", "provider-id", "network-backend"];

/// Gives `field` its default in `config`, which is about to change `spec`. Those that [`is_dependent`] must come
/// last.
pub fn to_default(field: &Field, config: &mut HostConfig, spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let name = field.name.as_str();
    let Some(saved) = field.value(&effective::config(spec, home)) else { return Ok(()) };
    if FIXED.contains(&name) {
        let saved = field.word(&saved);
        if saved != default_word(field, config, spec, home) {
            bail!("it cannot return to its default; put it back, or keep it with: --{name}={saved}");
        }
        return Ok(());
    }
    let disabled = config.disable.as_ref().unwrap_or(&spec.settings.disabled);
    match name {
        _ if UNSET.contains(&name) => Ok(()),
        // They have no default, and do nothing without a bucket.
        "backup-credentials" | "backup-recipient" if offsite::turns_off(config) || spec.offsite.is_none() => Ok(()),
        "backup-credentials" | "backup-recipient" => bail!("the bucket needs it; put it back, or remove backup-bucket"),
        "ingress-http-port" | "ingress-https-port" if disabled.contains(&BuiltIn::Ingress) => Ok(()),
        _ => {
            let word = default_word(field, config, spec, home);
            field.set(config, &[word])
        }
    }
}

/// Whether a field's default may depend on another field.
pub fn is_dependent(field: &Field) -> bool {
    field.name.starts_with("ingress-") || ["backup-credentials", "backup-recipient"].contains(&field.name.as_str())
}

/// Whether two absolute paths name one configuration file.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    one == other || matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}

fn default_word(field: &Field, config: &HostConfig, spec: &ClusterSpec, home: &Home) -> String {
    if let Some(own) = field.value(&clusters::node_directories(home)) {
        return field.word(&own);
    }
    let is_private = !config.publish.unwrap_or(!spec.network.is_private);
    match (field.name.as_str(), field.definition.default) {
        ("pod-cidr", _) if !spec.is_on_one_machine() => DEFAULT_POD_CIDR.to_string(),
        ("gateway-port", _) => GATEWAY_PORT.to_string(),
        ("node-name", _) if !spec.joined => clusters::name_of(home).unwrap_or("kubus").to_owned(),
        ("node-grace-ms", _) if spec.nodes.len() > LARGE_NODE_COUNT => LARGE_NODE_GRACE_MS.to_string(),
        ("node-grace-ms", _) => NODE_GRACE_MS.to_string(),
        ("gateways", _) => u8::from(spec.local().count() > 1).to_string(),
        ("publish", _) => (!spec.is_on_one_machine()).to_string(),
        ("behind-nat", _) => spec.seems_behind_nat().to_string(),
        ("ingress-http-port", _) => "80".to_owned(),
        ("ingress-https-port", _) => "443".to_owned(),
        ("ingress-address", _) if is_private => "127.0.0.1".to_owned(),
        ("ingress-address", _) => "::".to_owned(),
        (_, Fallback::Value(text)) if !field.definition.is_of_agent => text.to_owned(),
        _ => String::new(),
    }
}

impl ClusterSpec {
    /// Removes those of the settings with these `names` that no value can reset.
    pub fn unset(&mut self, names: &[String]) {
        for name in names {
            match name.as_str() {
                "eviction-hard" => self.settings.variables.eviction_hard = None,
                "tls-san" => self.network.tls_sans.clear(),
                "provider-id" => self.nodes.iter_mut().for_each(|node| node.provider_id = None),
                "network-backend" => self.use_default_backend(),
                _ => {}
            }
        }
    }
}
