//! Several clusters on one machine: their homes, their contexts, and the ports and ranges that keep them apart.

use super::container::{self, ContainerSpec};
use super::ports::Ports;
use super::spec::ClusterSpec;
use super::value::Clearable;
use super::{HostConfig, network};
use crate::{Home, file_lock, home};
use anyhow::{Context, ensure};
use ipnet::Ipv4Net;
use kubus_proto::selector::is_dns_subdomain;
use nix::fcntl::Flock;
use std::fs::File;
use std::path::{Path, PathBuf};

/// The name of the cluster in `~/.kubus`.
const DEFAULT: &str = "default";
/// The prefix of a named cluster's context.
const CONTEXT_PREFIX: &str = "kubus-";
/// It keeps the paths of sockets in the home short enough.
const NAME_LIMIT: usize = 32;
/// A named cluster's directories for volumes and log links, in its home.
pub const NODE_DIRECTORIES: [&str; 2] = ["kubelet", "pod-logs"];
/// The home that `host.sh` and the service use.
pub const SYSTEM_HOME: &str = "/var/lib/kubus";

fn user_directory() -> Option<PathBuf> {
    std::env::var_os("HOME").map(PathBuf::from)
}

fn parent() -> Option<PathBuf> {
    Some(user_directory()?.join(".kubus-clusters"))
}

/// The home of the cluster with this name.
pub fn home_of(name: &str) -> anyhow::Result<PathBuf> {
    let is_valid = is_dns_subdomain(name) && !name.contains('.') && name.len() <= NAME_LIMIT;
    ensure!(is_valid, "a cluster's name has up to {NAME_LIMIT} lower-case letters, digits and dashes");
    let home = if name == DEFAULT {
        user_directory().map(|own| own.join(".kubus"))
    } else {
        parent().map(|all| all.join(name))
    };
    home.context("HOME is not set; use --home")
}

/// The home of commands that name none: `.kubus` in the `user`'s directory, unless only the `system`'s has a cluster.
pub fn default_home(user: Option<&Path>, system: &Path) -> Option<PathBuf> {
    let personal = user.map(|user| Home::at(user.join(".kubus")));
    // Keys without a cluster are there for a restore, and credentials for a remote cluster.
    let is_used = |home: &Home| {
        [home.spec(), container::file(home), home.pki(""), home.credentials_directory()]
            .iter()
            .any(|path| path.exists())
    };
    let has_cluster = |home: &Home| home.spec().exists() || super::disk::check(home).is_err();
    if !personal.as_ref().is_some_and(is_used) && has_cluster(&Home::at(system.to_owned())) {
        return Some(system.to_owned());
    }
    personal.map(|home| home.root().to_owned())
}

/// The home of the named cluster that has this context.
pub fn home_of_context(context: &str) -> Option<PathBuf> {
    let home = Home::at(home_of(context.strip_prefix(CONTEXT_PREFIX)?).ok()?);
    (home.spec().exists() || container::file(&home).exists()).then(|| home.root().to_owned())
}

pub fn name_of(home: &Home) -> Option<&str> {
    home.root().file_name()?.to_str().filter(|_| home.root().parent() == parent().as_deref())
}

/// Whether commands without a flag use this home.
fn is_implied(home: &Home) -> bool {
    let default = || default_home(user_directory().as_deref(), Path::new(SYSTEM_HOME));
    let implied = std::env::var_os("KUBUS_HOME").map(PathBuf::from).or_else(default);
    implied.is_some_and(|implied| Home::at(implied).root() == home.root())
}

/// The flags that a hint needs: for a lifecycle command, and for any other.
pub fn hint_flags(home: &Home) -> [String; 2] {
    match name_of(home) {
        _ if is_implied(home) => Default::default(),
        Some(name) => [format!(" --name {name}"), format!(" --context {CONTEXT_PREFIX}{name}")],
        None => [(); 2].map(|()| format!(" --home {}", super::sudo::quoted(home.root()))),
    }
}

/// The context of a new cluster, unless it is the one that has the default names.
pub fn context_of(home: &Home) -> Option<String> {
    let name = home.root().file_name()?.to_string_lossy();
    (name_of(home).is_some() || !is_implied(home)).then(|| format!("{CONTEXT_PREFIX}{}", name.trim_start_matches('.')))
}

/// The homes of the default cluster and of the named ones.
fn homes() -> impl Iterator<Item = (String, Home)> {
    let mut names = parent().and_then(|parent| home::names(&parent).ok()).unwrap_or_default();
    names.sort();
    names.insert(0, DEFAULT.to_owned());
    names.into_iter().filter_map(|name| home_of(&name).ok().map(|root| (name, Home::at(root))))
}

/// This user's clusters that run in a container.
pub fn in_containers() -> impl Iterator<Item = (String, ContainerSpec)> {
    homes().filter_map(|(name, home)| Some((name, ContainerSpec::load(&home).ok()??)))
}

/// The default cluster, the named ones and the service's, unless they run in a container.
pub fn all() -> Vec<(String, Home, ClusterSpec)> {
    let load = |(name, home): (String, Home)| Some((name, home.clone(), ClusterSpec::load(&home).ok()??));
    let system = Home::at(SYSTEM_HOME.into());
    let system = ClusterSpec::load(&system).ok().flatten().map(|spec| (SYSTEM_HOME.to_owned(), system, spec));
    homes().filter_map(load).chain(system).collect()
}

fn others(home: &Home) -> Vec<ClusterSpec> {
    all().into_iter().filter(|(_, other, _)| other.root() != home.root()).map(|(_, _, spec)| spec).collect()
}

/// Keeps this user's other commands from choosing a range until this one has saved its choice.
/// Only a new named cluster chooses one.
pub fn lock(home: &Home) -> Option<Flock<File>> {
    name_of(home).filter(|_| !home.spec().exists())?;
    file_lock::lock_directory(&user_directory()?)
}

/// Finds ports that no other cluster has.
pub fn ports(home: &Home) -> Ports {
    let ports = |spec: ClusterSpec| {
        let nats: Vec<u16> = spec.local().flat_map(|member| [member.client, member.route]).collect();
        let ingress = spec.ingress.into_iter().flat_map(|ingress| [ingress.http, ingress.https]);
        nats.into_iter().chain(spec.gateways).chain(ingress)
    };
    let published = in_containers().flat_map(|(_, spec)| [spec.api_port, spec.ingress.http, spec.ingress.https]);
    Ports::avoiding(others(home).into_iter().flat_map(ports).chain(published).collect())
}

/// `config`, with node names, a Service CIDR and directories of its own for a new named cluster.
pub fn with_defaults(config: &HostConfig, home: &Home) -> anyhow::Result<HostConfig> {
    let Some(name) = name_of(home).filter(|_| !home.spec().exists()) else { return Ok(config.clone()) };
    let taken: Vec<Ipv4Net> = others(home).iter().map(|spec| spec.network.services()).chain(config.pod_cidr).collect();
    let mut ranges = (112..=243).filter_map(|second| Ipv4Net::new([10, second, 0, 0].into(), 16).ok());
    let free = ranges.find(|range| taken.iter().all(|taken| !network::overlap(*taken, *range)));
    let defaults = HostConfig {
        service_cidr: Some(config.service_cidr.or(free).context("no range is free; pass --service-cidr")?),
        node_name: (config.nodes != Some(0)).then(|| name.to_owned()),
        ..node_directories(home)
    };
    Ok(config.clone().or(&defaults))
}

/// The defaults that put a named cluster's [`NODE_DIRECTORIES`] into its home.
pub fn node_directories(home: &Home) -> HostConfig {
    let [kubelet_dir, pod_logs_dir] =
        NODE_DIRECTORIES.map(|directory| name_of(home).map(|_| Clearable(Some(home.root().join(directory)))));
    HostConfig { kubelet_dir, pod_logs_dir, ..HostConfig::default() }
}

/// Removes a named cluster's [`NODE_DIRECTORIES`], unless a volume is still mounted in one.
pub fn remove_node_directories(home: &Home) -> anyhow::Result<()> {
    for directory in NODE_DIRECTORIES.iter().filter(|_| name_of(home).is_some()).map(|own| home.root().join(own)) {
        // The agent may have mounted it on itself.
        _ = nix::mount::umount2(&directory, nix::mount::MntFlags::empty());
        let (mounts, real) = (std::fs::read_to_string("/proc/self/mounts")?, directory.canonicalize());
        let mut points =
            mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(|point| point.replace("\\040", " "));
        if real.is_ok_and(|real| !points.any(|point| Path::new(&point).starts_with(&real))) {
            home::remove(&directory)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_services_home_is_the_default_until_the_user_has_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let user = directory.path();
        let system = user.join("system");
        let personal = user.join(".kubus");
        std::fs::create_dir_all(personal.join("cache")).expect("a directory");
        assert_eq!(default_home(Some(user), &system), Some(personal.clone()));
        std::fs::create_dir(&system).expect("a directory");
        std::fs::write(system.join("cluster.json"), "{}").expect("a file");
        assert_eq!(default_home(Some(user), &system), Some(system.clone()));
        assert_eq!(default_home(None, &system), Some(system.clone()));
        std::fs::create_dir(personal.join("pki")).expect("a directory");
        assert_eq!(default_home(Some(user), &system), Some(personal));
    }
}
