//! Restarts and upgrades of Kubus fail no request at an Ingress. Needs root.
#![allow(clippy::unwrap_used)]

use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kubus_tests::cluster::program;
use kubus_tests::testbed::{Host, Size, Testbed, command};
use nix::sys::signal::Signal;
use serde_json::json;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);
/// Of each client, between two requests.
const PAUSE: Duration = Duration::from_millis(5);
/// Nothing may repeat a POST, so no retry hides a failure.
const REQUEST: &str = "POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 0\r\n\r\n";
const UPGRADE: &str = "Connection: upgrade\r\nUpgrade: echo\r\n\r\n";

/// An address in the testbed's subnet. The test itself has 254.
fn neighbor(testbed: &Testbed, last: u8) -> Ipv4Addr {
    let [a, b, c, _] = testbed.hosts[0].address.octets();
    Ipv4Addr::new(a, b, c, last)
}

fn read_head(stream: &mut TcpStream) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    Ok(head)
}

fn serve(mut stream: TcpStream) -> io::Result<u64> {
    while !read_head(&mut stream)?.contains("upgrade: echo") {
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
    }
    stream.write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}").as_bytes())?;
    io::copy(&mut &stream, &mut &stream)
}

/// Creates an Ingress whose backend is this process, and waits until it is served at `addresses`.
fn create_ingress(testbed: &Testbed, addresses: &[SocketAddr]) {
    let listener = TcpListener::bind((neighbor(testbed, 254), 0)).unwrap();
    let backend = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| _ = std::thread::spawn(|| serve(stream)))
    });
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}},
        {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"name": "", "port": backend.port()}], "endpoints": [{"addresses": [backend.ip()]}]}]});
    let host = &testbed.hosts[0];
    std::fs::write(host.folder.join("web.json"), objects.to_string()).unwrap();
    host.kubus(&["apply", "-f", "web.json"]).unwrap();
    host.kubus(&["create", "ingress", "web", "--rule=/*=web:80"]).unwrap();
    for address in addresses {
        testbed.wait("the Ingress", || Ok(post(&mut connect(*address)?).is_ok())).unwrap();
    }
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Returns whether the connection may be used again.
fn post(stream: &mut TcpStream) -> io::Result<bool> {
    stream.write_all(REQUEST.as_bytes())?;
    let head = read_head(stream)?;
    if head.starts_with("HTTP/1.1 204 ") {
        Ok(!head.contains("connection: close"))
    } else {
        Err(io::Error::other(head))
    }
}

/// Returns the number of requests, or the first failure.
fn run_client(address: SocketAddr, reuses: bool, is_done: &AtomicBool) -> io::Result<usize> {
    let mut stream = connect(address)?;
    let mut count = 0;
    while !is_done.load(Ordering::Relaxed) {
        if !(post(&mut stream)? && reuses) {
            stream = connect(address)?;
        }
        count += 1;
        std::thread::sleep(PAUSE);
    }
    Ok(count)
}

/// Runs `step` while clients at each address open new connections and reuse old ones.
fn fails_no_request(
    testbed: &Testbed,
    addresses: &[SocketAddr],
    name: &str,
    step: impl FnOnce() -> anyhow::Result<()>,
) {
    let is_done = &AtomicBool::new(false);
    let kinds = addresses.iter().flat_map(|address| [(*address, false), (*address, true)]);
    std::thread::scope(|scope| {
        let clients: Vec<_> = kinds
            .map(|(address, reuses)| (address, reuses, scope.spawn(move || run_client(address, reuses, is_done))))
            .collect();
        let result = step();
        is_done.store(true, Ordering::Relaxed);
        result.unwrap();
        for (address, reuses, client) in clients {
            let client_name = format!("{name}: at {address}, reusing connections: {reuses}");
            let count =
                client.join().unwrap().unwrap_or_else(|error| panic!("{client_name}: {error}\n{}", testbed.logs()));
            println!("{client_name}: {count} requests");
        }
    });
}

fn has_exited(pid: i32) -> bool {
    std::fs::read_link(format!("/proc/{pid}/exe")).is_err()
}

/// Runs `step`, and waits until the host's Ingress controller has exited in favor of a new one.
fn replace_controller(testbed: &Testbed, host: &Host, step: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let id = testbed.hosts.iter().position(|other| other.name == host.name).unwrap() + 1;
    let before = host.process(&format!("ingress-{id}"))?;
    step()?;
    testbed.wait("the exit of the previous controller", || Ok(has_exited(before)))
}

/// One host without a foreground supervisor, and the address of its Ingress.
fn plain_host() -> (Testbed, SocketAddr) {
    let size = Size { control_planes: 1, has_engines: true, ..Size::default() };
    let testbed = Testbed::without_cluster(size, program("kubus").parent().unwrap()).unwrap();
    let host = &testbed.hosts[0];
    host.kubus(&["up", &format!("--address={}", host.address)]).unwrap();
    let address = (host.address, 80).into();
    create_ingress(&testbed, &[address]);
    (testbed, address)
}

#[test]
fn restart_and_repeated_up_fail_no_request() {
    let (testbed, address) = plain_host();
    let host = &testbed.hosts[0];
    for arguments in [&["restart"][..], &["up", "--ingress-https-port=8443"]] {
        fails_no_request(&testbed, &[address], &arguments.join(" "), || {
            replace_controller(&testbed, host, || host.kubus(arguments).map(drop))
        });
    }

    // A controller that hangs hands nothing over.
    host.signal("ingress-1", Signal::SIGSTOP).unwrap();
    replace_controller(&testbed, host, || host.kubus(&["restart"]).map(drop)).unwrap();
    testbed.wait("the Ingress", || Ok(post(&mut connect(address)?).is_ok())).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_and_upgraded_connections_outlast_a_restart() {
    let (testbed, address) = plain_host();
    let host = &testbed.hosts[0];
    let mut idle = connect(address).unwrap();
    assert!(post(&mut idle).unwrap());
    let mut tunnel = connect(address).unwrap();
    tunnel.write_all(format!("GET / HTTP/1.1\r\nHost: web\r\n{UPGRADE}").as_bytes()).unwrap();
    assert!(read_head(&mut tunnel).unwrap().starts_with("HTTP/1.1 101 "));
    let stream = TokioIo::new(tokio::net::TcpStream::connect(address).await.unwrap());
    let (mut http2, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    let connection = tokio::spawn(connection);
    let request = || http::Request::post("http://web/").body(Empty::<bytes::Bytes>::new()).unwrap();
    assert_eq!(http2.send_request(request()).await.unwrap().status(), 204);

    let previous = host.process("ingress-1").unwrap();
    host.kubus(&["restart"]).unwrap();
    assert_ne!(host.process("ingress-1").unwrap(), previous);
    assert!(!post(&mut idle).unwrap(), "the response ends the connection");
    assert_eq!(http2.send_request(request()).await.unwrap().status(), 204);
    tokio::time::timeout(TIMEOUT, connection).await.expect("GOAWAY ends the connection").unwrap().unwrap();
    tunnel.write_all(b"echo\r\n\r\n").unwrap();
    assert_eq!(read_head(&mut tunnel).unwrap(), "echo\r\n\r\n");

    host.kubus(&["down"]).unwrap();
    assert!(has_exited(previous), "`kubus down` also stops a controller that still has connections");
}

#[test]
fn restart_and_upgrade_fail_no_request_at_the_api_address() {
    let size = Size { control_planes: 3, has_engines: true, ..Size::default() };
    let release = program("kubus").parent().unwrap().to_owned();
    let testbed = Testbed::up(size, &release).unwrap();
    let api_address = neighbor(&testbed, 100);
    for host in &testbed.hosts {
        host.kubus(&["up", &format!("--api-address={api_address}")]).unwrap();
    }
    let holder = || {
        let show = |host: &Host| command::run(&format!("ip -n {} address show to {api_address}", host.name)).unwrap();
        testbed.hosts.iter().find(|host| !show(host).is_empty())
    };
    testbed.wait("a holder", || Ok(holder().is_some())).unwrap();
    let host = holder().unwrap();
    let addresses = [host.address, api_address].map(|address| SocketAddr::from((address, 80)));
    create_ingress(&testbed, &addresses);

    let restart = || host.kubus(&["restart"]).map(drop);
    fails_no_request(&testbed, &addresses, "restart", || replace_controller(&testbed, host, restart));
    let upgrade = || host.upgrade(&release);
    fails_no_request(&testbed, &addresses, "upgrade", || replace_controller(&testbed, host, upgrade));
    // The other hosts' supervisors restart their processes when a setting of the cluster changes.
    let other = testbed.hosts.iter().find(|other| other.name != host.name).unwrap();
    let change = || other.kubus(&["up", "--ingress-trusted-proxies=192.0.2.0/24"]).map(drop);
    fails_no_request(&testbed, &addresses, "setting", || replace_controller(&testbed, host, change));
    assert_eq!(holder().unwrap().name, host.name);
}
