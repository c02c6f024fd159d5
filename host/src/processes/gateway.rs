//! The gateways of a host: one inside its API server, or processes of their own.

use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::processes::process::{Process, binary_path};
use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;

/// The standalone gateways.
pub fn processes(spec: &ClusterSpec, home: &Home) -> impl Iterator<Item = Process> {
    let names = if spec.gateway_member().is_none() { open_gateways(spec) } else { Vec::new() };
    names.into_iter().map(|(name, port)| Process {
        arguments: arguments(spec, home, &name, port),
        program: binary_path("kubus-gateway"),
        name,
    })
}

/// The last arguments of API server `id`, if it runs the gateway.
pub fn embedded_arguments(spec: &ClusterSpec, home: &Home, id: u64) -> Vec<String> {
    match open_gateways(spec).first().filter(|_| spec.gateway_member() == Some(id)) {
        Some((name, port)) => [vec!["--".to_owned()], arguments(spec, home, name, *port)].concat(),
        None => Vec::new(),
    }
}

/// The gateway that serves the API address as a command of its own, under the name of the process that runs it.
pub fn at_api_address(spec: &ClusterSpec, home: &Home) -> Option<Process> {
    spec.api_address()?;
    let (name, port) = open_gateways(spec).into_iter().next()?;
    Some(Process {
        arguments: arguments(spec, home, &name, port),
        program: binary_path("kubus-gateway"),
        name: spec.gateway_member().map_or(name, |id| format!("apiserver-{id}")),
    })
}

/// None while a restore has brought back revoked access.
fn open_gateways(spec: &ClusterSpec) -> Vec<(String, u16)> {
    if spec.pending_revocations.is_empty() { spec.gateway_names() } else { Vec::new() }
}

fn arguments(spec: &ClusterSpec, home: &Home, name: &str, port: u16) -> Vec<String> {
    let text = |path: PathBuf| path.display().to_string();
    let arguments = [
        ("--credentials", text(home.credentials(name))),
        ("--listen", SocketAddr::new(spec.address, port).to_string()),
        ("--name", spec.address.to_string()),
        ("--authority", text(home.pki("ca.crt"))),
        ("--authority-key", text(home.pki("ca.key"))),
        ("--certificate", text(home.pki(&format!("{name}.crt")))),
        ("--key", text(home.pki(&format!("{name}.key")))),
    ];
    let floating = spec.api_address().filter(|_| spec.gateways.first() == Some(&port));
    let floating = floating.or(spec.public_address.map(|address| SocketAddrV4::new(address, port)));
    let floating =
        floating.into_iter().flat_map(|own| [("--listen-floating", own.to_string()), ("--name", own.ip().to_string())]);
    let arguments = arguments.into_iter().chain(floating).flat_map(|(flag, value)| [flag.to_owned(), value]);
    arguments.chain(spec.network.gateway_arguments()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::HostConfig;

    #[test]
    fn a_hosts_only_api_server_runs_its_gateway_unless_a_flag_says_otherwise() {
        let (mut spec, home) = (ClusterSpec::new("c".to_owned()), Home::at("/home".into()));
        let layout =
            |spec: &ClusterSpec| (!embedded_arguments(spec, &home, 1).is_empty(), processes(spec, &home).count());
        for (control_planes, gateways, expected) in [
            (None, None, (true, 0)),
            (None, Some(2), (false, 2)),
            (None, None, (false, 2)),
            (None, Some(0), (true, 0)),
            (Some(3), None, (false, 1)),
            (None, Some(0), (true, 0)),
            (Some(3), None, (true, 0)),
        ] {
            spec.change(&HostConfig { control_planes, gateways, ..HostConfig::default() }, |port| port)
                .expect("is valid");
            assert_eq!((layout(&spec), spec.gateways[0]), (expected, 6443), "{control_planes:?} {gateways:?}");
        }
        spec.control_planes.remove(0);
        assert_eq!(layout(&spec), (false, 1), "the gateway outlives a removed member");
    }
}
