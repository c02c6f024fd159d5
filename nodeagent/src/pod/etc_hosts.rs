//! The `/etc/hosts` of a pod's containers.
//! <https://kubernetes.io/docs/tasks/network/customize-hosts-file-for-pods/>

use super::container::{domain, hostname};
use super::state::spec;
use crate::runtime::BindMount;
use k8s_openapi::api::core::v1::{Container, Pod};
use std::io::Read;
use std::path::Path;

const PATH: &str = "/etc/hosts";
const STANDARD_ENTRIES: &str = "127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

/// The file of a pod with these comma-separated addresses.
fn content(pod: &Pod, addresses: &str) -> String {
    let mut text = if spec(pod).host_network == Some(true) {
        format!(
            "# Kubernetes-managed hosts file (host network).\n{}",
            std::fs::read_to_string(PATH).unwrap_or_default()
        )
    } else {
        let (name, domain) = (hostname(pod), domain(pod));
        let names = if domain.is_empty() { name } else { format!("{name}.{domain}\t{name}") };
        let own: String = addresses.split(',').map(|address| format!("{address}\t{names}\n")).collect();
        format!("# Kubernetes-managed hosts file.\n{STANDARD_ENTRIES}{own}")
    };
    if let Some(aliases) = spec(pod).host_aliases.as_ref().filter(|aliases| !aliases.is_empty()) {
        text.push_str("\n# Entries added by HostAliases.\n");
        text.extend(
            aliases
                .iter()
                .map(|alias| format!("{}\t{}\n", alias.ip, alias.hostnames.clone().unwrap_or_default().join("\t"))),
        );
    }
    text
}

/// Writes the file and returns its mount, unless the container mounts its own. Blocks.
pub fn mount(pod: &Pod, container: &Container, pod_dir: &Path, addresses: &str) -> std::io::Result<Option<BindMount>> {
    if container.volume_mounts.iter().flatten().any(|mount| Path::new(&mount.mount_path) == Path::new(PATH)) {
        return Ok(None);
    }
    let (file, text) = (pod_dir.join("etc-hosts"), content(pod, addresses));
    // Containers may have appended entries, and those that run must never read a truncated file.
    let mut start = vec![0; text.len()];
    if std::fs::File::open(&file).and_then(|mut present| present.read_exact(&mut start)).is_err()
        || start != text.as_bytes()
    {
        std::fs::create_dir_all(pod_dir)?;
        let next = pod_dir.join(format!("etc-hosts.{}", container.name));
        std::fs::write(&next, text)?;
        std::fs::rename(next, &file)?;
    }
    Ok(Some(BindMount {
        source: file.display().to_string(),
        part: String::new(),
        target: PATH.to_owned(),
        read_only: container.security_context.as_ref().is_some_and(|own| own.read_only_root_filesystem == Some(true)),
        propagation: "rprivate",
    }))
}
