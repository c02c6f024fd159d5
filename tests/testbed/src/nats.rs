//! A NATS server for one test.

use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long the server may take to listen.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(5);
/// Ports below the ephemeral range, so that no outgoing connection takes one while the server restarts.
const PORTS: std::ops::Range<u16> = 14_000..15_000;

/// A `nats-server` on a loopback port, killed on drop. Its functions panic if the server does not start.
pub struct NatsServer {
    /// The client port.
    pub port: u16,
    process: Child,
    arguments: Vec<String>,
    /// The same port number in UDP, which reserves it against other tests.
    _reservation: std::net::UdpSocket,
}

impl NatsServer {
    /// Starts a server with extra `arguments`.
    pub fn start(arguments: &[String]) -> Self {
        let reserve = |port: u16| {
            let reservation = std::net::UdpSocket::bind(("127.0.0.1", port)).ok()?;
            TcpListener::bind(("127.0.0.1", port)).ok().map(|_| (port, reservation))
        };
        // Not always from the first port: clients of a finished test may still be reconnecting to it.
        let ports = PORTS.cycle().skip(std::process::id() as usize % PORTS.len());
        let (port, _reservation) = ports.take(PORTS.len()).find_map(reserve).expect("a free port");
        let server = Self { port, process: spawn(port, arguments), arguments: arguments.to_vec(), _reservation };
        server.wait_until_listening();
        server
    }

    /// The URL for clients without TLS.
    pub fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    /// Kills the server.
    pub fn kill(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }

    /// Kills the server and starts it again on the same port.
    pub fn restart(&mut self) {
        self.kill();
        self.process = spawn(self.port, &self.arguments);
        self.wait_until_listening();
    }

    fn wait_until_listening(&self) {
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(("127.0.0.1", self.port)).is_err() {
            assert!(Instant::now() < deadline, "nats-server does not listen on port {}", self.port);
            std::thread::sleep(POLL);
        }
    }
}

impl Drop for NatsServer {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(port: u16, arguments: &[String]) -> Child {
    let mut command = Command::new("nats-server");
    command.args(["--addr", "127.0.0.1", "--port", &port.to_string()]).args(arguments);
    let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    process.expect("this test needs nats-server in PATH; run it with `cargo xtask test`")
}
