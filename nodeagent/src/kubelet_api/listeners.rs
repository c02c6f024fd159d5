//! The sockets of the kubelet API, and who can connect to them.

use crate::runtime::docker::DockerRuntime;
use socket2::{Domain, SockFilter, SockRef, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;

const BACKLOG: i32 = 128;
/// How often the filter follows Docker's bridges.
const FILTER_INTERVAL: Duration = Duration::from_secs(2);
/// The most interfaces in a filter, whose size the kernel limits.
const INTERFACES_LIMIT: usize = 256;
/// Docker names a network's bridge with this prefix and this many digits of its id.
const BRIDGE: (&str, usize) = ("br-", 12);

/// The sockets on the node's address and on loopback. The default has none.
#[derive(Default)]
pub struct Listeners {
    sockets: Vec<TcpListener>,
    /// Only the machine and its containers may connect.
    is_filtered: bool,
    problem: Option<String>,
}

impl Listeners {
    /// Listens on `port` unless it is 0, or on a free port if it is taken. It never fails, since a node works without.
    pub async fn open(docker: &DockerRuntime, node_ip: &str, port: u16, nats_servers: &[String]) -> Self {
        if port == 0 {
            return Self::default();
        }
        // A node with an address of its own is on Docker's bridge, which other machines cannot reach.
        let is_filtered = nats_servers.iter().all(|url| is_loopback(url)) && docker.settings().node_address.is_none();
        let opened = async {
            let address = node_ip.parse().map_err(io::Error::other)?;
            let sockets = docker.in_node_network(move || bind_all(address, port, is_filtered)).await?;
            sockets.into_iter().map(|socket| TcpListener::from_std(socket.into())).collect::<io::Result<_>>()
        };
        let mut listeners = match opened.await {
            Ok(sockets) => Self { sockets, is_filtered, problem: None },
            Err(error) => {
                let problem = format!("the kubelet API is off: cannot listen on {node_ip} port {port}: {error}");
                return Self { problem: Some(problem), ..Self::default() };
            }
        };
        listeners.problem = Some(listeners.port()).filter(|free| *free != port).map(|free| {
            format!("port {port} is taken, so the kubelet API is on port {free}; choose another with --kubelet-port")
        });
        listeners
    }

    pub fn sockets(&self) -> &[TcpListener] {
        &self.sockets
    }

    /// The port; 0 if there is no socket.
    pub fn port(&self) -> u16 {
        self.sockets.first().and_then(|socket| socket.local_addr().ok()).map_or(0, |address| address.port())
    }

    /// Why it does not listen on the requested port.
    pub fn problem(&self) -> Option<String> {
        self.problem.clone()
    }

    /// Keeps the filter up to date, since the pods' bridge may be created later, or again.
    pub async fn follow_interfaces(&self) {
        if !self.is_filtered {
            return;
        }
        loop {
            tokio::time::sleep(FILTER_INTERVAL).await;
            let update = |filter: Vec<SockFilter>| {
                self.sockets.iter().try_for_each(|socket| SockRef::from(socket).attach_filter(&filter))
            };
            // The previous filter stays.
            if let Err(error) = local_interfaces().map(|indexes| filter(&indexes)).and_then(update) {
                tracing::debug!(%error, "cannot update the kubelet API's socket filter");
            }
        }
    }
}

fn is_loopback(url: &str) -> bool {
    let host = url.rsplit('/').next().unwrap_or_default();
    host.starts_with("localhost:") || host.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

/// The socket on the node's address comes first. The one on loopback, for host-network pods, is optional.
fn bind_all(node_ip: IpAddr, port: u16, is_filtered: bool) -> io::Result<Vec<Socket>> {
    let filter = if is_filtered { Some(filter(&local_interfaces()?)) } else { None };
    let listen = |ip: IpAddr, port| bind(SocketAddr::new(ip, port), filter.as_deref());
    let first = listen(node_ip, port)
        .or_else(|error| if error.kind() == ErrorKind::AddrInUse { listen(node_ip, 0) } else { Err(error) })?;
    let port = first.local_addr()?.as_socket().map_or(port, |address| address.port());
    Ok([first].into_iter().chain(listen(Ipv4Addr::LOCALHOST.into(), port)).collect())
}

fn bind(address: SocketAddr, filter: Option<&[SockFilter]>) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    filter.map(|filter| socket.attach_filter(filter)).transpose()?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// Whether packets on this interface come from the machine itself or from its containers.
pub fn is_local(interface: &str) -> bool {
    let is_id = |id: &str| id.bytes().all(|byte| byte.is_ascii_hexdigit());
    ["lo", "docker0"].contains(&interface)
        || interface.strip_prefix("kubus-").is_some_and(is_id)
        || interface.strip_prefix(BRIDGE.0).is_some_and(|id| id.len() == BRIDGE.1 && is_id(id))
}

fn local_interfaces() -> io::Result<Vec<u32>> {
    let all = nix::net::if_::if_nameindex()?;
    let local = all.iter().filter(|interface| interface.name().to_str().is_ok_and(is_local));
    Ok(local.map(|interface| interface.index()).take(INTERFACES_LIMIT).collect())
}

/// A socket filter that drops packets from other interfaces. Unlike a firewall rule it needs no privileges and cannot be
/// flushed. <https://docs.kernel.org/networking/filter.html>
fn filter(interfaces: &[u32]) -> Vec<SockFilter> {
    const LOAD_WORD: u16 = 0x20;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    const INTERFACE_INDEX: u32 = 0xffff_f008;
    let accept = |index: &u32| [SockFilter::new(JUMP_IF_EQUAL, 0, 1, *index), SockFilter::new(RETURN, 0, 0, u32::MAX)];
    let load = SockFilter::new(LOAD_WORD, 0, 0, INTERFACE_INDEX);
    [load].into_iter().chain(interfaces.iter().flat_map(accept)).chain([SockFilter::new(RETURN, 0, 0, 0)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn address(socket: &Socket) -> SocketAddr {
        socket.local_addr().expect("bound").as_socket().expect("an IP address")
    }

    #[test]
    fn a_taken_port_is_replaced_by_a_free_one() {
        let first = bind_all(LOOPBACK, 0, true).expect("bound");
        let second = bind_all(LOOPBACK, address(&first[0]).port(), true).expect("bound");
        assert_ne!(address(&first[0]), address(&second[0]));
        TcpStream::connect(address(&second[0])).expect("the filter admits loopback");
    }

    #[test]
    fn the_filter_drops_connections_from_other_interfaces() {
        let socket = bind(SocketAddr::new(LOOPBACK, 0), Some(&filter(&[u32::MAX]))).expect("bound");
        let error = TcpStream::connect_timeout(&address(&socket), Duration::from_millis(100)).expect_err("dropped");
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }

    #[test]
    fn only_loopback_and_container_bridges_are_local() {
        assert!(["lo", "docker0", "kubus-1a2b", "br-0123456789ab"].into_iter().all(is_local));
        assert!(!["eth0", "br0", "br-lan", "wg0", "kubus-vxlan"].into_iter().any(is_local));
        assert!(["tls://127.0.0.2:4222", "tls://[::1]:4222"].into_iter().all(is_loopback));
        assert!(!is_loopback("tls://10.0.0.1:4222"));
    }
}
