//! The settings that a host has, as a [`HostConfig`] and as a configuration file. Pure.

use super::field::Field;
use super::network::{PodBackend, all_addresses};
use super::spec::ClusterSpec;
use super::value::{Bytes, Clearable, Milliseconds, Quota, Seconds};
use super::{FIELDS, HostConfig};
use crate::Home;
use std::net::Ipv6Addr;
use std::num::NonZeroU16;

/// The file that would change nothing about `spec`. Fields that are not set are comments, with their defaults.
pub fn file(spec: &ClusterSpec, home: &Home) -> String {
    let config = config(spec, home);
    let line = |field: &Field| match (field.value(&config), field.default_text()) {
        // JSON is YAML, and its quotes keep text as text.
        (Some(value), _) => format!("{}: {value}\n", field.name),
        (None, Some(default)) => format!("# {}: {default}\n", field.name),
        (None, None) => format!("# {}:\n", field.name),
    };
    FIELDS.iter().map(line).collect()
}

/// The settings that would change nothing about `spec`. A worker has only those that it uses.
pub fn config(spec: &ClusterSpec, home: &Home) -> HostConfig {
    let network = &spec.network;
    let settings = &spec.settings;
    let node = spec.nodes.first();
    let has_other_hosts = !spec.is_on_one_machine();
    let mut config = HostConfig {
        runtime: Some(spec.runtime),
        dual_stack: spec.is_dual_stack.then_some(true),
        pod_cidr: network.pods(spec.address),
        service_cidr: Some(network.services()),
        // Clusters of release 0.1.0 have saved no backend.
        network_backend: has_other_hosts.then(|| network.backend.unwrap_or(PodBackend::HostGw)),
        address: has_other_hosts.then_some(spec.address),
        publish: (!has_other_hosts).then_some(!network.is_private),
        pod_access_from: Some(network.pod_access_from.clone().unwrap_or_else(all_addresses)),
        public_address: Clearable::from_saved(&spec.public_address),
        behind_nat: spec.is_behind_nat.then_some(true),
        ingress_trusted_proxies: Some(network.trusted_proxies.clone()).filter(|cidrs| !cidrs.is_empty()),
        ingress_https_redirect: network.https_redirect.then_some(true),
        ingress_proxy_protocol_from: Some(network.proxy_protocol_from.clone()).filter(|cidrs| !cidrs.is_empty()),
        node_name: node.map(|node| node.name.clone()),
        nodes: u16::try_from(spec.nodes.len()).ok(),
        auto_restart: (!settings.auto_restart).then_some(false),
        remote_upgrade: Some(settings.remote_upgrade),
        provider_id: node.and_then(|node| node.provider_id.clone()),
        seccomp_default: Some(settings.seccomp_default),
        ..settings.node_config()
    };
    if spec.is_control_plane() {
        config = config.or(&of_control_plane(spec));
        config = config.or(&settings.oidc_settings().map(|oidc| oidc.config(home)).unwrap_or_default());
        config = config.or(&settings.acme.config(home));
        config = config.or(&spec.bucket_settings().map(|offsite| offsite.config()).unwrap_or_default());
    }
    config
}

fn of_control_plane(spec: &ClusterSpec) -> HostConfig {
    let network = &spec.network;
    let settings = &spec.settings;
    let gateways = if spec.gateway_member().is_some() { 0 } else { spec.gateways.len() };
    HostConfig {
        node_grace_ms: Some(Milliseconds(spec.node_grace_ms)),
        api_address: Clearable::from_saved(&network.api_address),
        api_name: Clearable::from_saved(&network.api_name),
        load_balancer_pool: Some(settings.variables.pool()).filter(|pool| !pool.is_empty()),
        disable: Some(settings.disabled.clone()),
        history_retention: settings.history_retention_s.map(Seconds),
        history_size: settings.history_bytes.map(Bytes),
        store_quota: settings.store_quota_bytes.map(|bytes| Quota(Some(bytes))),
        credential_lifetime: Some(Seconds(settings.credential_lifetime_s)),
        control_planes: u8::try_from(spec.control_planes.len()).ok().filter(|_| spec.is_on_one_machine()),
        gateways: u8::try_from(gateways).ok(),
        gateway_port: spec.gateways.first().copied(),
        tls_san: Some(network.tls_sans.iter().cloned().collect()),
        ingress_http_port: spec.ingress.map(|ports| ports.http),
        ingress_https_port: spec.ingress.map(|ports| ports.https),
        ingress_address: spec.ingress.map(|_| network.ingress_address.unwrap_or(Ipv6Addr::UNSPECIFIED.into())),
        scheduler_config: Clearable::from_saved(&settings.variables.scheduler_config),
        manifests_dir: Clearable::from_saved(&spec.manifests_dir),
        merge_kubeconfig: spec.merged_kubeconfig.is_some().then_some(true),
        backup_interval: Some(Seconds(settings.backup_interval_s)),
        backup_retention: NonZeroU16::new(settings.backup_retention),
        ..HostConfig::default()
    }
}
