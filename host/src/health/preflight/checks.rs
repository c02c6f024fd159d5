//! Evaluates the preflight checks from the facts of a host. Performs no I/O.

use super::facts::{Btrfs, Facts};
use crate::config::network::{PodBackend, overlap};
use crate::config::settings::BuiltIn;
use crate::config::spec::ClusterSpec;
use std::io::{self, ErrorKind};

/// Shorter prefixes are default routes, or a VPN's halves of one.
const SHORTEST_PREFIX: u8 = 8;
/// How the `Server` header of Podman starts.
const PODMAN_SERVER: &str = "Libpod";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Ok,
    /// The cluster starts, but something will not work.
    Warning,
    /// The cluster would not start.
    Error,
}

#[derive(Debug)]
pub struct Check {
    pub name: &'static str,
    pub level: Level,
    finding: String,
    remedy: Option<String>,
}

impl Level {
    pub(super) fn of(self, name: &'static str, finding: impl ToString) -> Check {
        Check { name, level: self, finding: finding.to_string(), remedy: None }
    }
}

impl Check {
    pub(super) fn fix(self, remedy: impl ToString) -> Self {
        Self { remedy: Some(remedy.to_string()), ..self }
    }
}

impl std::fmt::Display for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:<8} {:<13} {}", format!("{:?}", self.level).to_lowercase(), self.name, self.finding)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "\n{:<22} fix: {remedy}", ""))
    }
}

pub fn evaluate(spec: &ClusterSpec, facts: &Facts) -> Vec<Check> {
    let mut checks = vec![listeners(spec, facts)];
    checks.extend(spec.is_control_plane().then(|| match &facts.nats {
        Ok(path) => Level::Ok.of("nats-server", path.display()),
        Err(error) => Level::Error.of("nats-server", error),
    }));
    checks.extend(firewall(spec, facts));
    if let Some(version) = &facts.docker {
        checks.extend([docker(version, facts), privileges(spec, facts), cidrs(spec, facts)]);
        checks.extend(kernel(facts));
        // Without root, the check of the privileges says what claims lack.
        if facts.is_privileged && !spec.settings.disabled.contains(&BuiltIn::LocalStorage) {
            checks.push(btrfs(facts));
        }
    }
    checks
}

/// The checks that matter only to some pods, so that only `kubus doctor` prints them.
pub fn for_workloads(facts: &Facts) -> Vec<Check> {
    if facts.docker.is_none() {
        return Vec::new();
    }
    vec![
        match facts.has_shared_root {
            true => Level::Ok.of("mounts", "/ propagates mounts"),
            false => Level::Warning
                .of(
                    "mounts",
                    "/ is a private mount, so pods with mountPropagation, such as node-exporter, do not start",
                )
                .fix("sudo mount --make-rshared /, at each boot and before Docker starts"),
        },
        match facts.has_ca_certificates {
            true => Level::Ok.of("registries", "public CAs are trusted; for others, see: kubus registry --help"),
            false => Level::Warning
                .of("registries", "this host has no CA certificates, so pulls over HTTPS fail")
                .fix("sudo apt install ca-certificates && sudo systemctl restart docker"),
        },
    ]
}

fn listeners(spec: &ClusterSpec, facts: &Facts) -> Check {
    if let Some((flag, address)) = facts.foreign_addresses.first() {
        // A worker listens on nothing, and may be behind NAT.
        let level = if spec.is_control_plane() { Level::Error } else { Level::Warning };
        return level
            .of("address", format!("no interface has {address}"))
            .fix(format!("pass {flag} an address that `ip address` lists; a translated one goes in --public-address"));
    }
    match facts.taken_ports.first() {
        Some(port) => Level::Error
            .of("address", format!("port {port} is in use"))
            .fix(format!("stop the process that `ss -ltnp sport = :{port}` shows")),
        None => Level::Ok.of("address", spec.address),
    }
}

fn firewall(spec: &ClusterSpec, facts: &Facts) -> Option<Check> {
    let ports = spec.local().flat_map(|one| [one.client, one.route]).chain(spec.gateways.iter().copied());
    let ports: Vec<String> = ports.chain(spec.peer_port()).map(|port| port.to_string()).collect();
    let remedy = if facts.has_firewalld {
        let tcp: String = ports.iter().map(|port| format!(" --add-port={port}/tcp")).collect();
        let tunnel = if spec.network.backend == Some(PodBackend::Wireguard) { 51_875 } else { 4_790 };
        format!("sudo firewall-cmd --permanent --add-port={tunnel}/udp{tcp} && sudo firewall-cmd --reload")
    } else if facts.has_ufw && !ports.is_empty() {
        format!("sudo ufw allow {}/tcp", ports.join(","))
    } else {
        return None;
    };
    (!spec.is_on_one_machine())
        .then(|| Level::Warning.of("firewall", "a firewall is active and may block the other hosts").fix(remedy))
}

fn docker(version: &io::Result<String>, facts: &Facts) -> Check {
    if let Some(error) = &facts.context_error {
        return Level::Error
            .of("docker", error)
            .fix("choose one from `docker context ls`, or set DOCKER_CONTEXT=default");
    }
    let error = match version {
        Ok(version) if version.starts_with(PODMAN_SERVER) => {
            let finding = format!("{} belongs to Podman, which is not supported", facts.docker_socket.display());
            return Level::Error
                .of("docker", finding)
                .fix("install Docker Engine (the package is docker.io), or use --runtime sim");
        }
        Ok(version) => return Level::Ok.of("docker", version),
        Err(error) => error,
    };
    let finding = format!("cannot reach the Docker daemon at {}: {error}", facts.docker_socket.display());
    Level::Error.of("docker", finding).fix(match error.kind() {
        ErrorKind::PermissionDenied => {
            "run kubus with sudo, or join the docker group and log in again: sudo usermod -aG docker $USER"
        }
        _ => "sudo systemctl start docker (the package is docker.io), or use --runtime sim",
    })
}

fn privileges(spec: &ClusterSpec, facts: &Facts) -> Check {
    if facts.is_privileged {
        Level::Ok.of("privileges", "permitted to configure the network")
    } else if spec.network.pod_cidr.is_some() {
        Level::Error.of("privileges", "--pod-cidr needs root").fix("run this command with sudo")
    } else {
        let finding = "not root: Services, cluster DNS and NetworkPolicy are off; pods run unless a policy selects them; \
             Secrets are written to disk; claims have no size limit, checksums or standby; and NFS, CSI and device plugins are \
             off. A cluster that is created with --in-docker needs no root";
        Level::Warning.of("privileges", finding).fix(&facts.root_command)
    }
}

fn cidrs(spec: &ClusterSpec, facts: &Facts) -> Check {
    let (pods, services) = (spec.network.pods(spec.address), spec.network.services());
    for (flag, cidr) in pods.map(|cidr| ("--pod-cidr", cidr)).into_iter().chain([("--service-cidr", services)]) {
        if let Some(route) =
            facts.routes.iter().find(|route| route.prefix_len() >= SHORTEST_PREFIX && overlap(**route, cidr))
        {
            return Level::Warning
                .of("cidrs", format!("{cidr} overlaps this host's route to {route}"))
                .fix(format!("create the cluster with another {flag}"));
        }
    }
    Level::Ok.of(
        "cidrs",
        format!("Services {services}, pods {}", pods.map_or("on Docker's bridge".to_owned(), |cidr| cidr.to_string())),
    )
}

fn btrfs(facts: &Facts) -> Check {
    const EFFECT: &str = "so a claim on this host can have no size limit and no standby";
    match facts.btrfs {
        Btrfs::Available => Level::Ok.of("btrfs", "available"),
        Btrfs::LacksTools => {
            // A host that has a cluster must still start, as in an upgrade.
            let level = if facts.is_new { Level::Error } else { Level::Warning };
            level.of("btrfs", format!("tools are missing, {EFFECT}")).fix("sudo apt install btrfs-progs mount")
        }
        Btrfs::LacksKernelSupport => Level::Warning
            .of("btrfs", format!("the kernel lacks Btrfs or loop devices, {EFFECT}"))
            .fix("install btrfs-progs, and a kernel with the modules btrfs and loop"),
    }
}

fn kernel(facts: &Facts) -> [Check; 3] {
    // Without privileges the node agent uses neither the tools nor the module.
    let level = if facts.is_privileged { Level::Error } else { Level::Warning };
    let packages = facts.missing_packages.join(" ");
    [
        match packages.is_empty() {
            true => Level::Ok.of("tools", "nft and ip are installed"),
            false => level
                .of("tools", format!("the pod network needs: {packages}"))
                .fix(format!("sudo apt install {packages}")),
        },
        match facts.has_bridge_netfilter {
            true => Level::Ok.of("br_netfilter", "available"),
            false => level
                .of("br_netfilter", "the kernel module is missing")
                .fix("install kmod and this kernel's modules, then: sudo modprobe br_netfilter"),
        },
        match facts.has_memory_cgroup {
            true => Level::Ok.of("cgroups", "the memory controller is enabled"),
            false => {
                Level::Warning.of("cgroups", "memory limits are not enforced").fix("boot with cgroup_enable=memory")
            }
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::HostConfig;
    use kubus_os::docker::ContextError;

    fn healthy() -> Facts {
        Facts {
            is_new: true,
            nats: Ok("nats-server".into()),
            docker: Some(Ok("28".to_owned())),
            docker_socket: "docker.sock".into(),
            context_error: None,
            has_shared_root: true,
            has_ca_certificates: true,
            is_privileged: true,
            root_command: "sudo kubus restart".to_owned(),
            missing_packages: Vec::new(),
            has_bridge_netfilter: true,
            btrfs: Btrfs::Available,
            has_memory_cgroup: true,
            foreign_addresses: Vec::new(),
            taken_ports: Vec::new(),
            routes: vec![ipnet::Ipv4Net::default()],
            has_ufw: false,
            has_firewalld: false,
        }
    }

    #[test]
    fn each_fault_gives_one_finding_with_its_remedy() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&HostConfig { address: Some([10, 0, 0, 1].into()), ..HostConfig::default() }, |port| port)
            .expect("valid");
        let remote = ContextError::Remote { name: "far".into(), host: "ssh://example.test".into() };
        for (facts, level, remedy) in [
            (Facts { context_error: Some(remote), ..healthy() }, Level::Error, "docker context ls"),
            (Facts { docker: Some(Ok("Libpod/4.3.1 (linux)".into())), ..healthy() }, Level::Error, "Podman"),
            (Facts { docker: Some(Err(ErrorKind::PermissionDenied.into())), ..healthy() }, Level::Error, "usermod"),
            (Facts { docker: Some(Err(ErrorKind::NotFound.into())), ..healthy() }, Level::Error, "start docker"),
            (Facts { is_privileged: false, ..healthy() }, Level::Warning, "sudo kubus restart"),
            (Facts { is_privileged: false, btrfs: Btrfs::LacksTools, ..healthy() }, Level::Warning, "or standby"),
            (Facts { btrfs: Btrfs::LacksTools, ..healthy() }, Level::Error, "apt install btrfs-progs"),
            (Facts { btrfs: Btrfs::LacksTools, is_new: false, ..healthy() }, Level::Warning, "apt install btrfs-progs"),
            (Facts { btrfs: Btrfs::LacksKernelSupport, ..healthy() }, Level::Warning, "modules btrfs and loop"),
            (Facts { missing_packages: vec!["nftables"], ..healthy() }, Level::Error, "apt install nftables"),
            (Facts { has_bridge_netfilter: false, ..healthy() }, Level::Error, "modprobe"),
            (Facts { has_memory_cgroup: false, ..healthy() }, Level::Warning, "cgroup_enable"),
            (Facts { taken_ports: vec![4222], ..healthy() }, Level::Error, ":4222"),
            (Facts { has_ufw: true, ..healthy() }, Level::Warning, "ufw allow 4222,6222,6443,7222/tcp"),
            (
                Facts { routes: vec!["10.100.0.0/24".parse().expect("a CIDR")], ..healthy() },
                Level::Warning,
                "--service-cidr",
            ),
        ] {
            let found: Vec<Check> =
                evaluate(&spec, &facts).into_iter().filter(|check| check.level != Level::Ok).collect();
            assert!(
                matches!(&found[..], [one] if one.level == level && one.to_string().contains(remedy)),
                "{remedy}: {found:?}"
            );
        }
    }
}
