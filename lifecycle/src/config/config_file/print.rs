//! Writes a host's settings as a configuration file. Pure.

use crate::config::oidc::CA_FILE;
use crate::config::spec::ClusterSpec;
use crate::{Home, UpArgs};
use clap::Args;
use serde_json::{Map, Value, json};

/// The file that would change nothing about `spec`. Fields that are not set are comments, with their defaults.
pub fn effective(spec: &ClusterSpec, home: &Home) -> String {
    let (command, values) = (UpArgs::augment_args(clap::Command::new("up")), values(spec, home));
    let line = |(name, flag): (&str, &clap::Arg)| match values.get(name).filter(|value| !value.is_null()) {
        // JSON is YAML, and its quotes keep text as text.
        Some(value) => format!("{name}: {value}\n"),
        None => {
            let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
            let default = help.split_once("[default: ").map(|(_, rest)| rest.trim_end_matches(']'));
            format!("# {name}:{}\n", default.map(|default| format!(" {default}")).unwrap_or_default())
        }
    };
    super::fields(&command).filter(|(name, _)| *name != "supervise").map(line).collect()
}

/// The value of each field; null or missing if it has none.
fn values(spec: &ClusterSpec, home: &Home) -> Map<String, Value> {
    let (network, settings, node) = (&spec.network, &spec.settings, spec.nodes.first());
    let (is_alone, seconds) = (spec.is_on_one_machine(), |seconds: u64| format!("{seconds}s"));
    // A worker has an Ingress controller because of its label.
    let ingress = spec.ingress.filter(|_| spec.is_control_plane());
    let every_host = json!({
        "control-planes": is_alone.then_some(spec.control_planes.len()),
        "nodes": spec.nodes.len(),
        "runtime": spec.runtime,
        "ingress-http-port": ingress.map(|ports| ports.http),
        "ingress-https-port": ingress.map(|ports| ports.https),
        "ingress-address": ingress.map(|_| network.ingress_address.map_or("::".into(), |own| own.to_string())),
        "node-grace-ms": spec.node_grace_ms,
        "address": (!is_alone).then_some(spec.address),
        "dual-stack": spec.is_dual_stack.then_some(true),
        "node-name": node.map(|node| &node.name),
        "pod-cidr": network.pods(spec.address),
        "service-cidr": network.services(),
        "network-backend": network.backend.filter(|_| !is_alone),
        "auto-restart": (!settings.auto_restart).then_some(false),
        "provider-id": node.and_then(|node| node.provider_id.as_ref()),
        "seccomp-default": settings.seccomp_default,
        "remote-upgrade": settings.remote_upgrade,
    });
    let control_plane = json!({
        "gateways": if spec.gateway_member().is_some() { 0 } else { spec.gateways.len() },
        "gateway-port": spec.gateways.first(),
        "tls-san": network.tls_sans,
        "backup-interval": seconds(settings.backup_interval_s),
        "backup-retention": settings.backup_retention,
        "history-retention": settings.history_retention_s.map(seconds),
        "history-size": settings.history_bytes,
        "store-quota": settings.store_quota_bytes,
        "credential-lifetime": seconds(settings.credential_lifetime_s),
        "disable": settings.disabled,
        "api-address": network.api_address,
        "merge-kubeconfig": spec.merged_kubeconfig.as_ref().map(|_| true),
        "manifests-dir": spec.manifests_dir,
        "oidc-ca-file": settings.oidc.as_ref().and_then(|oidc| oidc.ca.as_ref()).map(|_| home.pki(CA_FILE)),
    });
    let oidc = settings.oidc.iter().filter(|_| spec.is_control_plane()).flat_map(|oidc| oidc.fields());
    let offsite = spec.offsite.as_ref().map(|offsite| offsite.fields()).unwrap_or_default();
    let parts = [every_host, if spec.is_control_plane() { control_plane } else { Value::Null }, offsite];
    let own = parts.iter().filter_map(Value::as_object).flatten().map(|(name, value)| (name.clone(), value.clone()));
    own.chain(oidc).chain(settings.variables.fields()).collect()
}
