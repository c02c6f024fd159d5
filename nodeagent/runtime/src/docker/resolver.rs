//! The `/etc/resolv.conf` and `/etc/hostname` of a pod's containers: Docker's files if Docker has set up the pod's network,
//! and otherwise files in the pod's directory.

use super::{DockerRuntime, failure};
use crate::host::pod_directory;
use crate::{ContainerSpec, RuntimeError, SandboxSpec};
use std::path::{Path, PathBuf};

const RESOLVER: &str = "resolv.conf";
const HOSTNAME: &str = "hostname";

fn own_file(runtime: &DockerRuntime, uid: &str) -> PathBuf {
    pod_directory(&runtime.data_dir, uid).join(RESOLVER)
}

/// Whether the pod needs a file of its own, or has one from an earlier sandbox. Docker would give a host-network pod that
/// of the node's container.
fn has_own_file(runtime: &DockerRuntime, spec: &SandboxSpec, has_veth: bool) -> bool {
    has_veth
        || (spec.host_network && runtime.settings.node_sandbox.is_some())
        || own_file(runtime, &spec.owner.uid).exists()
}

/// Writes the pod's own file, if it needs one, before its sandbox starts.
pub(super) async fn prepare(runtime: &DockerRuntime, spec: &SandboxSpec, has_veth: bool) -> Result<(), RuntimeError> {
    if spec.dns_servers.is_empty() || !has_own_file(runtime, spec, has_veth) {
        return Ok(());
    }
    write(runtime, &spec.owner.uid, RESOLVER, name_servers(spec)).await
}

/// Writes the host name of a sandbox without Docker's networking, for which Docker 28 leaves its own file empty.
pub(super) async fn write_hostname(runtime: &DockerRuntime, uid: &str, hostname: &str) -> Result<(), RuntimeError> {
    write(runtime, uid, HOSTNAME, format!("{hostname}\n")).await
}

async fn write(runtime: &DockerRuntime, uid: &str, name: &str, text: String) -> Result<(), RuntimeError> {
    let directory = pod_directory(&runtime.data_dir, uid);
    let file = directory.join(name);
    let written = async {
        tokio::fs::create_dir_all(&directory).await?;
        tokio::fs::write(&file, text).await
    };
    written.await.map_err(|error| RuntimeError::Refused(format!("cannot write {}: {error}", file.display())))
}

/// The bind mounts of the pod's own files, except where the container mounts another.
pub(super) fn binds(runtime: &DockerRuntime, spec: &ContainerSpec) -> impl Iterator<Item = String> {
    let access = if spec.read_only { "ro" } else { "rw" };
    [RESOLVER, HOSTNAME].into_iter().filter_map(move |name| {
        let file = pod_directory(&runtime.data_dir, &spec.owner.uid).join(name);
        let target = format!("/etc/{name}");
        let has_another = spec.mounts.iter().any(|mount| Path::new(&mount.target) == Path::new(&target));
        (file.exists() && !has_another).then(|| format!("{}:{target}:{access}", file.display()))
    })
}

/// Overwrites Docker's file for a running sandbox. Docker fills empty lists with the host's settings, and on a user-defined
/// network points the file at its embedded DNS server. Kubernetes' Docker integrations do the same.
pub(super) async fn overwrite(runtime: &DockerRuntime, id: &str, spec: &SandboxSpec) -> Result<(), RuntimeError> {
    if spec.dns_servers.is_empty() || own_file(runtime, &spec.owner.uid).exists() {
        return Ok(());
    }
    let details = runtime.docker.inspect_container(id, None).await.map_err(|e| failure(id, e))?;
    let path = details.resolv_conf_path.unwrap_or_default();
    // Write in place: containers have this inode mounted.
    if let Err(error) = tokio::fs::write(&path, name_servers(spec)).await {
        tracing::warn!(%error, path, "cannot write the pod's resolv.conf; it keeps the one that Docker wrote");
    }
    Ok(())
}

/// The contents of `/etc/resolv.conf`.
fn name_servers(spec: &SandboxSpec) -> String {
    let mut text = String::new();
    if !spec.dns_search.is_empty() {
        text.push_str(&format!("search {}\n", spec.dns_search.join(" ")));
    }
    spec.dns_servers.iter().for_each(|server| text.push_str(&format!("nameserver {server}\n")));
    if !spec.dns_options.is_empty() {
        text.push_str(&format!("options {}\n", spec.dns_options.join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_written_as_resolvers_read_them() {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let spec = SandboxSpec {
            dns_servers: texts(&["10.96.0.10", "192.0.2.1"]),
            dns_search: texts(&["a.svc.cluster.local", "cluster.local"]),
            dns_options: texts(&["ndots:5"]),
            ..SandboxSpec::default()
        };
        let expected =
            "search a.svc.cluster.local cluster.local\nnameserver 10.96.0.10\nnameserver 192.0.2.1\noptions ndots:5\n";
        assert_eq!(name_servers(&spec), expected);
        assert_eq!(name_servers(&SandboxSpec::default()), "");
    }
}
