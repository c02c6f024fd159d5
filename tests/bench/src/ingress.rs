//! Throughput of the Ingress controller, compared with nginx and Traefik.
//!
//! All three proxy HTTP/1.1 with keepalive to the same backend, set forwarding headers and write an access log. Each
//! route is a host with one path, and `wrk` requests the last one. With the fewest routes, nginx and Kubus also get
//! requests with a body, and requests over TLS.

use crate::measurement::print_value;
use anyhow::{Context, ensure};
use kubus_tests::cluster::text;
use kubus_tests::testbed::command::output;
use kubus_tests::{Cluster, images, tools};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Map, Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The sandbox's address; an EndpointSlice cannot name loopback.
const BACKEND_ADDRESS: &str = "198.51.100.2";
const BACKEND_PORT: u16 = 19_000;
const NGINX_PORT: u16 = 19_001;
const TRAEFIK_PORT: u16 = 19_002;
const NGINX_TLS_PORT: u16 = 19_003;
const NGINX_TLS: &str = "ssl_certificate tls.crt; ssl_certificate_key tls.key; ssl_protocols TLSv1.3;";
const CONNECTIONS: usize = 64;
const BODY_BYTES: usize = 4_096;
/// The proxies take turns this often, and the median counts.
const ROUNDS: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// A server that stops when it is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // SIGKILL would leave nginx's workers behind.
        _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        _ = self.0.wait();
    }
}

/// Measures each proxy with each of the ascending numbers of `routes`.
pub fn measure(span: Duration, routes: &[usize]) -> anyhow::Result<()> {
    ensure!(routes.is_sorted() && !routes.contains(&0), "--routes must be positive and ascending");
    images::ensure();
    let cluster = Cluster::up(&[]);
    let backend = format!("access_log off; server {{ listen {BACKEND_ADDRESS}:{BACKEND_PORT}; return 200 'ok'; }}");
    let _backend = nginx(&cluster, "backend", "1", &backend)?;
    let proxies = [("nginx", NGINX_PORT), ("Traefik", TRAEFIK_PORT), ("Kubus", cluster.ingress_ports().0)];
    let (mut first, key) =
        (None, ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "tls.key"]);
    output(
        Command::new("openssl")
            .args(["req", "-x509", "-subj", "/CN=bench", "-out", "tls.crt"])
            .args(key)
            .current_dir(cluster.home()),
    )?;
    let post = cluster.manifest("post.lua", &format!("wrk.method = 'POST'\nwrk.body = string.rep('x', {BODY_BYTES})"));
    for &count in routes {
        println!("\nIngress with {count} routes, {CONNECTIONS} connections");
        apply_ingresses(&cluster, count);
        let _peers = [nginx(&cluster, "nginx", "auto", &nginx_routes(count))?, traefik(&cluster, count)?];
        let last = host(count - 1);
        for (name, port) in proxies {
            cluster.wait(name, START_TIMEOUT, || is_served(port, &last).unwrap_or(false).then_some(()));
        }
        let [nginx, traefik, kubus] = medians(proxies.map(|(_, port)| vec![url("http", port)]), &last, span)?;
        print_value("nginx", format!("{nginx:>7.0} requests/s"));
        print_value("Traefik", format!("{traefik:>7.0} requests/s"));
        let ratios = [nginx, traefik, *first.get_or_insert(kubus)].map(|baseline| kubus / baseline);
        let ratios = format!(
            "vs nginx: {:.2}x   vs Traefik: {:.2}x   vs {} routes: {:.2}x",
            ratios[0], ratios[1], routes[0], ratios[2]
        );
        print_value("Kubus", format!("{kubus:>7.0} requests/s   {ratios}"));
        let (http, https) = cluster.ingress_ports();
        let others = [
            ("POST of 4 KiB", [NGINX_PORT, http].map(|port| vec![format!("--script={post}"), url("http", port)])),
            ("GET over TLS", [NGINX_TLS_PORT, https].map(|port| vec![url("https", port)])),
        ];
        for (name, targets) in others.into_iter().filter(|_| count == routes[0]) {
            let [nginx, kubus] = medians(targets, &last, span)?;
            print_value(name, format!("{kubus:>7.0} requests/s   nginx: {nginx:.0}   vs nginx: {:.2}x", kubus / nginx));
        }
    }
    Ok(())
}

fn url(scheme: &str, port: u16) -> String {
    format!("{scheme}://127.0.0.1:{port}/api/x")
}

/// The median rate of each target, given as the last arguments of `wrk`.
fn medians<const N: usize>(targets: [Vec<String>; N], host: &str, span: Duration) -> anyhow::Result<[f64; N]> {
    let mut rates = [const { Vec::new() }; N];
    for _ in 0..ROUNDS {
        for (target, rates) in targets.iter().zip(&mut rates) {
            rates.push(wrk(target, host, span).with_context(|| format!("cannot measure {target:?}"))?);
        }
    }
    Ok(rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    }))
}

fn host(number: usize) -> String {
    format!("app-{number}.bench.test")
}

fn apply_ingresses(cluster: &Cluster, count: usize) {
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}});
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"name": "", "port": BACKEND_PORT}], "endpoints": [{"addresses": [BACKEND_ADDRESS]}]});
    let ingresses = (0..count).map(|number| {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let path = json!({"path": "/api", "pathType": "Prefix", "backend": backend});
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": format!("app-{number}")},
            "spec": {"rules": [{"host": host(number), "http": {"paths": [path]}}]}})
    });
    let items: Vec<Value> = [service, slice].into_iter().chain(ingresses).collect();
    let file =
        cluster.manifest("ingresses.json", &json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    cluster.run(&format!("kubus apply --server-side -f {file}"));
    // Otherwise the writes of their status would compete with the measurement.
    let addresses = "kubus get ingresses -o jsonpath={.items[*].status.loadBalancer.ingress[0].ip}";
    cluster.wait_for(addresses, START_TIMEOUT, |found| found.split_whitespace().count() == count);
}

fn nginx_routes(count: usize) -> String {
    let common = format!(
        "access_log nginx-access.log combined buffer=64k flush=1s; server_names_hash_max_size 65536;
        server_names_hash_bucket_size 128; proxy_http_version 1.1; proxy_set_header Connection '';
        proxy_set_header Host $http_host; proxy_set_header X-Request-ID $request_id;
        proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-For $remote_addr;
        proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Port $server_port;
        proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Scheme $scheme;
        upstream web {{ server {BACKEND_ADDRESS}:{BACKEND_PORT};
        keepalive {CONNECTIONS}; keepalive_requests 1000000; }}\n"
    );
    let server = |number| {
        // A TLS context for each of thousands of servers would delay the start.
        let tls = if number + 1 == count {
            format!("listen 127.0.0.1:{NGINX_TLS_PORT} ssl; {NGINX_TLS}")
        } else {
            String::new()
        };
        format!(
            "server {{ listen 127.0.0.1:{NGINX_PORT}; {tls} server_name {}; location /api {{ proxy_pass http://web; }} }}\n",
            host(number)
        )
    };
    [common].into_iter().chain((0..count).map(server)).collect()
}

fn nginx(cluster: &Cluster, name: &str, workers: &str, http: &str) -> anyhow::Result<Server> {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {name}-{kind};"))
        .concat();
    let configuration = format!(
        "daemon off; pid {name}.pid; worker_processes {workers}; events {{ worker_connections 1024; }}
        http {{ {temporary} keepalive_requests 1000000; {http} }}"
    );
    let file = cluster.manifest(&format!("{name}.conf"), &configuration);
    let mut nginx = Command::new(tools::require("nginx"));
    Ok(Server(nginx.args(["-e", "stderr", "-c", &file, "-p"]).arg(cluster.home()).spawn().context("cannot run nginx")?))
}

fn traefik(cluster: &Cluster, count: usize) -> anyhow::Result<Server> {
    let router = |number| json!({"rule": format!("Host(`{}`) && PathPrefix(`/api`)", host(number)), "service": "web"});
    let routers: Map<String, Value> = (0..count).map(|number| (format!("app-{number}"), router(number))).collect();
    let servers = json!([{"url": format!("http://{BACKEND_ADDRESS}:{BACKEND_PORT}")}]);
    let routes = json!({"http": {"routers": routers, "services": {"web": {"loadBalancer": {"servers": servers}}}}});
    let mut traefik = Command::new(tools::require("traefik"));
    traefik.args([
        format!("--entrypoints.web.address=127.0.0.1:{TRAEFIK_PORT}"),
        format!("--providers.file.filename={}", cluster.manifest("routes.yaml", &routes.to_string())),
        format!("--accesslog.filepath={}", cluster.home().join("traefik-access.log").display()),
    ]);
    traefik.args(["--accesslog.bufferingsize=1000", "--providers.file.watch=false", "--global.checknewversion=false"]);
    Ok(Server(traefik.stdout(Stdio::null()).spawn().context("cannot run Traefik")?))
}

fn is_served(port: u16, host: &str) -> std::io::Result<bool> {
    let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", port))?, String::new());
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    write!(stream, "GET /api/x HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
    stream.read_to_string(&mut response)?;
    Ok(response.starts_with("HTTP/1.1 200 "))
}

/// Requests per second. Any failed request is an error.
fn wrk(target: &[String], host: &str, span: Duration) -> anyhow::Result<f64> {
    let mut wrk = Command::new(tools::require("wrk"));
    wrk.args([
        "--threads=1",
        "--timeout=30s",
        &format!("--connections={CONNECTIONS}"),
        &format!("--duration={}s", span.as_secs()),
    ]);
    let output = wrk.args(["--header", &format!("Host: {host}")]).args(target).output()?;
    let report = text(&[output.stdout, output.stderr].concat());
    ensure!(!report.contains("Non-2xx") && !report.contains("Socket errors"), "requests failed:\n{report}");
    let rate = report.lines().find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok());
    rate.with_context(|| format!("wrk printed no rate:\n{report}"))
}
