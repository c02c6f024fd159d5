//! Reads the listening sockets of a container's network namespace from `/proc`.

use super::process;
use bollard::Docker;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The most sockets of one table that are returned.
const SOCKETS_LIMIT: usize = 1_024;
/// The most bytes that are read of one table.
const TABLE_LIMIT_BYTES: u64 = 8 << 20;
/// The kernel's states of a listening TCP socket, and of a UDP socket without a peer.
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";
/// Docker's own resolver, which listens in every container's network.
const DOCKER_DNS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// The TCP and the UDP addresses.
pub(super) async fn listening(docker: &Docker, container: &str) -> io::Result<[Vec<SocketAddr>; 2]> {
    let details = docker.inspect_container(container, None).await.map_err(io::Error::other)?;
    let (process, container) = (details.state.and_then(|state| state.pid).unwrap_or_default(), container.to_owned());
    let read = move || {
        let table = |name: &str, state: &str| match File::open(format!("/proc/{process}/net/{name}")) {
            // A kernel without IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && name.ends_with('6') => Ok(Vec::new()),
            file => in_state(file?, state),
        };
        let both =
            |name: &str, state| io::Result::Ok([table(name, state)?, table(&format!("{name}6"), state)?].concat());
        let sockets = [both("tcp", TCP_LISTEN)?, both("udp", UDP_UNCONNECTED)?];
        // Checked after reading: the process may have exited and its PID been reused.
        let is_own = process::is_in_container(process, &container);
        is_own.then_some(sockets).ok_or_else(|| io::Error::other("the agent cannot see the pod's processes"))
    };
    tokio::task::spawn_blocking(read).await?
}

/// Fails beyond the limits, since a partial list would show a port as closed.
fn in_state(table: impl Read, state: &str) -> io::Result<Vec<SocketAddr>> {
    let (mut table, mut found) = (BufReader::new(table.take(TABLE_LIMIT_BYTES)), Vec::new());
    for line in table.by_ref().lines().skip(1) {
        let line = line?;
        let [_, local, _, own] = line.split_whitespace().take(4).collect::<Vec<_>>()[..] else { continue };
        if own == state {
            found.extend(address(local).filter(|address| address.ip() != DOCKER_DNS));
        } else if state == TCP_LISTEN {
            // Listeners come before all connections.
            break;
        }
    }
    found.sort_unstable();
    found.dedup();
    let is_complete = table.get_ref().limit() > 0 && found.len() <= SOCKETS_LIMIT;
    is_complete.then_some(found).ok_or_else(|| io::Error::other("the pod has too many sockets"))
}

/// `0100007F:1F90`: 32-bit words in the host's byte order, and a port.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let word = |start: usize| Some(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..words.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream, UdpSocket};

    #[test]
    fn the_kernels_tables_show_listeners_but_no_connections() {
        let table = |name: &str, state| in_state(File::open(format!("/proc/self/net/{name}"))?, state);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a listener");
        let server = listener.local_addr().expect("an address");
        let client = TcpStream::connect(server).expect("a connection");
        let tcp = table("tcp", TCP_LISTEN).expect("the table");
        assert!(tcp.contains(&server) && !tcp.contains(&client.local_addr().expect("an address")), "{tcp:?}");
        let udp = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        assert!(table("udp", UDP_UNCONNECTED).expect("the table").contains(&udp.local_addr().expect("an address")));
        assert_eq!(address("00000000000000000000000001000000:0050"), "[::1]:80".parse().ok());
        assert_eq!(address("0000000000000000FFFF00000100007F:0050"), "127.0.0.1:80".parse().ok());
    }
}
