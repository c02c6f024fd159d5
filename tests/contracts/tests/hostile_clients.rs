//! Clients that mean harm: what they show, what they send and how they behave. Each is refused or bounded, and an honest
//! client is served all the while.
#![allow(clippy::unwrap_used)]

use bytes::{Bytes, BytesMut};
use http::StatusCode;
use kubus_apiserver::authenticate::jws::SigningKey;
use kubus_client::{Bus, Credentials};
use kubus_gateway::upgrade::spdy::{Encoder, Frame, Headers};
use kubus_proto::request::Method;
use kubus_proto::user::{Credential, OnBehalf};
use kubus_proto::{ApiRequest, codec};
use kubus_tests::Cluster;
use kubus_tests::cluster::program;
use kubus_tests::https::{Http, Https, Identity};
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const LIMIT: Duration = Duration::from_secs(60);
/// After so long without a byte taken, the other side has stopped to read.
const STALL: Duration = Duration::from_secs(1);
const DEFAULT: &str = "/api/v1/namespaces/default";
const JSON: &str = "content-type: application/json";
const MERGE: &str = "application/merge-patch+json";
/// Names of the two nodes.
const NODES: [&str; 2] = ["kubus", "kubus-m02"];

/// An honest client, who must be served however others behave. Each of its requests has a connection of its own.
struct Bystander {
    stop: Arc<AtomicBool>,
    work: tokio::task::JoinHandle<usize>,
}

impl Bystander {
    fn begin(https: &Https) -> Self {
        let (https, stop) = (https.clone(), Arc::new(AtomicBool::new(false)));
        let stopped = stop.clone();
        let work = tokio::spawn(async move {
            let mut rounds = 0;
            while !stopped.load(Ordering::Relaxed) {
                let name = format!("honest-{rounds}");
                https.create(&format!("{DEFAULT}/configmaps"), &json!({"metadata": {"name": name}})).await;
                let path = format!("{DEFAULT}/configmaps/{name}");
                assert_eq!(https.get(&path).await.code, 200, "{path}");
                assert_eq!(https.ask("DELETE", &path, &[], "").await.code, 200, "{path}");
                rounds += 1;
            }
            rounds
        });
        Self { stop, work }
    }

    /// Fails where one of its requests has failed.
    async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        let rounds = tokio::time::timeout(LIMIT, self.work).await.expect("an end").expect("every request is answered");
        assert!(rounds > 0, "nothing was asked");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_clients_are_refused_or_bounded_and_harm_nobody() {
    let cluster = Cluster::up(&["--runtime", "sim", "--nodes", "2", "--gateways", "2"]);
    let https = cluster.https(1);
    pods(&cluster, &https).await;
    let bystander = Bystander::begin(&https);
    let stream_ends = a_killed_client(&https).await;
    tokens(&https).await;
    names(&https).await;
    nodes(&cluster, &https).await;
    heads(&https).await;
    bodies(&https).await;
    floods(&cluster, &https).await;
    idlers(&cluster, &https).await;
    stream_ends.await;
    bystander.end().await;
}

/// A pod on each node, with a Secret that only it refers to.
async fn pods(cluster: &Cluster, https: &Https) {
    cluster.wait_for("kubectl get serviceaccount default -o name", LIMIT, |out| !out.is_empty());
    for node in NODES {
        cluster.wait_for(&format!("kubectl get node {node} --no-headers"), LIMIT, |out| out.contains(" Ready "));
        https
            .create(&format!("{DEFAULT}/secrets"), &json!({"metadata": {"name": node}, "stringData": {"k": "v"}}))
            .await;
        let env = json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": node, "key": "k"}}}]);
        let containers = json!([{"name": "c", "image": "nginx", "env": env}]);
        let pod = json!({"metadata": {"name": node}, "spec": {"nodeName": node, "containers": containers}});
        https.create(&format!("{DEFAULT}/pods"), &pod).await;
    }
    for node in NODES {
        cluster.wait_for(&format!("kubectl get pod {node} --no-headers"), LIMIT, |out| out.contains("Running"));
    }
}

/// Tokens that were not issued so.
async fn tokens(https: &Https) {
    https.create(&format!("{DEFAULT}/serviceaccounts"), &json!({"metadata": {"name": "robot"}})).await;
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"});
    let subjects = json!([{"kind": "ServiceAccount", "name": "robot", "namespace": "default"}]);
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    https.create(bindings, &json!({"metadata": {"name": "robot"}, "roleRef": role, "subjects": subjects})).await;
    let path = format!("{DEFAULT}/serviceaccounts/robot/token");
    let good = https.create(&path, &json!({"spec": {}})).await["status"]["token"].as_str().unwrap().to_owned();
    let other_audience = https.create(&path, &json!({"spec": {"audiences": ["vault"]}})).await;
    let other_audience = other_audience["status"]["token"].as_str().unwrap().to_owned();

    let own = SigningKey::from_pem(&std::fs::read_to_string(https.pki().join("service-account.key")).unwrap()).unwrap();
    let claims = own.verify(&good).expect("the cluster's own key has signed it");
    let changed = |field: &str, value: Value| {
        let mut claims = claims.clone();
        claims[field] = value;
        own.sign(&claims).unwrap()
    };
    let now = claims["iat"].as_i64().unwrap();
    let parts: Vec<&str> = good.split('.').collect();
    // {"alg":"none"} and {"alg":"HS256"}
    let (none, symmetric) = ("eyJhbGciOiJub25lIn0", "eyJhbGciOiJIUzI1NiJ9");
    for (what, token, code) in [
        ("as it was issued", good.clone(), 200),
        ("signed again", changed("jti", json!("other")), 200),
        ("not signed", format!("{none}.{}.", parts[1]), 401),
        ("said to be not signed", format!("{none}.{}.{}", parts[1], parts[2]), 401),
        ("said to be signed with the public key", format!("{symmetric}.{}.{}", parts[1], parts[2]), 401),
        ("signed by somebody else", SigningKey::generate().unwrap().sign(&claims).unwrap(), 401),
        (
            "with another's signature",
            format!("{}.{}.{}", parts[0], parts[1], other_audience.rsplit('.').next().unwrap()),
            401,
        ),
        ("for somebody else", other_audience, 401),
        ("expired", changed("exp", json!(now - 3_600)), 401),
        ("of tomorrow", changed("nbf", json!(now + 24 * 3_600)), 401),
        ("of another issuer", changed("iss", json!("https://elsewhere")), 401),
        ("for another account", changed("sub", json!("system:serviceaccount:kube-system:robot")), 401),
        (
            "for an account before it was made again",
            changed("kubernetes.io", {
                let mut private = claims["kubernetes.io"].clone();
                private["serviceaccount"]["uid"] = json!("11111111-2222-3333-4444-555555555555");
                private
            }),
            401,
        ),
        ("far too long", "x".repeat(40_000), 401),
    ] {
        let header = format!("authorization: Bearer {token}");
        let answer = https.showing(None).ask("GET", &format!("{DEFAULT}/configmaps"), &[&header], "").await;
        assert_eq!(answer.code, code, "a token {what}: {}", answer.text());
    }
    assert_eq!(https.ask("DELETE", &format!("{DEFAULT}/serviceaccounts/robot"), &[], "").await.code, 200);
    let header = format!("authorization: Bearer {good}");
    let answer = https.showing(None).ask("GET", &format!("{DEFAULT}/configmaps"), &[&header], "").await;
    assert_eq!(answer.code, 401, "a token of an account that is gone: {}", answer.text());
}

/// Headers that proxies put before other servers to name the user, and those that ask to be somebody else.
async fn names(https: &Https) {
    let jane = https.showing(Some(Identity::signed(https.pki(), "jane", "dev", (-1, 1))));
    for (who, https) in [("nobody", https.showing(None)), ("jane", jane)] {
        for headers in [
            vec!["x-remote-user: kubernetes-admin", "x-remote-group: system:masters"],
            vec!["x-forwarded-user: kubernetes-admin", "x-forwarded-groups: system:masters"],
            vec!["x-forwarded-client-cert: Subject=\"O=system:masters,CN=root\"", "x-forwarded-for: 127.0.0.1"],
            vec!["impersonate-user: kubernetes-admin", "impersonate-group: system:masters"],
            vec!["impersonate-user: system:node:kubus", "impersonate-group: system:nodes"],
            vec!["impersonate-user: jane", "impersonate-extra-scopes: all"],
            vec!["impersonate-group: system:masters"],
        ] {
            let answer = https.ask("GET", &format!("{DEFAULT}/secrets/kubus"), &headers, "").await;
            assert!(matches!(answer.code, 400 | 403), "{who} {headers:?}: {} {}", answer.code, answer.text());
        }
    }
}

/// A node's credentials, used for what belongs to another one: over the bus, and with its certificate over HTTPS.
async fn nodes(cluster: &Cluster, https: &Https) {
    let [own, other] = NODES;
    let load = |node: &str| Credentials::load(&cluster.home().join(format!("credentials/node:{node}.json"))).unwrap();
    let bus = Bus::connect(&load(own)).await.unwrap();
    let certificate = Identity::signed(https.pki(), &format!("system:node:{own}"), "system:nodes", (-1, 1));
    let https = https.showing(Some(certificate));
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    let token = |pod: &str| json!({"spec": {"boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": pod}}});
    let masters = json!({"metadata": {"name": "x"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}});
    for (method, path, body, code) in [
        (Method::Get, format!("{DEFAULT}/secrets/{own}"), Value::Null, 200),
        (Method::Get, format!("{DEFAULT}/pods/{own}"), Value::Null, 200),
        (Method::Get, format!("{DEFAULT}/secrets/{other}"), Value::Null, 403),
        (Method::Get, format!("{DEFAULT}/secrets"), Value::Null, 403),
        (Method::Get, "/api/v1/secrets".to_owned(), Value::Null, 403),
        (Method::Get, format!("{DEFAULT}/pods/{other}"), Value::Null, 403),
        (Method::Get, "/api/v1/pods".to_owned(), Value::Null, 403),
        (Method::Get, format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{other}"), Value::Null, 403),
        (Method::Delete, format!("{DEFAULT}/pods/{other}"), Value::Null, 403),
        (Method::Delete, format!("{DEFAULT}/secrets/{own}"), Value::Null, 403),
        (Method::Patch, format!("{DEFAULT}/pods/{other}/status"), json!({"status": {"phase": "Failed"}}), 403),
        (Method::Patch, format!("{DEFAULT}/pods/{own}"), label.clone(), 403),
        (Method::Post, format!("{DEFAULT}/pods/{other}/eviction"), json!({"metadata": {"name": other}}), 403),
        (Method::Post, format!("{DEFAULT}/pods/{own}/exec?command=id"), Value::Null, 403),
        (Method::Post, format!("{DEFAULT}/serviceaccounts/default/token"), token(other), 403),
        (Method::Patch, format!("/api/v1/nodes/{other}"), label, 403),
        (Method::Delete, format!("/api/v1/nodes/{other}"), Value::Null, 403),
        (Method::Post, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings".to_owned(), masters, 403),
    ] {
        let (place, query) = path.split_once('?').unwrap_or((&path, ""));
        let mut request = ApiRequest::new(method, place);
        (request.query, request.content_type) = (query.to_owned(), MERGE.to_owned());
        if !body.is_null() {
            request.body = codec::encode(&body).unwrap().into();
        }
        let answer = bus.request(request).await.unwrap();
        assert_eq!(answer.code, code, "{method:?} {path}: {:?}", codec::decode::<Value>(&answer.body));
        let (verb, kind) = match method {
            Method::Get => ("GET", JSON.to_owned()),
            Method::Post => ("POST", JSON.to_owned()),
            Method::Put => ("PUT", JSON.to_owned()),
            Method::Patch => ("PATCH", format!("content-type: {MERGE}")),
            Method::Delete => ("DELETE", JSON.to_owned()),
        };
        // Streams over HTTPS begin with a change of the protocol.
        if !path.contains("/exec") {
            let text = if body.is_null() { String::new() } else { body.to_string() };
            let answer = https.ask(verb, &path, &[&kind], text).await;
            assert_eq!(answer.code, code, "{verb} {path} over HTTPS: {}", answer.text());
        }
    }
    // Only a gateway speaks for others.
    let credential = Credential::Certificate { name: "root".into(), groups: vec!["system:masters".into()] };
    let mut request = ApiRequest::new(Method::Get, format!("{DEFAULT}/secrets"));
    request.on_behalf = Some(OnBehalf { credential, ..OnBehalf::default() });
    assert_eq!(bus.request(request).await.unwrap().code, 403);
    // Under another's name the bus lets nobody speak.
    let mut false_name = load(own);
    false_name.identity = load(other).identity;
    if let Ok(bus) = Bus::connect(&false_name).await {
        let bus = bus.with_deadline(Duration::from_secs(2));
        let answer = bus.request(ApiRequest::new(Method::Get, format!("{DEFAULT}/secrets/{other}"))).await;
        assert!(answer.is_err(), "a node was taken for another one");
    }
}

/// Sends what no proper client would, and gives what comes back until the connection is ended.
async fn raw(https: &Https, text: &[u8]) -> String {
    let mut stream = https.tls().await.unwrap();
    // The server may have ended the connection before everything is sent.
    let _ = stream.write_all(text).await;
    let mut answer = Vec::new();
    let _ = tokio::time::timeout(LIMIT, stream.read_to_end(&mut answer)).await.expect("the connection is ended");
    String::from_utf8_lossy(&answer).into_owned()
}

/// Requests that two readers would take for two different ones, and paths that lead elsewhere.
async fn heads(https: &Https) {
    let rest = "Host: localhost\r\nConnection: close\r\n";
    let smuggled = "GET /api/v1/secrets HTTP/1.1\r\nHost: localhost\r\n\r\n";
    for (what, text) in [
        (
            "two lengths",
            format!("POST /version HTTP/1.1\r\n{rest}Content-Length: 0\r\nContent-Length: 60\r\n\r\n{smuggled}"),
        ),
        ("a list of lengths", format!("POST /version HTTP/1.1\r\n{rest}Content-Length: 0, 60\r\n\r\n{smuggled}")),
        ("a signed length", format!("POST /version HTTP/1.1\r\n{rest}Content-Length: +0\r\n\r\n{smuggled}")),
        (
            "unknown chunks",
            format!("POST /version HTTP/1.1\r\n{rest}Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n{smuggled}"),
        ),
        (
            "chunks that are not last",
            format!("POST /version HTTP/1.1\r\n{rest}Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n{smuggled}"),
        ),
        (
            "a space before the colon",
            format!("POST /version HTTP/1.1\r\n{rest}Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n{smuggled}"),
        ),
        (
            "chunks in an old version",
            format!("POST /version HTTP/1.0\r\n{rest}Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n{smuggled}"),
        ),
        ("a NUL in a path", format!("GET /api/v1/\0secrets HTTP/1.1\r\n{rest}\r\n")),
        ("a NUL in a header", format!("GET /version HTTP/1.1\r\n{rest}X: \0\r\n\r\n")),
        ("a path without end", format!("GET /{} HTTP/1.1\r\n{rest}\r\n", "a".repeat(1 << 20))),
        ("headers without end", format!("GET /version HTTP/1.1\r\n{rest}{}\r\n", "X: y\r\n".repeat(100_000))),
    ] {
        let answer = raw(https, text.as_bytes()).await;
        let refused = answer.is_empty() || answer.starts_with("HTTP/1.1 4");
        assert!(refused && answer.matches("HTTP/1.1").count() <= 1, "{what}: {answer:.300}");
        assert!(!answer.contains("SecretList"), "{what}: {answer:.300}");
    }
    for path in [
        "/api/v1/namespaces/default/configmaps/..%2fsecrets%2fkubus",
        "/api/v1/namespaces/default/configmaps/%2e%2e/secrets/kubus",
        "/api/v1/namespaces/default/configmaps//../secrets/kubus",
        "/api/v1/namespaces/default%2Fsecrets%2Fkubus",
        "/api/v1/namespaces/default/secrets/kubus%00",
        "/api/v1/namespaces/default/secrets/kubus%0d%0aX:%20y",
        "/api/v1/namespaces/default/secrets/%c0%ae%c0%ae",
        "/api/v1/namespaces/default/pods/kubus:80/../../secrets/kubus",
    ] {
        let answer = https.get(path).await;
        assert!(matches!(answer.code, 400 | 404), "{path}: {} {}", answer.code, answer.text());
    }
    let long = format!("{DEFAULT}/secrets/{}", "a".repeat(30_000));
    assert_eq!(https.get(&long).await.code, 404);
}

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The head of a request in HTTP/2, by the numbers that its headers have there.
fn head(method: u8, path: &str) -> Vec<u8> {
    let host = "localhost";
    [&[method, 0x87, 0x04, path.len() as u8], path.as_bytes(), &[0x01, host.len() as u8], host.as_bytes()].concat()
}

const GET: u8 = 0x82;
const POST: u8 = 0x83;
const HEADERS: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A connection after its greeting.
async fn http2(https: &Https) -> tokio_rustls::client::TlsStream<TcpStream> {
    let mut stream = https.over(Http::Two).tls().await.unwrap();
    stream.write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat()).await.unwrap();
    stream
}

/// Bodies that never end, and those that are more than they seem.
async fn bodies(https: &Https) {
    let maps = format!("{DEFAULT}/configmaps");
    // More requests than are in work at a time, all of them still sending: nobody has shown who they are.
    let nobody = https.showing(None);
    let mut slow = Vec::new();
    for _ in 0..3 {
        let mut stream = http2(&nobody).await;
        let start = |i: u32| frame(HEADERS, END_HEADERS, 2 * i + 1, &head(POST, &maps));
        stream.write_all(&(0..900).flat_map(start).collect::<Vec<u8>>()).await.unwrap();
        slow.push(stream);
    }
    let packed = |content: &[u8]| {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        std::io::Write::write_all(&mut packer, content).unwrap();
        packer.finish().unwrap()
    };
    let mut deep = json!(1);
    for _ in 0..100 {
        deep = json!({"a": deep});
    }
    for (what, headers, body, codes) in [
        ("packed", vec![JSON, "content-encoding: gzip"], packed(br#"{"metadata":{"name":"a"}}"#), 400..=415),
        ("a packed bomb", vec![JSON, "content-encoding: gzip"], packed(&vec![b' '; 100 << 20]), 400..=415),
        (
            "deep fields of no kind",
            vec![JSON],
            json!({"metadata": {"name": "a", "labels": deep}}).to_string().into(),
            400..=422,
        ),
        (
            "many fields",
            vec![JSON],
            format!(
                "{{\"data\":{{{}\"z\":\"\"}}}}",
                (0..200_000).map(|i| format!("\"{i}\":\"\",")).collect::<String>()
            )
            .into(),
            400..=422,
        ),
        ("lines that refer to each other", vec!["content-type: application/yaml"], aliases().into(), 400..=422),
        ("a kind's name of megabytes", vec![JSON], json!({"kind": "x".repeat(2 << 20)}).to_string().into(), 400..=422),
    ] {
        let answer = https.ask("POST", &maps, &headers, body).await;
        assert!(codes.contains(&answer.code), "{what}: {} {:.300}", answer.code, answer.text());
        assert!(answer.body.len() < 64 * 1024, "{what}: the refusal has {} bytes", answer.body.len());
    }
    // The gateway does not parse an expensive body of a client that is refused anyway, so its errors stay unseen.
    for body in [aliases(), format!("a: [{}", "1,".repeat(1 << 20))] {
        for (token, code) in [(None, 403), (Some("authorization: Bearer wrong"), 401)] {
            let headers: Vec<&str> = ["content-type: application/yaml"].into_iter().chain(token).collect();
            assert_eq!(nobody.ask("POST", &maps, &headers, body.clone()).await.code, code);
        }
    }
    // Without end.
    let mut stream = https.tls().await.unwrap();
    let head = format!("POST {maps} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let chunk = [b"100000\r\n".to_vec(), vec![b' '; 1 << 20], b"\r\n".to_vec()].concat();
    let mut sent = 0;
    while sent < 200 && matches!(tokio::time::timeout(LIMIT, stream.write_all(&chunk)).await, Ok(Ok(()))) {
        sent += 1;
    }
    assert!(sent < 100, "{sent} MiB were taken");
    drop(slow);
}

/// YAML whose size grows ninefold with each line.
fn aliases() -> String {
    let mut text = "metadata:\n  name: a\ndata:\n  a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for i in 1..12 {
        let items = vec![format!("*a{}", i - 1); 9].join(", ");
        text.push_str(&format!("  a{i}: &a{i} [{items}]\n"));
    }
    text
}

/// A name, and the bytes of each round.
type Flood<'a> = (&'a str, &'a dyn Fn(u32) -> Vec<u8>);

/// Frames that cost their sender little, sent without end by clients that read no answer.
async fn floods(cluster: &Cluster, https: &Https) {
    const FRAMES: u32 = 50_000;
    let before = cluster.memory_bytes("gateway-1");
    let get = head(GET, "/api/v1/pods");
    let opened = |i: u32| frame(HEADERS, END_HEADERS | END_STREAM, 2 * i + 1, &get);
    let reset = |i: u32| frame(3, 0, 2 * i + 1, &8_u32.to_be_bytes());
    let rounds: [Flood<'_>; 6] = [
        ("requests taken back at once", &|i| [opened(i), reset(i)].concat()),
        ("settings", &|_| frame(4, 0, 0, &[0, 4, 0, 0, 255, 255])),
        ("pings", &|_| frame(6, 0, 0, &[7; 8])),
        ("priorities", &|i| frame(2, 0, 2 * i + 1, &[0, 0, 0, 0, 1])),
        ("empty data", &|i| {
            if i == 0 { frame(HEADERS, END_HEADERS, 1, &head(POST, "/api/v1/pods")) } else { frame(0, 0, 1, &[]) }
        }),
        ("headers that go on", &|i| {
            if i == 0 { frame(HEADERS, 0, 1, &get) } else { frame(9, 0, 1, &[0x00, 1, b'x', 1, b'y'].repeat(20)) }
        }),
    ];
    let mut open = Vec::new();
    for (what, make) in rounds {
        let mut stream = http2(https).await;
        for start in (0..FRAMES).step_by(500) {
            let part: Vec<u8> = (start..start + 500).flat_map(make).collect();
            // Taken, refused, or not read any more: all of it is fine.
            if !matches!(tokio::time::timeout(STALL, stream.write_all(&part)).await, Ok(Ok(()))) {
                break;
            }
        }
        assert_eq!(https.get("/version").await.code, StatusCode::OK, "after a flood of {what}");
        open.push(stream);
    }
    let grown = cluster.memory_bytes("gateway-1").saturating_sub(before);
    assert!(grown < 300 << 20, "the gateway has grown by {grown} bytes");
}

/// Connections that do nothing, more than the gateway has places for.
async fn idlers(cluster: &Cluster, https: &Https) {
    const PLACES: usize = 50;
    // In place of the second gateway one with few places.
    cluster.signal("gateway-2", nix::sys::signal::Signal::SIGKILL);
    let file = |name: &str| cluster.home().join(name).display().to_string();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let mut gateway = Command::new(program("kubus-gateway"))
        .args(["--credentials", &file("credentials/gateway-2.json"), "--listen", &format!("127.0.0.1:{port}")])
        .args(["--authority", &file("pki/ca.crt"), "--authority-key", &file("pki/ca.key")])
        .args(["--certificate", &file("pki/gateway-2.crt"), "--key", &file("pki/gateway-2.key")])
        .args(["--connections", &PLACES.to_string()])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let small = https.at(port);
    let deadline = Instant::now() + LIMIT;
    while small.tls().await.is_err() || small.get("/readyz").await.code != 200 {
        assert!(Instant::now() < deadline, "the gateway is not ready");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut watch = small.watch(&format!("{DEFAULT}/secrets?watch=true"), &[]).await;
    let mut idle = Vec::new();
    for round in 0..4 * PLACES {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // Some begin a handshake, or a request, and go no further.
        match round % 3 {
            0 => stream.write_all(&[0x16, 3, 1]).await.unwrap(),
            1 => {
                let mut stream = small.tls().await.unwrap();
                stream.write_all(b"GET /version HTTP/1.1\r\nX: ").await.unwrap();
                idle.push(Box::new(stream) as Box<dyn std::any::Any + Send>);
            }
            _ => {}
        }
        idle.push(Box::new(stream));
    }
    assert_eq!(small.get(&format!("{DEFAULT}/pods")).await.code, 200, "there is a place for who has something to do");
    // Who is at work keeps theirs.
    https.create(&format!("{DEFAULT}/secrets"), &json!({"metadata": {"name": "late"}})).await;
    while watch.next().await.expect("the watch goes on")["object"]["metadata"]["name"] != "late" {}
    drop(idle);
    gateway.kill().unwrap();
    gateway.wait().unwrap();
    // The first gateway has places for thousands.
    let many: Vec<_> = (0..2_000).map(|_| std::net::TcpStream::connect(("127.0.0.1", https.port)).unwrap()).collect();
    assert_eq!(https.get("/version").await.code, 200);
    drop(many);
}

/// A client of SPDY, as kubectl was up to 1.30, that is killed while the process it started does not read its input:
/// the stream ends once the input has stalled. Returns the wait for that.
async fn a_killed_client(https: &Https) -> impl Future<Output = ()> {
    let [node, _] = NODES;
    let streams = move || async move {
        let text = https.get(&format!("/metrics/node:{node}")).await.text();
        let line = text.lines().find_map(|line| line.strip_prefix("kubus_node_streams "));
        line.and_then(|count| count.parse::<u64>().ok()).unwrap_or_else(|| panic!("no count of streams in\n{text}"))
    };
    assert_eq!(streams().await, 0);
    let mut stream = https.tls().await.unwrap();
    let query = "command=sleep&command=infinity&stdin=true&stdout=true";
    let head = format!(
        "POST {DEFAULT}/pods/{node}/exec?{query} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\n\
         Upgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: v4.channel.k8s.io\r\nContent-Length: 0\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = BytesMut::new();
    while !answer.windows(4).any(|end| end == b"\r\n\r\n") {
        assert!(stream.read_buf(&mut answer).await.unwrap() > 0, "{answer:?}");
    }
    assert!(answer.starts_with(b"HTTP/1.1 101"), "{answer:?}");
    let (mut encoder, mut bytes) = (Encoder::default(), BytesMut::new());
    for (stream, kind) in [(1, "error"), (3, "stdin"), (5, "stdout")] {
        let headers = Headers::new(&[("streamType", kind)]);
        encoder.encode(&Frame::SynStream { stream, fin: false, unidirectional: false, headers }, &mut bytes).unwrap();
    }
    // Input until nobody takes any more.
    let data = Bytes::from(vec![b'x'; 16 * 1024]);
    while matches!(tokio::time::timeout(STALL, stream.write_all(&bytes.split())).await, Ok(sent) if sent.is_ok()) {
        encoder.encode(&Frame::Data { stream: 3, fin: false, data: data.clone() }, &mut bytes).unwrap();
    }
    assert_eq!(streams().await, 1);
    drop(stream);
    async move {
        let deadline = Instant::now() + LIMIT;
        while streams().await > 0 {
            assert!(Instant::now() < deadline, "the stream outlives its client");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
