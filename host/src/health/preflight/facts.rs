//! Reads what the preflight checks need to know about this host.

use crate::Home;
use crate::config::network::PodBackend;
use crate::config::spec::ClusterSpec;
use crate::config::sudo::quoted;
use crate::processes::nats;
use ipnet::Ipv4Net;
use kubus_os::docker::{ContextError, context_socket, default_socket};
use kubus_os::facts::{BRIDGE_NETFILTER, can_manage_network, find_tool};
use kubus_os::subprocess::{self, QUERY_TIMEOUT};
use kubus_proto::sized_volumes::Format;
use std::fs::read_to_string;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// How long the Docker daemon may take to respond.
pub(super) const DOCKER_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of its response that are read.
const RESPONSE_LIMIT: u64 = 8_192;
/// Tools that the node agent runs, and their Debian packages.
const TOOLS: [(&str, &str); 2] = [("nft", "nftables"), ("ip", "iproute2")];
const WIREGUARD_TOOL: (&str, &str) = ("wg", "wireguard-tools");
/// Where distributions keep their CA certificates.
const CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Whether a node agent that runs as root can give claims Btrfs images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Btrfs {
    Available,
    LacksTools,
    LacksKernelSupport,
}

pub struct Facts {
    /// Whether the home has no cluster yet.
    pub is_new: bool,
    pub nats: Result<PathBuf, String>,
    /// The daemon's version; `None` if the cluster needs no daemon here.
    pub docker: Option<io::Result<String>>,
    pub docker_socket: PathBuf,
    /// Why a new cluster cannot use the selected Docker context.
    pub context_error: Option<ContextError>,
    pub is_privileged: bool,
    /// The shell command that restarts this cluster as root.
    pub root_command: String,
    pub missing_packages: Vec<&'static str>,
    /// Loaded, or available to `modprobe`.
    pub has_bridge_netfilter: bool,
    pub btrfs: Btrfs,
    pub has_memory_cgroup: bool,
    pub has_shared_root: bool,
    pub has_ca_certificates: bool,
    /// Configured addresses that no interface has, each with its flag.
    pub foreign_addresses: Vec<(&'static str, IpAddr)>,
    /// Ports that a new cluster needs and another process has.
    pub taken_ports: Vec<u16>,
    /// Routes that predate the cluster; empty once it exists, because it adds its own.
    pub routes: Vec<Ipv4Net>,
    pub has_ufw: bool,
    pub has_firewalld: bool,
}

impl Facts {
    pub fn gather(spec: &ClusterSpec, home: &Home) -> Self {
        let is_new = !home.spec().exists();
        let (selected, context_error) = match if is_new { context_socket() } else { Ok(spec.docker_socket.clone()) } {
            Ok(socket) => (socket, None),
            Err(error) => (None, Some(error)),
        };
        let docker_socket = selected.or_else(default_socket).unwrap_or_else(|| "/var/run/docker.sock".into());
        let addresses = [("--address", spec.address)]
            .into_iter()
            .chain(spec.network.ingress_address.map(|ip| ("--ingress-address", ip)));
        let fails = |address: IpAddr, port: u16, kind| {
            TcpListener::bind((address, port)).is_err_and(|error| error.kind() == kind)
        };
        // On loopback, free ports are chosen instead.
        let ports =
            spec.local().filter(|_| is_new && !spec.is_on_one_machine()).flat_map(|one| [one.client, one.route]);
        let binary = quoted(&std::env::current_exe().unwrap_or_else(|_| "kubus".into()));
        let nats = nats::find_server().map_err(|error| format!("{error:#}"));
        // sudo resets PATH.
        let variable = nats.as_ref().map(|path| format!("KUBUS_NATS_SERVER={} ", quoted(path))).unwrap_or_default();
        Self {
            is_new,
            nats,
            docker: spec.runs_containers().then(|| docker_version(&docker_socket)),
            docker_socket,
            context_error,
            is_privileged: can_manage_network(),
            root_command: format!("sudo {variable}{binary} restart --home {}", quoted(home.root())),
            missing_packages: TOOLS
                .iter()
                .chain((spec.network.backend == Some(PodBackend::Wireguard)).then_some(&WIREGUARD_TOOL))
                .filter(|(tool, _)| find_tool(tool).is_none())
                .map(|(_, package)| *package)
                .collect(),
            has_bridge_netfilter: Path::new(BRIDGE_NETFILTER).exists() || can_load("br_netfilter"),
            btrfs: btrfs(),
            has_memory_cgroup: Path::new("/sys/fs/cgroup/memory").exists()
                || read_to_string("/sys/fs/cgroup/cgroup.controllers").is_ok_and(|all| all.contains("memory")),
            has_shared_root: read_to_string("/proc/self/mountinfo").is_ok_and(|table| has_shared_root(&table)),
            has_ca_certificates: CA_BUNDLES.iter().any(|file| Path::new(file).exists()),
            foreign_addresses: addresses
                .filter(|(_, address)| fails(*address, 0, io::ErrorKind::AddrNotAvailable))
                .collect(),
            taken_ports: ports.filter(|port| fails(spec.address, *port, io::ErrorKind::AddrInUse)).collect(),
            routes: read_to_string("/proc/net/route")
                .unwrap_or_default()
                .lines()
                .filter(|_| is_new)
                .filter_map(route)
                .collect(),
            has_ufw: read_to_string("/etc/ufw/ufw.conf")
                .is_ok_and(|text| text.lines().any(|line| line == "ENABLED=yes")),
            has_firewalld: Path::new("/run/firewalld").exists(),
        }
    }
}

fn docker_version(socket: &Path) -> io::Result<String> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(DOCKER_TIMEOUT))?;
    stream.write_all(b"GET /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n")?;
    let response = io::read_to_string(stream.take(RESPONSE_LIMIT))?;
    Ok(response.lines().find_map(|line| line.strip_prefix("Server: ")).unwrap_or("unknown version").to_owned())
}

/// Whether the mount of `/` in a `mountinfo` table is shared or a slave, either of which Docker accepts.
fn has_shared_root(table: &str) -> bool {
    let root = table.lines().rfind(|line| line.split(' ').nth(4) == Some("/"));
    root.is_some_and(|line| line.contains(" shared:") || line.contains(" master:"))
}

fn btrfs() -> Btrfs {
    if kubus_volumes::supported_formats().contains(&Format::Btrfs) {
        return Btrfs::Available;
    }
    let file_systems = read_to_string("/proc/filesystems").unwrap_or_default();
    let has_driver = file_systems.split_whitespace().any(|name| name == "btrfs") || can_load("btrfs");
    if has_driver && Path::new("/dev/loop-control").exists() { Btrfs::LacksTools } else { Btrfs::LacksKernelSupport }
}

fn can_load(module: &str) -> bool {
    let Some(mut dry_run) = find_tool("modprobe").map(Command::new) else { return false };
    dry_run.args(["-n", module]);
    subprocess::output(dry_run, QUERY_TIMEOUT).is_ok_and(|output| output.status.success())
}

/// The destination in a line of `/proc/net/route`.
fn route(line: &str) -> Option<Ipv4Net> {
    let column =
        |index| Some(Ipv4Addr::from(u32::from_str_radix(line.split_whitespace().nth(index)?, 16).ok()?.to_ne_bytes()));
    Ipv4Net::with_netmask(column(1)?, column(7)?).ok()
}
