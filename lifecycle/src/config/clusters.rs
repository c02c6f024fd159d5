//! Several clusters on one machine: their homes, their contexts, and the ports and ranges that keep them apart.

use crate::config::network;
use crate::config::spec::ClusterSpec;
use crate::processes::{process, up};
use crate::progress::print_line;
use crate::{Home, UpArgs, home};
use anyhow::{Context, ensure};
use ipnet::Ipv4Net;
use kubus_proto::selector::is_dns_subdomain;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The name of the cluster in `~/.kubus`.
const DEFAULT: &str = "default";
/// The prefix of a named cluster's context.
const CONTEXT_PREFIX: &str = "kubus-";
/// It keeps the paths of sockets in the home short enough.
const NAME_LIMIT: usize = 32;
/// A named cluster's directories for volumes and log links, in its home.
pub const NODE_DIRECTORIES: [&str; 2] = ["kubelet", "pod-logs"];
/// The distance between the ports that clusters try, and how many they try.
const PORT_STEP: usize = 10;
const PORT_TRIES: usize = 100;

/// Subcommands of `kubus cluster`.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum ClusterCommand {
    /// List the default cluster and the named clusters of this user
    List,
}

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

/// The home of the named cluster that has this context.
pub fn home_of_context(context: &str) -> Option<PathBuf> {
    home_of(context.strip_prefix(CONTEXT_PREFIX)?).ok().filter(|home| Home::at(home.clone()).spec().exists())
}

fn name_of(home: &Home) -> Option<&str> {
    home.root().file_name()?.to_str().filter(|_| home.root().parent() == parent().as_deref())
}

/// Whether commands without a flag use this home.
fn is_implied(home: &Home) -> bool {
    let implied = std::env::var_os("KUBUS_HOME").map(PathBuf::from).or_else(|| home_of(DEFAULT).ok());
    implied.is_some_and(|implied| Home::at(implied).root() == home.root())
}

/// The flags that a hint needs: for a lifecycle command, and for any other.
pub fn hint_flags(home: &Home) -> [String; 2] {
    match name_of(home) {
        _ if is_implied(home) => Default::default(),
        Some(name) => [format!(" --name {name}"), format!(" --context {CONTEXT_PREFIX}{name}")],
        None => [(); 2].map(|()| format!(" --home {}", home.root().display())),
    }
}

/// The context of a new cluster, unless it is the one that has the default names.
pub fn context_of(home: &Home) -> Option<String> {
    let name = home.root().file_name()?.to_string_lossy();
    (name_of(home).is_some() || !is_implied(home)).then(|| format!("{CONTEXT_PREFIX}{}", name.trim_start_matches('.')))
}

/// The default cluster and the named ones.
fn all() -> Vec<(String, Home, ClusterSpec)> {
    let mut names = parent().and_then(|parent| home::names(&parent).ok()).unwrap_or_default();
    names.sort();
    let load = |name: String| {
        let home = Home::at(home_of(&name).ok()?);
        Some((name, home.clone(), ClusterSpec::load(&home).ok()??))
    };
    [DEFAULT.to_owned()].into_iter().chain(names).filter_map(load).collect()
}

fn others(home: &Home) -> Vec<ClusterSpec> {
    all().into_iter().filter(|(_, other, _)| other.root() != home.root()).map(|(_, _, spec)| spec).collect()
}

/// Like [`up::free_port`], but avoids the ports of other clusters, which may be stopped or not have opened them.
pub fn free_port(home: &Home) -> impl FnMut(u16) -> u16 + use<> {
    let ports = |spec: ClusterSpec| {
        let nats: Vec<u16> = spec.local().flat_map(|one| [one.client, one.route]).collect();
        nats.into_iter().chain(spec.gateways).chain(spec.ingress.into_iter().flat_map(|own| [own.http, own.https]))
    };
    let taken: BTreeSet<u16> = others(home).into_iter().flat_map(ports).collect();
    move |preferred| {
        if !taken.contains(&preferred) {
            return up::free_port(preferred);
        }
        let mut next = (preferred..=u16::MAX).step_by(PORT_STEP).take(PORT_TRIES);
        next.find(|port| !taken.contains(port) && up::free_port(*port) == *port).unwrap_or_else(|| up::free_port(0))
    }
}

/// Gives a new named cluster its own node names, Service CIDR and directories, unless flags choose them.
pub fn set_defaults(args: &mut UpArgs, home: &Home) -> anyhow::Result<()> {
    let Some(name) = name_of(home).filter(|_| !home.spec().exists()) else { return Ok(()) };
    let taken: Vec<Ipv4Net> =
        others(home).iter().map(|spec| spec.network.services()).chain(args.network.pod_cidr).collect();
    let mut ranges = (112..=243).filter_map(|second| Ipv4Net::new([10, second, 0, 0].into(), 16).ok());
    let free = ranges.find(|range| taken.iter().all(|taken| !network::overlap(*taken, *range)));
    args.network.service_cidr =
        Some(args.network.service_cidr.or(free).context("no range is free; pass --service-cidr")?);
    if args.nodes != Some(0) {
        args.node_name.get_or_insert_with(|| name.to_owned());
    }
    args.settings
        .variables
        .default_directories(NODE_DIRECTORIES.map(|own| home.root().join(own).display().to_string()));
    Ok(())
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

pub fn run(ClusterCommand::List: ClusterCommand) {
    print_line!("{:<20} {:<8} {:<6} {:<24} API", "NAME", "STATE", "NODES", "CONTEXT");
    for (name, home, spec) in all() {
        let is_running = process::known(&home).iter().any(|process| process::running(&home, process).is_some());
        let (state, api) =
            (if is_running { "Running" } else { "Stopped" }, crate::config::kubeconfig::ApiAddresses::of(&home).url);
        print_line!("{name:<20} {state:<8} {:<6} {:<24} {api}", spec.nodes.len(), spec.context());
    }
}
