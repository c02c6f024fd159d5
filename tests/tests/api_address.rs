//! The API's virtual IP on several hosts, as kubectl outside them sees it. Needs root.
#![allow(clippy::unwrap_used)]

use kubus_tests::cluster::program;
use kubus_tests::testbed::{Host, Link, Size, Testbed, command};
use kubus_tests::{testbed, tools};
use nix::sys::signal::Signal;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// Longer than the Lease, than an election timeout, and than release 0.3.0 kept a route or the address.
const STALL: Duration = Duration::from_millis(1_800);
/// Below the ephemeral ports, and so free in the test's own network namespace.
const WATCH_PORT: &str = "20443";

/// Opens a watch that sends nothing, so that only a reset ends it. Its firewall drops invalid packets, as ufw does.
fn idle_watch(testbed: &Testbed, address: &str) -> Child {
    kubus_tests::require::sandbox();
    let firewall = format!(
        "add table inet client; add chain inet client input {{ type filter hook input priority 0; }}; \
         add rule inet client input tcp dport {WATCH_PORT} ct state invalid drop"
    );
    command::output(Command::new("nft").arg(firewall)).unwrap();
    testbed
        .kubus(&["create", "clusterrolebinding", "idle", "--clusterrole=view", "--serviceaccount=default:default"])
        .unwrap();
    let token = testbed.kubus(&["create", "token", "default"]).unwrap();
    let mut watch = Command::new("curl")
        .args(["--silent", "--fail", "--insecure", "--noproxy", "*", "--http1.1", "--no-keepalive", "--no-buffer"])
        .args(["--oauth2-bearer", token.trim(), "--local-port", WATCH_PORT, "--output", "/dev/null"])
        .arg(format!("https://{address}:6443/api/v1/namespaces?watch=1"))
        .spawn()
        .unwrap();
    let lease = ["get", "lease", "kubus-api-address", "--namespace=kube-system", "--output=yaml"];
    testbed.wait("the watch in the Lease", || Ok(testbed.kubus(&lease)?.contains(&format!(":{WATCH_PORT}")))).unwrap();
    assert!(watch.try_wait().unwrap().is_none());
    watch
}

fn await_reset(testbed: &Testbed, mut watch: Child) {
    testbed.wait("the reset of the watch", || Ok(watch.try_wait()?.is_some())).unwrap();
    assert!(!watch.wait().unwrap().success());
}

#[test]
fn holder_that_regains_the_api_address_resets_its_stalled_connections() {
    let size = Size { control_planes: 1, ..Size::default() };
    let testbed = Testbed::up(size, program("kubus").parent().unwrap()).unwrap();
    let host = &testbed.hosts[0];
    let [a, b, c, _] = host.address.octets();
    let address = format!("{a}.{b}.{c}.100");
    host.kubus(&["up", "--api-address", &address]).unwrap();
    let watch = idle_watch(&testbed, &address);

    testbed::drop_incoming(host, &format!("tcp sport {WATCH_PORT}")).unwrap();
    testbed.kubus(&["create", "namespace", "undelivered"]).unwrap();
    host.signal("nats-1", Signal::SIGSTOP).unwrap();
    testbed
        .wait("the loss of the address", || Ok(host.supervisor_log().contains("Giving up the API address")))
        .unwrap();
    testbed.heal().unwrap();
    host.signal("nats-1", Signal::SIGCONT).unwrap();
    await_reset(&testbed, watch);
}

#[test]
fn the_api_address_leaves_a_host_that_is_unplugged_or_frozen() {
    let size = Size { control_planes: 3, ..Size::default() };
    let testbed = Testbed::up(size, program("kubus").parent().unwrap()).unwrap();
    let [a, b, c, _] = testbed.hosts[0].address.octets();
    let address = format!("{a}.{b}.{c}.100");
    let error = testbed.hosts[0].kubus(&["up", "--api-address", "192.0.2.1"]).unwrap_err();
    assert!(format!("{error:#}").contains("is not a host address in"), "{error:#}");
    for host in &testbed.hosts {
        host.kubus(&["up", "--api-address", &address]).unwrap();
    }
    let kubeconfig = testbed.hosts[0].home().join("kubeconfig");
    assert!(std::fs::read_to_string(&kubeconfig).unwrap().contains(&format!("https://{address}:6443")));
    let is_served = || {
        let mut kubectl = Command::new(tools::require("kubectl-1.37"));
        kubectl.env("KUBECONFIG", &kubeconfig).env("NO_PROXY", &address);
        command::output(kubectl.args(["get", "--raw=/api/v1/namespaces/default", "--request-timeout=500ms"])).is_ok()
    };
    let holder = |other_than: &str| {
        let mut holders = Vec::new();
        let has_moved = || {
            holders = testbed.hosts.iter().filter(|host| host.has_address(&address).unwrap()).collect();
            Ok(matches!(holders[..], [only] if only.name != other_than) && is_served())
        };
        testbed
            .wait("one holder that serves", has_moved)
            .unwrap_or_else(|error| panic!("{error:#}\n{}", testbed.logs()));
        holders[0]
    };
    let first = holder("");
    let status = testbed.hosts[0].kubus(&["status"]).unwrap();
    assert!(status.contains(&format!("API address {address}: on {}", first.address)), "{status}");
    assert!(status.contains("FROM   SCORE   STATE"), "{status}");
    // Without the other two, the holder cannot renew its Lease, as when they are overloaded.
    let count =
        |log: std::path::PathBuf, text: &str| std::fs::read_to_string(log).unwrap_or_default().matches(text).count();
    let losses = || {
        let of_host = |(index, host): (usize, &Host)| {
            let addresses = host.supervisor_log().matches("the API address").count();
            (
                addresses,
                count(host.home().join(format!("logs/nats-{}.log", index + 1)), "Router connection closed: Stale"),
            )
        };
        testbed.hosts.iter().enumerate().map(of_host).collect::<Vec<_>>()
    };
    let before = losses();
    testbed.hosts.iter().filter(|host| host.name != first.name).for_each(|host| host.freeze(true).unwrap());
    std::thread::sleep(STALL);
    testbed.heal().unwrap();
    assert_eq!(holder("").name, first.name);
    assert_eq!(losses(), before, "{}", testbed.logs());

    testbed::block_port(first, 6443).unwrap();
    let first = holder(&first.name);
    testbed.heal().unwrap();

    let watch = idle_watch(&testbed, &address);
    let began = Instant::now();
    first.set_link(&Link { is_cut: true, ..Link::default() }).unwrap();
    let second = holder(&first.name);
    println!("kubectl worked again after {:.1?}", began.elapsed());
    await_reset(&testbed, watch);

    testbed.heal().unwrap();
    second.freeze(true).unwrap();
    testbed.wait("the API on another host", || Ok(is_served())).unwrap();
    second.freeze(false).unwrap();
    let third = holder(&second.name);

    let id = testbed.hosts.iter().position(|host| host.name == third.name).unwrap() + 1;
    testbed.wait("all members", || Ok(testbed.kubus(&["member", "list"])?.matches("Healthy").count() == 3)).unwrap();
    third.signal(&format!("apiserver-{id}"), Signal::SIGSTOP).unwrap();
    holder(&third.name);
}

#[test]
fn status_fails_while_no_host_serves_the_api_address() {
    let size = Size { control_planes: 3, ..Size::default() };
    let testbed = Testbed::up(size, program("kubus").parent().unwrap()).unwrap();
    let [a, b, c, _] = testbed.hosts[0].address.octets();
    let address = format!("{a}.{b}.{c}.100");
    testbed.hosts[0].kubus(&["up", "--api-address", &address]).unwrap();
    let is_named = |host: &Host| host.kubus(&["status"]).is_ok_and(|status| status.contains(&address));
    testbed.wait("the address on every host", || Ok(testbed.hosts.iter().all(is_named))).unwrap();

    for host in &testbed.hosts {
        testbed::drop_incoming(host, &format!("ip daddr {address}")).unwrap();
    }
    let is_reported = |host: &Host| {
        let problem = format!("the API address {address}:6443 does not respond");
        host.kubus(&["status"]).is_err_and(|error| format!("{error:#}").contains(&problem))
    };
    testbed.wait("the problem on every host", || Ok(testbed.hosts.iter().all(is_reported))).unwrap();
}
