//! Clients outside reach pods by host and path, with and without TLS, while pods and certificates change.

use kubus_tests::cluster::text;
use kubus_tests::{Cluster, images};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
/// Clients that ask one after another while pods are replaced, and their pause between two requests: 200 requests a second.
const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(20);

/// An Ingress and its backends, one of which upgrades the protocol.
const MANIFEST: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: nginx, image: "nginx:1.14.2", ports: [{name: http, containerPort: 80}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: http, port: 8000, targetPort: http}]}
---
apiVersion: v1
kind: Pod
metadata: {name: greeter, labels: {app: greeter}}
spec: {containers: [{name: greeter, image: greeter}]}
---
apiVersion: v1
kind: Service
metadata: {name: greeter-nodeport}
spec: {type: NodePort, selector: {app: greeter}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: echo, labels: {app: echo}}
spec:
  containers:
  - name: echo
    image: busybox
    command: [sh, -c, "trap 'exit 0' TERM; nc -ll -p 8080 -e /bin/sh /script/echo & wait"]
    volumeMounts: [{name: script, mountPath: /script}]
  volumes: [{name: script, configMap: {name: echo}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: echo}
data:
  echo: |
    while read -r line && [ -n "${line%?}" ]; do case $line in Upgrade*|upgrade*) wanted=$line;; esac; done
    printf 'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n%s\n\r\n' "$wanted"
    exec cat
---
apiVersion: v1
kind: Service
metadata: {name: echo}
spec: {selector: {app: echo}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: greeter}
spec:
  rules:
  - host: greeter.example.com
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: greeter-nodeport, port: {number: 80}}}}
      - {path: /index.html, pathType: Exact, backend: {service: {name: web, port: {name: http}}}}
  - host: web.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 8000}}}}]}
  - host: echo.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: echo, port: {number: 80}}}}]}
"#;

/// The last line of what is answered to a request for `http://HOST/PATH`, where the answer is a good one.
fn get(port: u16, host: &str, path: &str) -> Result<String, String> {
    let mut answer = Vec::new();
    let mut ask = || -> std::io::Result<()> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(SOON))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
        stream.read_to_end(&mut answer).map(drop)
    };
    let asked = ask();
    let answer = text(&answer);
    match asked {
        Ok(()) if answer.starts_with("HTTP/1.1 200 ") => Ok(answer.lines().last().unwrap_or_default().to_owned()),
        Ok(()) => Err(answer),
        Err(error) => Err(format!("{error}: {answer}")),
    }
}

/// Replaces every pod of `web` while clients ask; gives how many requests there were.
fn replace_pods(cluster: &Cluster, port: u16) -> usize {
    let (done, asked) = (AtomicBool::new(false), AtomicUsize::new(0));
    let client = || {
        let mut failures = Vec::new();
        while !done.load(Ordering::Relaxed) {
            failures.extend(get(port, "web.example.com", "/").err());
            asked.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(PAUSE);
        }
        failures
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
        let changed = cluster.kubus(&["set", "image", "deployment/web", "nginx=nginx:1.16.1"]);
        let ended = cluster.kubus(&["rollout", "status", "deployment/web", "--timeout=120s"]);
        let is_new = || get(port, "web.example.com", "/").is_ok_and(|page| page == "nginx 1.16.1");
        let are_all_new = ended.status.success() && (0..20).all(|_| is_new());
        done.store(true, Ordering::Relaxed);
        let failures = clients.into_iter().flat_map(|client| client.join().expect("a client")).collect();
        assert!(changed.status.success() && are_all_new, "{}{}", text(&changed.stderr), text(&ended.stderr));
        failures
    });
    let asked = asked.into_inner();
    assert!(failures.is_empty(), "{} of {asked} requests failed, the first one:\n{}", failures.len(), failures[0]);
    asked
}

/// Makes a certificate for the TLS host, puts it into the Secret, and gives the file that it is in.
fn renew_certificate(cluster: &Cluster, name: &str) -> String {
    let pair = rcgen::generate_simple_self_signed(vec!["greeter.example.com".to_owned()]).expect("a certificate");
    let certificate = cluster.manifest(&format!("{name}.crt"), &pair.cert.pem());
    let key = cluster.manifest(&format!("{name}.key"), &pair.signing_key.serialize_pem());
    let line = format!("kubus create secret tls tls-secret --cert={certificate} --key={key} --dry-run=client -o yaml");
    let secret = cluster.manifest("secret.yaml", &cluster.run(&line));
    cluster.run(&format!("kubus apply -f {secret}"));
    certificate
}

/// What the TLS host answers over TLS to who believes this certificate alone.
fn get_by_tls(port: u16, certificate: &str) -> String {
    let (resolve, url) =
        (format!("greeter.example.com:{port}:127.0.0.1"), format!("https://greeter.example.com:{port}/"));
    let arguments = ["-s", "-m", "10", "--cacert", certificate, "--resolve", &resolve, &url];
    text(&Command::new("curl").args(arguments).output().expect("curl runs").stdout)
}

#[test]
fn ingresses_lead_to_pods_through_every_change() {
    images::ensure();
    let cluster = Cluster::up(&["--nodes", "1", "--ingress-address", "0.0.0.0"]);
    let (http, https) = cluster.ingress_ports();
    assert!(TcpStream::connect(("127.0.0.1", http)).is_err(), "without an Ingress nothing listens");
    let file = cluster.manifest("ingress.yaml", MANIFEST);
    cluster.run(&format!("kubus apply -f {file}"));
    cluster.run("kubus wait --for=condition=Ready pod --all --timeout=60s");

    // By host and path; the address is the node's.
    for (host, path, expected) in [
        ("greeter.example.com", "/", "Hello from greeter"),
        ("Greeter.example.com:80", "/any/thing?a=b", "Hello from greeter"),
        ("greeter.example.com", "/index.html", "nginx 1.14.2"),
        ("web.example.com", "/", "nginx 1.14.2"),
    ] {
        cluster.wait(&format!("{host}{path}"), SOON, || (get(http, host, path).ok()? == expected).then_some(()));
    }
    assert!(get(http, "other.example.com", "/").expect_err("no rule").starts_with("HTTP/1.1 404 "));
    let node = cluster.run("kubus get nodes -o jsonpath={.items[0].status.addresses[0].address}");
    let hosts = "greeter.example.com,web.example.com,echo.example.com";
    cluster.wait_for("kubus get ingresses --no-headers", SOON, |out| {
        out.split_whitespace().take(5).eq(["greeter", "nginx", hosts, &node, "80"])
    });

    // A connection changes its protocol, and carries bytes both ways.
    let mut socket = TcpStream::connect(("127.0.0.1", http)).expect("a connection");
    socket.set_read_timeout(Some(SOON)).expect("a limit");
    let head =
        "GET /chat HTTP/1.1\r\nHost: echo.example.com\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n";
    socket.write_all(head.as_bytes()).expect("sent");
    let mut heard = String::new();
    while !heard.ends_with("\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).unwrap_or_else(|error| panic!("{error}: {heard}"));
        heard.push(char::from(byte[0]));
    }
    assert!(heard.starts_with("HTTP/1.1 101 ") && heard.contains("upgrade: websocket\r\n"), "{heard}");
    for word in ["first\n", "second\n"] {
        socket.write_all(word.as_bytes()).expect("sent");
        let mut echo = vec![0; word.len()];
        socket.read_exact(&mut echo).expect("an echo");
        assert_eq!(text(&echo), word);
    }

    // TLS, and another certificate without a restart.
    let first = renew_certificate(&cluster, "first");
    let patch = r#"{"spec":{"tls":[{"hosts":["greeter.example.com"],"secretName":"tls-secret"}]}}"#;
    cluster.run(&format!("kubus patch ingress greeter --type=merge -p '{patch}'"));
    let shows = |certificate: &str| {
        let answer = || get_by_tls(https, certificate).starts_with("Hello from greeter").then_some(());
        cluster.wait(&format!("{certificate} is shown"), SOON, answer);
    };
    shows(&first);
    let process = cluster.pid("ingress-1");
    let second = renew_certificate(&cluster, "second");
    shows(&second);
    assert_eq!((get_by_tls(https, &first).as_str(), cluster.pid("ingress-1")), ("", process));

    let asked = replace_pods(&cluster, http);
    println!("{asked} requests while every pod was replaced, and none failed");
    let log = std::fs::read_to_string(cluster.home().join("logs/ingress-1-access.log")).expect("an access log");
    assert!(log.contains("\"GET /index.html HTTP/1.1\" 200 13 ") && log.contains("[default-web-http]"), "{log}");

    // The last one closes the door.
    cluster.run("kubus delete ingress greeter");
    cluster.wait("nothing listens", SOON, || TcpStream::connect(("127.0.0.1", http)).is_err().then_some(()));
}

#[test]
fn a_route_with_unsupported_access_control_is_not_served() {
    images::ensure();
    let cluster = Cluster::up(&[]);
    let (http, _) = cluster.ingress_ports();
    cluster.run("kubus run greeter --image=greeter --port=8080");
    cluster.run("kubus expose pod greeter");
    let create = |name: &str, class: &str, path: &str, annotation: &str| {
        let (rule, annotation) =
            (format!("--rule=shop{path}*=greeter:8080"), format!("nginx.ingress.kubernetes.io/{annotation}"));
        let output = cluster.kubus(&["create", "ingress", name, "--class", class, &rule, "--annotation", &annotation]);
        assert!(output.status.success(), "{output:?}");
        text(&output.stderr)
    };
    assert!(create("admin", "nginx", "/admin", "auth-snippet=deny").contains("auth-snippet may restrict access"));
    assert!(create("shop", "nginx", "/", "http2-push-preload=true").contains("http2-push-preload is ignored"));
    assert_eq!(create("foreign", "other", "/", "auth-snippet=deny"), "");
    cluster.wait("the open route", SOON, || get(http, "shop", "/").ok());
    for path in ["/admin", "/admin/users", "//admin", "/%61dmin", "/x/../admin"] {
        assert!(get(http, "shop", path).expect_err(path).starts_with("HTTP/1.1 503 "), "{path}");
    }
    cluster.wait_for("kubus get events", SOON, |out| out.contains("RouteBlocked") && out.contains("AnnotationIgnored"));
    cluster.run("kubus annotate ingress admin nginx.ingress.kubernetes.io/auth-snippet-");
    cluster.wait("the unblocked route", SOON, || get(http, "shop", "/admin").ok());

    cluster.wait_for("kubus get ingress shop", SOON, |out| out.contains("127.0.0.1"));
    let node = cluster.run("kubus get nodes -o jsonpath={.items[0].status.addresses[0].address}");
    assert!(TcpStream::connect((node.as_str(), http)).is_err(), "a loopback cluster listens on loopback only");
    cluster.run("kubus up --ingress-address 0.0.0.0");
    cluster.wait("a listener on every address", SOON, || TcpStream::connect((node.as_str(), http)).ok());
}
