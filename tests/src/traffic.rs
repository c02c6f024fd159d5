//! Requests at a steady rate from within the network of a pod, and what became of each.

use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Requests under way at the same time, at most.
const CLIENTS: u32 = 32;
/// How long a server may take. The kernel tries a lost packet again after a second, and then after two.
const PATIENCE: Duration = Duration::from_secs(10);

/// Begins work in a thread that is in another network, as `/proc/<id>/ns/net` or `/run/netns/<name>` names it. Needs root.
pub fn within<T: Send + 'static>(
    network: &Path,
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<JoinHandle<nix::Result<T>>> {
    let network = File::open(network)?;
    Ok(std::thread::spawn(move || {
        setns(network, CloneFlags::CLONE_NEWNET)?;
        Ok(work())
    }))
}

/// Runs `work` in a network namespace, and waits for it. Needs root.
pub fn inside<T: Send + 'static>(network: &Path, work: impl FnOnce() -> T + Send + 'static) -> T {
    within(network, work).expect("the namespace exists").join().expect("no panic").expect("the namespace is entered")
}

/// The IPv4 address from which this host reaches `destination`. Connecting a UDP socket only looks up the route.
pub fn source_address(destination: impl ToSocketAddrs) -> IpAddr {
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    socket.connect(destination).expect("a route");
    socket.local_addr().expect("an address").ip()
}

/// One request.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// When it was sent.
    pub begun: Instant,
    /// How long it took.
    pub took: Duration,
    /// Last line of what the server said, or what went wrong.
    pub answer: Result<String, String>,
}

/// Requests that are being sent.
pub struct Traffic {
    is_over: Arc<AtomicBool>,
    clients: Vec<JoinHandle<nix::Result<Vec<Outcome>>>>,
}

impl Traffic {
    /// Begins to ask `server` by HTTP, each time over a new connection, `rate` times a second. `network` is where the clients
    /// are; see [`within`].
    pub fn begin(network: &Path, server: SocketAddr, rate: u32) -> std::io::Result<Self> {
        let (is_over, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
        let begin = Instant::now();
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let (is_over, count) = (is_over.clone(), count.clone());
            clients.push(within(network, move || {
                let mut outcomes = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let due = begin + Duration::from_secs(1) * count.fetch_add(1, Ordering::Relaxed) / rate;
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    let begun = Instant::now();
                    let answer = ask(server).map_err(|error| error.to_string());
                    outcomes.push(Outcome { begun, took: begun.elapsed(), answer });
                }
                outcomes
            })?);
        }
        Ok(Self { is_over, clients })
    }

    /// Sends no more, and gives what became of every request, the first one first.
    pub fn end(self) -> Vec<Outcome> {
        self.is_over.store(true, Ordering::Relaxed);
        let ended = self.clients.into_iter().map(|client| client.join().expect("a client does not panic"));
        let mut all: Vec<Outcome> = ended.flat_map(|outcomes| outcomes.expect("root may enter networks")).collect();
        all.sort_by_key(|outcome| outcome.begun);
        all
    }
}

fn ask(server: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&server, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let is_whole = answer.lines().next().is_some_and(|line| line.contains(" 200 "));
    let last = answer.lines().last().filter(|_| is_whole);
    last.map(str::to_owned).ok_or_else(|| std::io::Error::other(format!("not a whole answer: {answer:?}")))
}
