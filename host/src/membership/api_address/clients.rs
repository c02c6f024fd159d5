//! Resets the connections of the address's former holder. A client that only listens, such as a watch, would not notice
//! that they are gone.
//!
//! The holder lists its clients in the Lease. Its successor sends each a SYN-ACK with wrong numbers. The client responds
//! with the right ones, and the successor's kernel, which does not know the connection, resets it. A plain acknowledgement
//! would not pass a firewall or NAT: conntrack checks its numbers, but takes a SYN-ACK for a late retransmission.
//!
//! A host that gets the address back keeps its connections, except those that have retransmitted meanwhile. TCP's backoff
//! would stall them for as long again as the address was gone.

use kubus_os::sock_diag;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, bind, sendto, socket};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often the host's connections are counted, which is cheap. Listing them scans the kernel's whole hash table.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);
/// How often they are listed although their number is the same, since a client may have replaced its connection.
const LIST_INTERVAL: Duration = Duration::from_secs(2);
/// Listing takes at most one part in this many of the time.
const LIST_SHARE: u32 = 30;
/// The most clients in the Lease. Others wait for their own keepalive.
const CLIENT_LIMIT: usize = 512;
/// After this many retransmissions, the next are over 3 s apart.
const STALLED_RETRANSMISSIONS: u32 = 4;
/// A state in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";
const TCP_PROTOCOL: u16 = 6;

/// What the Lease's owner and the address's holder on one host tell each other.
#[derive(Default)]
pub struct Clients {
    own: watch::Sender<Vec<SocketAddrV4>>,
    inherited: watch::Sender<Vec<SocketAddrV4>>,
}

impl Clients {
    /// Keeps the list of this host's clients current. It never returns.
    pub async fn follow(&self, address: SocketAddrV4) -> ! {
        loop {
            let count = connection_count();
            let began = Instant::now();
            let mut clients: Vec<_> =
                connections_at(address).await.iter().map(|connection| connection.client).collect();
            clients.sort_unstable();
            let has_clients = !clients.is_empty();
            self.own.send_if_modified(|known| std::mem::replace(known, clients) != *known);
            sleep((began.elapsed() * LIST_SHARE).clamp(COUNT_INTERVAL, LIST_INTERVAL)).await;
            while connection_count() == count && !(has_clients && began.elapsed() >= LIST_INTERVAL) {
                sleep(COUNT_INTERVAL).await;
            }
        }
    }

    /// Changes with [`Clients::list`].
    pub fn subscribe(&self) -> watch::Receiver<Vec<SocketAddrV4>> {
        self.own.subscribe()
    }

    /// This host's clients, as the Lease lists them.
    pub fn list(&self) -> String {
        self.own.borrow().iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    /// Takes over the clients in a Lease that this host acquires.
    pub fn inherit(&self, listed: &str) {
        let clients = listed.split(' ').filter_map(|client| client.parse().ok()).take(CLIENT_LIMIT);
        self.inherited.send_replace(clients.collect());
    }

    /// The host must have `address`. Its reset may be lost, so it then treats the client like an inherited one.
    pub async fn abort_stalled(&self, address: SocketAddrV4) {
        let connections = connections_at(address).await.into_iter();
        for Connection { client, .. } in
            connections.filter(|connection| connection.retransmissions >= STALLED_RETRANSMISSIONS)
        {
            // It fails if the connection has just ended, or if the kernel cannot do this.
            if sock_diag::abort(address.into(), client.into()).is_ok() {
                self.inherited.send_modify(|inherited| {
                    inherited.insert(0, client);
                    inherited.truncate(CLIENT_LIMIT);
                });
            }
        }
    }

    /// The host must have `address`, and have announced it. A connection that it does know is not harmed.
    pub fn reset_inherited(&self, address: SocketAddrV4) -> io::Result<()> {
        let clients = self.inherited.borrow();
        if clients.is_empty() {
            return Ok(());
        }
        let raw = socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Tcp)?;
        let without_port = |ip: &Ipv4Addr| SockaddrIn::from(SocketAddrV4::new(*ip, 0));
        bind(raw.as_raw_fd(), &without_port(address.ip()))?;
        for client in clients.iter() {
            let segment = syn_ack(address, *client);
            // One client without a route must not keep the others waiting.
            _ = sendto(raw.as_raw_fd(), &segment, &without_port(client.ip()), MsgFlags::MSG_DONTWAIT);
        }
        Ok(())
    }
}

/// The number of established TCP connections in this network namespace.
fn connection_count() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/net/snmp").ok()?;
    let mut lines = counters.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let (names, values) = (lines.next()?, lines.next()?);
    names.zip(values).find(|(name, _)| *name == "CurrEstab")?.1.parse().ok()
}

struct Connection {
    client: SocketAddrV4,
    /// Since the last acknowledgement.
    retransmissions: u32,
}

async fn connections_at(address: SocketAddrV4) -> Vec<Connection> {
    // A gateway may listen on IPv6 for both families.
    let read = || ["/proc/net/tcp", "/proc/net/tcp6"].map(std::fs::read_to_string).into_iter().flatten().collect();
    let table: String = tokio::task::spawn_blocking(read).await.unwrap_or_default();
    table.lines().filter_map(|line| parse_connection(line, address)).take(CLIENT_LIMIT).collect()
}

/// `None` unless this line of the kernel's table is an established connection at `address`.
fn parse_connection(line: &str, address: SocketAddrV4) -> Option<Connection> {
    let mut fields = line.split_whitespace().skip(1);
    let (local, remote, state) = (fields.next()?, fields.next()?, fields.next()?);
    if state != ESTABLISHED || parse_endpoint(local)? != address {
        return None;
    }
    // The queues and the timer come first.
    let retransmissions = u32::from_str_radix(fields.nth(2)?, 16).ok()?;
    Some(Connection { client: parse_endpoint(remote)?, retransmissions })
}

/// The table prints each four bytes of an address as a number of the host. A mapped IPv4 address is in the last four.
fn parse_endpoint(field: &str) -> Option<SocketAddrV4> {
    let (ip, port) = field.split_once(':')?;
    let last_word = u32::from_str_radix(ip.get(ip.len().checked_sub(8)?..)?, 16).ok()?;
    Some(SocketAddrV4::new(last_word.to_ne_bytes().into(), u16::from_str_radix(port, 16).ok()?))
}

/// A TCP header with the flags SYN and ACK, and zero for both sequence numbers.
fn syn_ack(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    const FIVE_WORDS_AND_SYN_ACK: u16 = 0x5012;
    const WINDOW: u16 = 1_024;
    const CHECKSUM_INDEX: usize = 8;
    let mut header = [from.port(), to.port(), 0, 0, 0, 0, FIVE_WORDS_AND_SYN_ACK, WINDOW, 0, 0];
    let addresses = [from.ip(), to.ip()].map(|ip| (ip.to_bits() >> 16) + (ip.to_bits() & 0xffff));
    let words = header.into_iter().chain([TCP_PROTOCOL, 2 * header.len() as u16]).map(u32::from);
    let sum: u32 = words.chain(addresses).sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    header[CHECKSUM_INDEX] = !((folded + (folded >> 16)) as u16);
    header.into_iter().flat_map(u16::to_be_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{SocketAddr, TcpListener, TcpStream};

    #[tokio::test]
    async fn successor_inherits_the_clients_that_the_kernel_lists() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, listener.local_addr()?.port());
        let (holder, successor) = (Clients::default(), Clients::default());
        let mut listed = holder.subscribe();
        let client = TcpStream::connect(listener.local_addr()?)?;
        let _accepted = listener.accept()?;
        assert!(connection_count() >= Some(2));
        tokio::select! {
            _ = holder.follow(address) => {}
            _ = listed.changed() => {}
        }
        successor.inherit(&holder.list());
        let inherited: Vec<SocketAddr> = successor.inherited.borrow().iter().map(|client| (*client).into()).collect();
        assert_eq!(inherited, [client.local_addr()?]);
        Ok(())
    }
}
