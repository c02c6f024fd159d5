//! Clients that keep their sockets, and servers that respond with their name.

use kubus_tests::traffic::inside;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The port of the servers.
pub const PORT: u16 = 9_000;
/// How long a change may take to show.
pub const DEADLINE: Duration = Duration::from_secs(20);
/// Marks an observation that never became what the scenario waited for.
pub const UNSETTLED: &str = "still";
/// No server responded.
pub const NONE: &str = "none";
/// How long one attempt waits.
const ATTEMPT: Duration = Duration::from_millis(300);

/// Responds to every byte with `name`, over UDP and TCP, until the test ends.
pub fn serve(network: &Path, name: u8) {
    let bind = || (UdpSocket::bind(("0.0.0.0", PORT)), TcpListener::bind(("0.0.0.0", PORT)));
    let (udp, tcp) = inside(network, bind);
    let (udp, tcp) = (udp.expect("a UDP port"), tcp.expect("a TCP port"));
    std::thread::spawn(move || {
        while let Ok((_, client)) = udp.recv_from(&mut [0]) {
            _ = udp.send_to(&[name], client);
        }
    });
    std::thread::spawn(move || {
        for mut stream in tcp.incoming().flatten() {
            std::thread::spawn(
                move || while stream.read_exact(&mut [0]).is_ok() && stream.write_all(&[name]).is_ok() {},
            );
        }
    });
}

/// A client of one address.
pub struct Probe {
    /// Such as `pod to node port`.
    pub name: String,
    network: PathBuf,
    server: SocketAddr,
    udp: UdpSocket,
    first_connection: Option<TcpStream>,
}

impl Probe {
    pub fn new(name: String, network: &Path, server: SocketAddr) -> Self {
        let udp = inside(network, || UdpSocket::bind("0.0.0.0:0")).expect("a socket");
        udp.set_read_timeout(Some(ATTEMPT)).expect("a timeout");
        Self { name, network: network.to_owned(), server, udp, first_connection: None }
    }

    /// Sends from the same port as always, as a syslog or statsd client does.
    pub fn send(&self) {
        // It fails if the node's own rules reject it.
        _ = self.udp.send_to(b"?", self.server);
    }

    /// The server that responds to that.
    pub fn datagram(&self) -> String {
        self.send();
        let mut name = [0];
        self.udp.recv(&mut name).map_or(NONE.to_owned(), |_| char::from(name[0]).to_string())
    }

    /// The server of a new connection.
    pub fn new_connection(&mut self) -> String {
        let Ok(stream) = self.connect() else { return NONE.to_owned() };
        let name = exchange(&stream);
        self.first_connection.get_or_insert(stream);
        name
    }

    /// The server of the first connection that succeeded.
    pub fn first_connection(&self) -> String {
        self.first_connection.as_ref().map_or(NONE.to_owned(), exchange)
    }

    /// What becomes of a connection attempt.
    pub fn attempt(&self) -> &'static str {
        match self.connect() {
            Ok(_) => "connected",
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => "refused",
            Err(_) => "dropped",
        }
    }

    fn connect(&self) -> std::io::Result<TcpStream> {
        let server = self.server;
        inside(&self.network, move || TcpStream::connect_timeout(&server, ATTEMPT))
    }
}

fn exchange(mut stream: &TcpStream) -> String {
    let mut name = [0];
    stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let exchanged = stream.write_all(b"?").and_then(|()| stream.read_exact(&mut name));
    exchanged.map_or(NONE.to_owned(), |()| char::from(name[0]).to_string())
}

/// Tries until the result is `expected` or the deadline passes, and returns the last result.
pub fn settle(expected: &str, mut attempt: impl FnMut() -> String) -> String {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match attempt() {
            seen if seen == expected => return seen,
            seen if Instant::now() >= deadline => return format!("{UNSETTLED} {seen}"),
            _ => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}
