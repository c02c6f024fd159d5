//! Sends requests through the proxy to test backends, and checks routing, retries and forwarded headers.
#![allow(clippy::unwrap_used)]

mod dead_host;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{Method, Request, Response, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use kubus_http::ConnectionLimit;
use kubus_ingress::listener::Listener;
use kubus_ingress::metrics::Metrics;
use kubus_ingress::proxy::Proxy;
use kubus_ingress::record::Recorder;
use kubus_ingress::settings::{BackendProtocol, Settings, TlsRedirect};
use kubus_ingress::table::{PathKind, Route, Table};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A backend that echoes the request.
async fn pod() -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = socket.accept().await {
            let serving = auto::Builder::new(TokioExecutor::new());
            tokio::spawn(async move { serving.serve_connection(TokioIo::new(stream), service_fn(tell)).await.is_ok() });
        }
    });
    address
}

async fn tell(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("-").to_owned();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let host = head.uri.authority().map_or_else(|| header("host"), ToString::to_string);
    assert_eq!(host, header("x-forwarded-host"), "a pod may choose by the name that it is asked for");
    let text = format!(
        "{} {} {:?} {} {} {}",
        head.method,
        head.uri.path_and_query().unwrap(),
        head.version,
        header("x-forwarded-for"),
        header("x-forwarded-host"),
        String::from_utf8_lossy(&body)
    );
    Ok(Response::new(Full::new(text.into())))
}

/// A backend that counts requests and closes the connection without responding.
async fn broken_pod(asked: Arc<AtomicUsize>) -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = socket.accept().await {
            let _ = stream.read(&mut [0; 1_024]).await;
            asked.fetch_add(1, Ordering::Relaxed);
        }
    });
    address
}

/// An address with no listener.
async fn unreachable_backend() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
}

struct Front {
    address: SocketAddr,
    client: Client<HttpConnector, Full<Bytes>>,
    client2: Client<HttpConnector, Full<Bytes>>,
    metrics: Arc<Metrics>,
    _open: watch::Sender<bool>,
}

impl Front {
    /// Starts a proxy with these routes.
    async fn new(routes: Vec<(&str, Vec<SocketAddr>, Settings)>) -> Self {
        let mut table = Table { ingresses: 1, ..Table::default() };
        for (path, backends, settings) in routes {
            let route = Route { service: "web:80".into(), backends, settings, ..Route::default() };
            table.anywhere.add(path, PathKind::Prefix, Arc::new(route));
        }
        let metrics = Arc::new(Metrics::new(None));
        let records = Recorder { metrics: metrics.clone(), log: None };
        let table = Arc::new(ArcSwap::from_pointee(table));
        let proxy = Proxy::new(table, records, 8_443, CancellationToken::new(), Default::default(), Default::default());
        let address = unreachable_backend().await;
        let (open, is_open) = watch::channel(true);
        let places = Arc::new(ConnectionLimit::new(100));
        tokio::spawn(Listener { address, tls: None, proxy, places, connections: TaskTracker::new() }.run(is_open));
        while TcpStream::connect(address).await.is_err() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        #[expect(clippy::disallowed_methods, reason = "it stands for a user's client")]
        let client = |is_http2| Client::builder(TokioExecutor::new()).http2_only(is_http2).build(HttpConnector::new());
        Self { address, client: client(false), client2: client(true), metrics, _open: open }
    }

    async fn ask(&self, method: Method, path: &str, version: Version, body: &'static str) -> (u16, String) {
        let request = Request::builder().method(method).version(version).uri(format!("http://{}{path}", self.address));
        let client = if version == Version::HTTP_2 { &self.client2 } else { &self.client };
        let answer = client.request(request.body(Full::from(body)).unwrap()).await.unwrap();
        let code = answer.status().as_u16();
        let location = answer.headers().get("location").map(|location| location.to_str().unwrap().to_owned());
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        (code, location.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned()))
    }
}

#[tokio::test]
async fn each_method_works_over_both_http_versions() {
    let front = Front::new(vec![("/pod", vec![pod().await], Settings::default())]).await;
    for method in ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            for (path, expected) in [("/pod", 200), ("/absent", 404)] {
                let (code, body) = front.ask(method.parse().unwrap(), path, version, "").await;
                assert_eq!((code, body.is_empty()), (expected, method == "HEAD"), "{method} {path} {version:?}");
            }
        }
    }
}

#[tokio::test]
async fn requests_reach_pods_as_they_were_sent() {
    let usual = Settings::default();
    let front = Front::new(vec![
        ("/one", vec![pod().await], usual.clone()),
        ("/two", vec![pod().await], Settings { speech: Some(BackendProtocol::Http2), ..usual.clone() }),
        ("/safe", vec![pod().await], Settings { to_tls: TlsRedirect::Always, ..usual.clone() }),
        ("/nobody", vec![], usual),
    ])
    .await;
    let host = front.address;
    for (method, path, version, body, expected) in [
        (Method::GET, "/one/a?b=c", Version::HTTP_11, "", (200, format!("GET /one/a?b=c HTTP/1.1 127.0.0.1 {host} "))),
        (Method::POST, "/one", Version::HTTP_2, "abc", (200, format!("POST /one HTTP/1.1 127.0.0.1 {host} abc"))),
        (Method::POST, "/two", Version::HTTP_11, "abc", (200, format!("POST /two HTTP/2.0 127.0.0.1 {host} abc"))),
        (Method::GET, "/two", Version::HTTP_2, "", (200, format!("GET /two HTTP/2.0 127.0.0.1 {host} "))),
        (Method::GET, "/safe?x", Version::HTTP_11, "", (308, "https://127.0.0.1:8443/safe?x".to_owned())),
        (Method::GET, "/nobody", Version::HTTP_11, "", (503, "503 no pod is ready\n".to_owned())),
        (Method::GET, "/", Version::HTTP_11, "", (404, "default backend - 404\n".to_owned())),
    ] {
        assert_eq!(front.ask(method, path, version, body).await, expected);
    }
}

#[tokio::test]
async fn a_failed_request_is_retried_on_another_pod() {
    let asked = Arc::new(AtomicUsize::new(0));
    let (good, broken) = (pod().await, broken_pod(asked.clone()).await);
    let gone = [unreachable_backend().await, unreachable_backend().await, good];
    let usual = Settings::default();
    let front = Front::new(vec![
        ("/gone", gone.to_vec(), usual.clone()),
        ("/broken", vec![broken, good], usual.clone()),
        ("/late", vec![silent().await], Settings { answer_limit: Duration::from_millis(50), ..usual }),
    ])
    .await;
    // No backend received these requests, so any method can be retried.
    for _ in 0..9 {
        assert_eq!(front.ask(Method::POST, "/gone", Version::HTTP_11, "abc").await.0, 200);
    }
    // A backend received these requests, so only idempotent methods are retried.
    while asked.load(Ordering::Relaxed) < 5 {
        assert_eq!(front.ask(Method::GET, "/broken", Version::HTTP_11, "").await.0, 200);
    }
    let mut codes = Vec::new();
    while !codes.contains(&502) {
        codes.push(front.ask(Method::POST, "/broken", Version::HTTP_11, "abc").await.0);
    }
    assert!(codes.iter().all(|code| [200, 502].contains(code)), "{codes:?}");
    assert_eq!(front.ask(Method::GET, "/late", Version::HTTP_11, "").await.0, 504);
}

#[tokio::test]
async fn the_retry_metric_counts_the_attempts_after_the_first() {
    let asked = Arc::new(AtomicUsize::new(0));
    let front = Front::new(vec![("/", vec![broken_pod(asked.clone()).await], Settings::default())]).await;
    assert_eq!(front.ask(Method::GET, "/", Version::HTTP_11, "").await.0, 502);
    assert_eq!((asked.load(Ordering::Relaxed), front.metrics.retries.get()), (3, 2));
}

/// A backend that never responds.
async fn silent() -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((stream, _)) = socket.accept().await {
            held.push(stream);
        }
    });
    address
}

#[tokio::test]
async fn a_connection_changes_its_protocol() {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = socket.accept().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        assert!(String::from_utf8_lossy(&head).contains("upgrade: echo\r\n"));
        stream.write_all(b"HTTP/1.1 101 Go\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nhello").await.unwrap();
        let (mut from, mut to) = stream.split();
        tokio::io::copy(&mut from, &mut to).await.unwrap();
    });
    let front = Front::new(vec![("/", vec![address], Settings::default())]).await;
    let mut stream = TcpStream::connect(front.address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n").await.unwrap();
    let mut heard = Vec::new();
    while !heard.ends_with(b"\r\n\r\nhello") {
        heard.push(stream.read_u8().await.unwrap());
    }
    assert!(heard.starts_with(b"HTTP/1.1 101 "));
    stream.write_all(b"echo").await.unwrap();
    let mut echo = [0; 4];
    stream.read_exact(&mut echo).await.unwrap();
    assert_eq!(&echo, b"echo");
    stream.shutdown().await.unwrap();
    assert_eq!(stream.read(&mut echo).await.unwrap(), 0, "the end is passed on too");
}

/// A backend that responds to each request with the next of `responses`, and counts its connections.
async fn scripted_pod(responses: Vec<String>, connections: Arc<AtomicUsize>) -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut responses = responses.into_iter();
        while let Ok((mut stream, _)) = socket.accept().await {
            connections.fetch_add(1, Ordering::Relaxed);
            while stream.read(&mut [0; 4_096]).await.is_ok_and(|count| count > 0) {
                // An empty response closes the connection.
                let Some(response) = responses.next().filter(|response| !response.is_empty()) else { break };
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    address
}

#[tokio::test]
async fn a_backend_connection_is_reused_only_after_a_complete_response() {
    let large = "x".repeat(3 << 20);
    let plain = |body: &str| format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nb\r\n1\r\nc\r\n0\r\n\r\n".to_owned();
    let head = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n".to_owned();
    let closing = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 1\r\n\r\nf".to_owned();
    // Each request's method, the backend's responses to it, the expected body, and the connections so far.
    let steps = [
        (Method::GET, vec![plain("a")], "a", 1),
        (Method::GET, vec![chunked], "bc", 1),
        (Method::HEAD, vec![head], "", 1),
        (Method::GET, vec![plain(&large)], &large, 1),
        (Method::GET, vec![plain("d") + &plain("for another client")], "d", 1),
        (Method::GET, vec![plain("e")], "e", 2),
        (Method::GET, vec![String::new(), closing], "f", 3),
        (Method::GET, vec![plain("g")], "g", 4),
    ];
    let connections = Arc::new(AtomicUsize::new(0));
    let pod = scripted_pod(steps.iter().flat_map(|step| step.1.clone()).collect(), connections.clone()).await;
    let front = Front::new(vec![("/", vec![pod], Settings::default())]).await;
    for (number, (method, _, body, count)) in steps.into_iter().enumerate() {
        assert!(front.ask(method, "/", Version::HTTP_11, "").await == (200, body.to_owned()), "request {number}");
        assert_eq!(connections.load(Ordering::Relaxed), count, "request {number}");
    }
    assert_eq!(front.metrics.retries.get(), 0, "a closed idle connection is not a failed backend");
}

#[tokio::test]
async fn endless_headers_and_unrequested_upgrades_are_refused() {
    let endless = format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(800 << 10));
    let two_lengths = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nok!".to_owned();
    for response in [endless, two_lengths, "HTTP/1.1 101 Switching Protocols\r\n\r\n".to_owned()] {
        let pod = scripted_pod(vec![response], Arc::default()).await;
        let front = Front::new(vec![("/", vec![pod], Settings::default())]).await;
        assert_eq!(front.ask(Method::POST, "/", Version::HTTP_11, "").await.0, 502);
    }
}

#[tokio::test]
async fn a_chunked_response_loses_its_content_length() {
    let response = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
    let pod = scripted_pod(vec![response.to_owned()], Arc::default()).await;
    let front = Front::new(vec![("/", vec![pod], Settings::default())]).await;
    assert_eq!(front.ask(Method::GET, "/", Version::HTTP_11, "").await, (200, "ok".to_owned()));
}

#[tokio::test]
async fn abandoned_upload_is_no_server_error() {
    let front = Front::new(vec![("/", vec![pod().await], Settings::default())]).await;
    let mut client = TcpStream::connect(front.address).await.unwrap();
    client.write_all(b"POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 9\r\n\r\nabc").await.unwrap();
    client.shutdown().await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
}

/// A backend that responds to the first request of each connection, and closes it after reading the second.
async fn pod_that_fails_on_reuse(requests: Arc<AtomicUsize>) -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = socket.accept().await {
            for response in ["HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", ""] {
                // The proxy has closed the connection, which is no request.
                if stream.read(&mut [0; 4_096]).await.unwrap() == 0 {
                    break;
                }
                requests.fetch_add(1, Ordering::Relaxed);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    address
}

#[tokio::test]
async fn a_post_is_not_repeated_when_a_reused_connection_fails() {
    for (method, code, attempts) in [(Method::POST, 502, 1), (Method::PUT, 200, 2)] {
        let requests = Arc::new(AtomicUsize::new(0));
        let front =
            Front::new(vec![("/", vec![pod_that_fails_on_reuse(requests.clone()).await], Settings::default())]).await;
        assert_eq!(front.ask(Method::GET, "/", Version::HTTP_11, "").await.0, 200);
        assert_eq!(front.ask(method.clone(), "/", Version::HTTP_11, "order").await.0, code, "{method}");
        assert_eq!(requests.load(Ordering::Relaxed), 1 + attempts, "{method}");
    }
}
