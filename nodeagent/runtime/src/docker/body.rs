//! Builds Docker's create requests for sandboxes and containers.

use super::{binds, pause, volumes};
use crate::{ContainerSpec, Owner, Processes, SANDBOX, SandboxSpec, label};
use bollard::models::{ContainerCreateBody, HealthConfig, HostConfig, Mount, PortBinding};
use std::collections::HashMap;

/// CPU weight of a sandbox, which is idle.
const SANDBOX_CPU_SHARES: i64 = 2;
/// The OOM killer picks a sandbox last.
const SANDBOX_OOM_SCORE: i64 = -998;

/// Name of a pod's container or sandbox. Names are unique, so an attempt can exist only once.
pub(super) fn name(owner: &Owner, container: &str, attempt: u32) -> String {
    let Owner { pod, namespace, uid, .. } = owner;
    format!("k8s_{container}_{pod}_{namespace}_{uid}_{attempt}")
}

/// Labels of a pod's container or sandbox.
pub(super) fn labels(
    owner: &Owner,
    container: &str,
    attempt: u32,
    hash: &str,
    cluster: &str,
    node: &str,
) -> HashMap<String, String> {
    [
        (label::POD_NAME, owner.pod.clone()),
        (label::POD_NAMESPACE, owner.namespace.clone()),
        (label::POD_UID, owner.uid.clone()),
        (label::CONTAINER_NAME, container.to_owned()),
        (label::RESTART_COUNT, attempt.to_string()),
        (label::HASH, hash.to_owned()),
        (label::GRACE_PERIOD, owner.grace_seconds.to_string()),
        (label::CLUSTER, cluster.to_owned()),
        (label::NODE, node.to_owned()),
    ]
    .into_iter()
    .map(|(k, v)| (k.to_owned(), v))
    .collect()
}

/// The request's `Runtime` field; unset for the daemon's default.
fn runtime(handler: &str) -> Option<String> {
    Some(handler.to_owned()).filter(|name| !name.is_empty())
}

fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    Some(list).filter(|l| !l.is_empty())
}

/// A sandbox to create.
pub(super) fn sandbox(spec: &SandboxSpec, cluster: &str, node: &str, oom_floor: i64) -> ContainerCreateBody {
    let mut bindings: HashMap<String, Option<Vec<PortBinding>>> = HashMap::new();
    for port in &spec.ports {
        let binding = PortBinding {
            host_ip: Some(port.host_ip.clone()).filter(|ip| !ip.is_empty()),
            host_port: Some(port.host_port.to_string()),
        };
        let key = format!("{}/{}", port.container_port, port.protocol);
        bindings.entry(key).or_default().get_or_insert_default().push(binding);
    }
    let exposed: Vec<String> = bindings.keys().cloned().collect();
    let hostname = match spec.qualified && !spec.domain.is_empty() {
        true => format!("{}.{}", spec.hostname, spec.domain),
        false => spec.hostname.clone(),
    };
    let network = match spec.network.as_str() {
        _ if spec.host_network => "host",
        "" => "default",
        own => own,
    };
    ContainerCreateBody {
        // A host-network pod has the host's name.
        hostname: (!spec.host_network).then_some(hostname),
        image: Some(format!("{}:{}", pause::IMAGE.0, pause::IMAGE.1)),
        entrypoint: Some(vec![pause::PATH.to_owned()]),
        exposed_ports: some(exposed),
        labels: Some(labels(&spec.owner, SANDBOX, spec.attempt, "", cluster, node)),
        host_config: Some(HostConfig {
            runtime: runtime(&spec.handler),
            network_mode: Some(network.to_owned()),
            // Other containers can join only a shareable IPC namespace.
            ipc_mode: Some(if spec.host_ipc { "host" } else { "shareable" }.to_owned()),
            port_bindings: Some(bindings).filter(|b| !b.is_empty()),
            extra_hosts: some(spec.extra_hosts.clone()),
            dns: some(spec.dns_servers.clone()),
            dns_search: some(spec.dns_search.clone()),
            dns_options: some(spec.dns_options.clone()),
            sysctls: Some(spec.sysctls.clone().into_iter().collect()).filter(|s: &HashMap<_, _>| !s.is_empty()),
            mounts: some(spec.memory.iter().map(|v| volumes::held(v, &spec.owner, cluster, node)).collect()),
            cpu_shares: Some(SANDBOX_CPU_SHARES),
            oom_score_adj: Some(SANDBOX_OOM_SCORE.max(oom_floor)),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

/// A container to create, with the subPath mounts `parts` and the Docker runtime `handler`.
pub(super) fn container(
    spec: &ContainerSpec,
    cluster: &str,
    node: &str,
    oom_floor: i64,
    parts: Vec<Mount>,
    handler: &str,
) -> ContainerCreateBody {
    let joined = format!("container:{}", spec.sandbox_id);
    let positive = |n: i64| Some(n).filter(|n| *n > 0);
    let limits = &spec.limits;
    let mut mounts: Vec<Mount> = spec.mounts.iter().filter(|m| m.part.is_empty()).map(binds::entry).collect();
    mounts.extend(parts);
    mounts.extend(spec.memory.iter().map(|m| volumes::mount(m, &spec.owner, cluster, node)));
    let pid_mode = match &spec.processes {
        Processes::Own => None,
        Processes::Host => Some("host".to_owned()),
        Processes::Of(id) => Some(format!("container:{id}")),
    };
    ContainerCreateBody {
        user: Some(spec.user.clone()).filter(|u| !u.is_empty()),
        env: some(spec.env.iter().map(|(k, v)| format!("{k}={v}")).collect()),
        cmd: some(spec.args.clone()),
        entrypoint: some(spec.command.clone()),
        image: Some(spec.image.clone()),
        working_dir: Some(spec.working_dir.clone()).filter(|d| !d.is_empty()),
        labels: Some(labels(&spec.owner, &spec.name, spec.attempt, &spec.hash, cluster, node)),
        open_stdin: Some(spec.stdin),
        stdin_once: Some(spec.stdin_once),
        tty: Some(spec.tty),
        // Kubernetes has probes instead, and never runs an image's HEALTHCHECK.
        healthcheck: Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() }),
        host_config: Some(HostConfig {
            runtime: runtime(handler),
            network_mode: Some(joined.clone()),
            ipc_mode: Some(joined),
            pid_mode,
            mounts: some(mounts),
            cpu_shares: positive(limits.cpu_shares),
            cpu_quota: positive(limits.cpu_quota_us),
            cpu_period: positive(limits.cpu_period_us).filter(|_| limits.cpu_quota_us > 0),
            memory: positive(limits.memory_bytes),
            // Equal to the memory limit, which disables swap.
            memory_swap: positive(limits.memory_bytes),
            oom_score_adj: Some(limits.oom_score_adj.max(oom_floor)),
            privileged: Some(spec.privileged),
            readonly_rootfs: Some(spec.read_only),
            cap_add: some(spec.cap_add.clone()),
            cap_drop: some(spec.cap_drop.clone()),
            group_add: some(spec.groups.clone()),
            security_opt: some(spec.security_options.clone()),
            masked_paths: spec.all_of_proc.then(Vec::new),
            readonly_paths: spec.all_of_proc.then(Vec::new),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pod_with_a_class_names_its_runtime() {
        for (handler, expected) in [("", None), ("runsc", Some("runsc"))] {
            let spec = SandboxSpec { handler: handler.to_owned(), ..SandboxSpec::default() };
            let container = container(&ContainerSpec::default(), "c", "n", 0, Vec::new(), handler);
            for body in [sandbox(&spec, "c", "n", 0), container] {
                assert_eq!(body.host_config.expect("a configuration").runtime.as_deref(), expected);
            }
        }
    }
}
