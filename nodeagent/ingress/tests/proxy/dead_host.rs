//! Backends whose host loses power, and live ones that must not be mistaken for them.

use super::*;
use futures::future::join_all;
use http_body::Frame;
use http_body_util::StreamBody;
use socket2::{SockFilter, SockRef, Socket};
use std::sync::Mutex;
use tokio::time::{sleep, timeout};

/// Shorter than the response timeout and the HTTP/2 pings, which would also end a request.
const DEADLINE: Duration = Duration::from_secs(25);
/// Longer than a host may be silent.
const PAUSE: Duration = Duration::from_secs(6);
/// A backend that drops packets before its response is acknowledged retransmits it, which a dead host would not.
const DELAYED_ACK: Duration = Duration::from_millis(500);

/// Makes the kernel drop every packet for `socket`, without a reply.
fn drop_packets(socket: &Socket) {
    const RETURN: u16 = 6;
    socket.attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)]).unwrap();
}

/// A backend that responds with `host`.
struct Host {
    address: SocketAddr,
    /// The listener, then its connections.
    sockets: Arc<Mutex<Vec<Socket>>>,
}

impl Host {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let sockets = Arc::new(Mutex::new(vec![SockRef::from(&listener).try_clone().unwrap()]));
        let accepted = sockets.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                accepted.lock().unwrap().push(SockRef::from(&stream).try_clone().unwrap());
                let service = service_fn(|_| async { Ok::<_, Infallible>(Response::new(Full::<Bytes>::from("host"))) });
                let server = auto::Builder::new(TokioExecutor::new());
                tokio::spawn(async move { server.serve_connection(TokioIo::new(stream), service).await.is_ok() });
            }
        });
        Self { address, sockets }
    }

    async fn power_off(&self) {
        sleep(DELAYED_ACK).await;
        self.sockets.lock().unwrap().iter().for_each(drop_packets);
    }

    fn power_on(&self) {
        self.sockets.lock().unwrap().iter().for_each(|socket| socket.detach_filter().unwrap());
    }

    async fn wait_for_response(&self, front: &Front) {
        while front.ask(Method::GET, "/", Version::HTTP_11, "").await.1 != "host" {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

async fn with_both_protocols(test: impl AsyncFn(Settings)) {
    let settings = [BackendProtocol::Http1, BackendProtocol::Http2]
        .map(|protocol| Settings { speech: Some(protocol), ..Settings::default() });
    timeout(DEADLINE, join_all(settings.map(|settings| test(settings)))).await.unwrap();
}

#[tokio::test]
async fn gets_leave_a_dead_host_until_it_accepts_connections() {
    with_both_protocols(async |settings| {
        let host = Host::start().await;
        let front = Front::new(vec![("/", vec![host.address, pod().await], settings)]).await;
        host.wait_for_response(&front).await;
        host.power_off().await;
        while front.metrics.retries.get() == 0 {
            assert_eq!(front.ask(Method::GET, "/", Version::HTTP_11, "").await.0, 200);
        }
        let retries = front.metrics.retries.get();
        for _ in 0..20 {
            assert_eq!(front.ask(Method::POST, "/", Version::HTTP_11, "order").await.0, 200);
        }
        assert_eq!(front.metrics.retries.get(), retries, "no request went to the dead host");
        host.power_on();
        host.wait_for_response(&front).await;
    })
    .await;
}

#[tokio::test]
async fn post_to_a_dead_host_fails_with_502() {
    with_both_protocols(async |settings| {
        let host = Host::start().await;
        let front = Front::new(vec![("/", vec![host.address], settings)]).await;
        host.wait_for_response(&front).await;
        host.power_off().await;
        assert_eq!(front.ask(Method::POST, "/", Version::HTTP_11, "order").await.0, 502);
    })
    .await;
}

#[tokio::test]
async fn requests_do_not_queue_to_connect_to_a_dead_host() {
    with_both_protocols(async |settings| {
        let host = Host::start().await;
        host.power_off().await;
        let front = Front::new(vec![("/", vec![host.address], settings)]).await;
        let responses = join_all((0..30).map(|_| front.ask(Method::GET, "/", Version::HTTP_11, ""))).await;
        assert!(responses.iter().all(|(code, _)| *code == 502), "{responses:?}");
    })
    .await;
}

#[tokio::test]
async fn request_waits_for_only_one_of_several_dead_backends() {
    with_both_protocols(async |settings| {
        let hosts = join_all((0..6).map(|_| Host::start())).await;
        join_all(hosts.iter().map(Host::power_off)).await;
        let backends = hosts.iter().map(|host| host.address).chain([pod().await]).collect();
        let front = Front::new(vec![("/", backends, settings)]).await;
        let responses = join_all((0..20).map(|_| front.ask(Method::POST, "/", Version::HTTP_11, "order"))).await;
        assert!(responses.iter().all(|(code, _)| *code == 200), "{responses:?}");
        assert!(front.metrics.retries.get() <= 20, "each request is retried at most once");
    })
    .await;
}

#[tokio::test]
async fn small_put_to_a_dead_host_is_sent_to_another() {
    with_both_protocols(async |settings| {
        let host = Host::start().await;
        let front = Front::new(vec![("/", vec![host.address, pod().await], settings)]).await;
        host.wait_for_response(&front).await;
        host.power_off().await;
        while front.metrics.retries.get() == 0 {
            let (code, text) = front.ask(Method::PUT, "/", Version::HTTP_11, "content").await;
            assert!(code == 200 && text.ends_with(" content"), "{code} {text}");
        }
    })
    .await;
}

#[tokio::test]
async fn quiet_grpc_stream_from_a_dead_host_is_reset() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = Settings { speech: Some(BackendProtocol::Http2), ..Settings::default() };
    let front = Front::new(vec![("/", vec![listener.local_addr().unwrap()], settings)]).await;
    let backend = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let socket = SockRef::from(&stream).try_clone().unwrap();
        let endless = || StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Infallible>>());
        let service = service_fn(move |_| async move { Ok::<_, Infallible>(Response::new(endless())) });
        let server = auto::Builder::new(TokioExecutor::new());
        tokio::spawn(async move { server.serve_connection(TokioIo::new(stream), service).await.is_ok() });
        socket
    });
    let request = Request::post(format!("http://{}/a.Service/Watch", front.address)).version(Version::HTTP_2);
    let request = request.header("content-type", "application/grpc").body(Full::from("message")).unwrap();
    let response = front.client2.request(request).await.unwrap();
    let socket = backend.await.unwrap();
    sleep(DELAYED_ACK).await;
    drop_packets(&socket);
    assert!(timeout(DEADLINE, response.collect()).await.unwrap().is_err());
}

#[tokio::test]
async fn stalled_upload_to_a_dead_host_fails_with_502() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let front = Front::new(vec![("/", vec![listener.local_addr().unwrap()], Settings::default())]).await;
    let mut client = TcpStream::connect(front.address).await.unwrap();
    // More than the backend's receive window, and less than the buffers in front of it.
    let body = vec![0; 512 << 10];
    client
        .write_all(format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes())
        .await
        .unwrap();
    client.write_all(&body).await.unwrap();
    let _upload = listener.accept().await.unwrap();
    // The upload's own socket keeps its state, as when the next window probe is minutes away.
    let (sentinel, _) = timeout(DEADLINE, listener.accept()).await.unwrap().unwrap();
    drop_packets(&SockRef::from(&sentinel));
    assert!(timeout(DEADLINE, read_head(&mut client)).await.unwrap().starts_with("HTTP/1.1 502 "));
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

#[tokio::test]
async fn idle_upgraded_connection_to_a_dead_host_is_closed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let front = Front::new(vec![("/", vec![listener.local_addr().unwrap()], Settings::default())]).await;
    let mut client = TcpStream::connect(front.address).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n").await.unwrap();
    let (mut backend, _) = listener.accept().await.unwrap();
    read_head(&mut backend).await;
    backend.write_all(b"HTTP/1.1 101 Go\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n").await.unwrap();
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 101 "));
    sleep(DELAYED_ACK).await;
    drop_packets(&SockRef::from(&backend));
    assert!(timeout(DEADLINE, client.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn terminating_backend_may_pause_before_reading_and_before_responding() {
    // More than the socket buffers hold, so that the receive window closes.
    let mut body = vec![0; 16 << 20];
    let request =
        [format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes(), &body].concat();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let front = Front::new(vec![("/", vec![listener.local_addr().unwrap()], Settings::default())]).await;
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        drop(listener);
        read_head(&mut stream).await;
        sleep(PAUSE).await;
        stream.read_exact(&mut body).await.unwrap();
        sleep(PAUSE).await;
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    });
    let mut client = TcpStream::connect(front.address).await.unwrap();
    client.write_all(&request).await.unwrap();
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 204 "));
}
