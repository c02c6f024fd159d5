//! Requests as evidence: from the Ingress controller's counts to `kubus top route` and `kubus why`.

use super::case::Case;
use super::{SOON, apply, has_cause};
use kubus_tests::{Cluster, images};
use std::io::{Read, Write};
use std::net::TcpStream;

/// Returns 500 until `/tmp/fixed` exists.
const SERVER: &str = r#"data: {serve: 'while read -r line && [ -n "${line%?}" ]; do :; done;
  [ -e /tmp/fixed ] && code=200 || code=500; printf "HTTP/1.0 $code X\r\n\r\n"'}"#;

fn request(port: u16) -> std::io::Result<usize> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(SOON))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web.default.test\r\nConnection: close\r\n\r\n")?;
    stream.read_to_end(&mut Vec::new())
}

#[test]
fn route_with_server_errors_is_unhealthy_until_it_recovers() {
    images::ensure();
    let cluster = Cluster::up(&["--nodes", "1"]);
    let container =
        "image: busybox, command: [nc, -ll, -p, '80', -e, /bin/sh, /s/serve], volumeMounts: [{name: s, mountPath: /s}]";
    let shop = Case::new("routes")
        .object("v1 ConfigMap server", SERVER)
        .deployment(container, "volumes: [{name: s, configMap: {name: server}}]")
        .service("web", "web", "80")
        .ingress("web", "web", ("web", "80"), "", "");
    apply(&cluster, shop.objects.iter().map(|object| object.replace("$NS", "default")));
    cluster.run("create rolebinding ann --clusterrole=edit --user=ann");
    let report = |subject: &str| {
        // The port opens a moment after the Ingress is created.
        (0..5).for_each(|_| drop(request(cluster.ingress_ports().0)));
        cluster.json(&format!("why {subject}"))
    };
    for subject in ["ingress/web", "service/web", "deployment/web --as=ann"] {
        cluster.wait(subject, SOON, || has_cause(&report(subject), "deployment/web RequestsFail").then_some(()));
    }
    cluster.wait_for("top route service/web --as=ann --no-headers", SOON, |table| {
        matches!(
            Vec::from_iter(table.split_whitespace())[..],
            ["Ingress/web", "web:80", _, _, _, _, "100.0%", "0.0%", _, _, _]
        )
    });
    let everywhere = cluster.kubus(&["top", "route", "-A", "--as=ann"]);
    assert!(String::from_utf8_lossy(&everywhere.stderr).contains("forbidden"), "{everywhere:?}");
    cluster.run("exec deployment/web -- sh -c 'mkdir -p /tmp/fixed'");
    cluster.wait("the recovery", SOON, || (report("ingress/web")["health"] == "healthy").then_some(()));
}
