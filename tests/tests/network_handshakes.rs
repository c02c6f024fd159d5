//! A handshake that a dead endpoint never replied to must not tie its source port to that endpoint.

use kubus_tests::traffic::{inside, source_address};
use kubus_tests::{Cluster, images};
use serde_json::json;
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Less than the two minutes after which the kernel forgets a handshake by itself.
const DEADLINE: Duration = Duration::from_secs(40);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const PORT: u16 = 9_000;
/// Each with a source port that Linux does not assign to other connections.
const FAMILIES: [(&str, u16); 2] = [("IPv4", 61_004), ("IPv6", 61_006)];
const DROP_HANDSHAKES: &str =
    "table inet dead { chain input { type filter hook input priority 0; meta l4proto tcp drop; }; }";

#[test]
fn source_port_leaves_a_removed_endpoint_and_open_connections_stay() {
    images::ensure();
    let own_address = source_address("198.51.100.1:9").to_string();
    let cluster = Cluster::up(&["--nodes", "1", "--dual-stack", "--address", &own_address]);
    for pod in ["client", "server", "dead"] {
        cluster.run(&format!("kubus run {pod} --image busybox -- sleep 100000"));
    }
    cluster.wait_for("kubus get pods --no-headers", DEADLINE, |pods| pods.matches("Running").count() == 3);
    let client = cluster.network_of("client");
    let nft = inside(&cluster.network_of("dead"), || Command::new("nft").arg(DROP_HANDSHAKES).status());
    assert!(nft.expect("nft runs").success());
    let listener = inside(&cluster.network_of("server"), || TcpListener::bind((Ipv6Addr::UNSPECIFIED, PORT)));
    let listener = listener.expect("a listener");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });

    for (index, (family, source_port)) in FAMILIES.into_iter().enumerate() {
        let [server, dead] = ["server", "dead"]
            .map(|pod| cluster.run(&format!("kubus get pod {pod} -o jsonpath={{.status.podIPs[{index}].ip}}")));
        let service = route(&cluster, family, &server);
        let connect = || inside(&client, move || TcpStream::connect_timeout(&service, CONNECT_TIMEOUT)).ok();
        let mut open = cluster.wait("the Service reaches the server", DEADLINE, connect);

        route(&cluster, family, &dead);
        cluster.wait("the Service has the dead endpoint", DEADLINE, || connect().is_none().then_some(()));
        assert!(!connects_from(&client, source_port, service));

        route(&cluster, family, &server);
        cluster.wait("new ports reach the server", DEADLINE, connect);
        let connects = || connects_from(&client, source_port, service).then_some(());
        cluster.wait(&format!("the same source port reaches the server over {family}"), DEADLINE, connects);

        // The server was removed once too, while this connection was open.
        open.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        open.write_all(b"?").and_then(|()| open.read_exact(&mut [0])).expect("the open connection works");
    }
}

/// Gives the family's Service this only endpoint, and returns the Service's address.
fn route(cluster: &Cluster, family: &str, endpoint: &str) -> SocketAddr {
    let name = family.to_lowercase();
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"ipFamilies": [family], "ports": [{"port": PORT}]}});
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": family, "ports": [{"name": "", "port": PORT}], "endpoints": [{"addresses": [endpoint]}]});
    let file = cluster.manifest("service.yaml", &format!("---\n{service}\n---\n{slice}\n"));
    cluster.run(&format!("kubus apply -f {file}"));
    let address = cluster.run(&format!("kubus get service {name} -o jsonpath={{.spec.clusterIP}}"));
    SocketAddr::new(address.parse().expect("an address"), PORT)
}

/// Whether a connection from this port is established. It ends with a reset, because one that is established just after
/// the timeout would otherwise leave the port in TIME_WAIT for a minute.
fn connects_from(network: &Path, source_port: u16, server: SocketAddr) -> bool {
    let any_address = if server.is_ipv6() { IpAddr::from(Ipv6Addr::UNSPECIFIED) } else { Ipv4Addr::UNSPECIFIED.into() };
    let socket = inside(network, move || Socket::new(Domain::for_address(server), Type::STREAM, None));
    let socket = socket.expect("a socket");
    socket.set_linger(Some(Duration::ZERO)).expect("a linger time");
    socket.bind(&SocketAddr::new(any_address, source_port).into()).expect("the source port is free");
    socket.connect_timeout(&server.into(), CONNECT_TIMEOUT).is_ok()
}
