//! The HTTP listener on loopback for one run of restic. A secret in the path keeps other local processes out.
//! <https://restic.readthedocs.io/en/stable/100_references.html#rest-backend>

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The largest file of a repository. restic's packs have 16 MiB, unless one directory's listing is larger.
pub const BODY_LIMIT_BYTES: u64 = 128 << 20;
const CONNECTIONS_LIMIT: usize = 32;
/// Bodies have no timeout: restic reads a pack only as fast as it can use it, and every connection ends with its run.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The media type of a listing with sizes.
const LISTING_TYPE: &str = "application/vnd.x.restic.rest.v2";

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Request {
    pub method: String,
    /// Below the repository, without a query.
    pub path: String,
    /// The first and the last byte that are wanted.
    pub range: Option<(u64, Option<u64>)>,
    #[serde(skip)]
    pub body: Vec<u8>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Response {
    pub status: u16,
    /// For `HEAD`, the file's size.
    pub size: Option<u64>,
    #[serde(skip)]
    pub body: Vec<u8>,
}

impl Response {
    pub fn empty(status: u16) -> Self {
        Self { status, ..Self::default() }
    }
}

type Exchange = (Request, oneshot::Sender<Response>);

/// Runs `client` with the listener's URL, and with a check that fails once it should stop. `respond` gets its requests one at a
/// time, on this thread.
pub fn serve<T: Send>(
    client: impl FnOnce(&str, &(dyn Fn() -> io::Result<()> + Sync)) -> T + Send,
    mut respond: impl FnMut(Request) -> anyhow::Result<Response>,
) -> anyhow::Result<T> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let prefix = &format!("/{}/", uuid::Uuid::new_v4().simple());
    let is_over = &AtomicBool::new(false);
    // Each connection has at most one request in it.
    let (sender, exchanges) = mpsc::channel::<Exchange>();
    let (running, ended) = oneshot::channel::<()>();
    std::thread::scope(|scope| {
        let server = scope.spawn(move || accept(listener, prefix, &sender, ended));
        let client = scope.spawn(move || {
            let _running = running;
            let check = || if is_over.load(Ordering::SeqCst) { Err(io::Error::other("stopped")) } else { Ok(()) };
            client(&format!("http://{address}{prefix}"), &check)
        });
        let served = exchanges
            .into_iter()
            .try_for_each(|(request, reply)| respond(request).map(|response| _ = reply.send(response)));
        is_over.store(true, Ordering::SeqCst);
        let result = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        server.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        served.map(|()| result)
    })
}

/// Serves connections until the sender of `ended` is dropped.
fn accept(
    listener: TcpListener,
    prefix: &str,
    exchanges: &mpsc::Sender<Exchange>,
    ended: oneshot::Receiver<()>,
) -> io::Result<()> {
    let mut server = http1::Builder::new();
    // An idle connection's timeout would race with its next request. With `half_close`, a request that restic has given up
    // counts against the limit for as long as it is queued.
    server.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).keep_alive(false).half_close(true);
    let service = service_fn(|request| handle(request, prefix, exchanges));
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let connections = futures::stream::poll_fn(|context| listener.poll_accept(context).map(Some));
        let serving = connections.for_each_concurrent(CONNECTIONS_LIMIT, async |accepted| {
            // restic repeats a request whose connection fails.
            if let Ok((stream, _)) = accepted {
                _ = server.serve_connection(TokioIo::new(stream), &service).await;
            }
        });
        tokio::select! {
            () = serving => {}
            _ = ended => {}
        }
        Ok(())
    })
}

/// An error closes the connection.
async fn handle(
    request: http::Request<Incoming>,
    prefix: &str,
    exchanges: &mpsc::Sender<Exchange>,
) -> anyhow::Result<http::Response<Full<Bytes>>> {
    let request = match read(request, prefix).await {
        Ok(request) => request,
        Err(status) => return Ok(http::Response::builder().status(status).body(Full::default())?),
    };
    let content_type = if request.path.ends_with('/') { LISTING_TYPE } else { "application/octet-stream" };
    let range = request.range;
    let (reply, replied) = oneshot::channel();
    exchanges.send((request, reply))?;
    let Response { status, size, body } = replied.await?;

    let length = body.len() as u64;
    let head = http::Response::builder()
        .header(header::CONTENT_TYPE, content_type)
        .header(header::CONTENT_LENGTH, size.unwrap_or(length));
    let head = match range.filter(|_| status == StatusCode::OK) {
        // restic asks for a whole file in this way, also for an empty one.
        None | Some((0, None)) => head.status(status),
        Some(_) if length == 0 => head.status(StatusCode::RANGE_NOT_SATISFIABLE),
        Some((first, _)) => head
            .status(StatusCode::PARTIAL_CONTENT)
            .header(header::CONTENT_RANGE, format!("bytes {first}-{}/*", first.saturating_add(length - 1))),
    };
    Ok(head.body(body.into())?)
}

/// Reads no body of a request that lacks the secret.
async fn read(request: http::Request<Incoming>, prefix: &str) -> Result<Request, StatusCode> {
    let (head, mut incoming) = request.into_parts();
    let path = head.uri.path().strip_prefix(prefix).ok_or(StatusCode::FORBIDDEN)?.to_owned();
    let range = head.headers.get(header::RANGE).filter(|_| head.method == Method::GET);
    let range = range.map(|range| parse_range(range).ok_or(StatusCode::RANGE_NOT_SATISFIABLE)).transpose()?;
    let announced_bytes = incoming.size_hint().lower();
    if announced_bytes > BODY_LIMIT_BYTES {
        return Err(StatusCode::PAYLOAD_TOO_LARGE);
    }
    let mut body = Vec::with_capacity(announced_bytes as usize);
    while let Some(frame) = incoming.frame().await {
        let data = frame.map_err(|_| StatusCode::BAD_REQUEST)?.into_data().unwrap_or_default();
        if (body.len() + data.len()) as u64 > BODY_LIMIT_BYTES {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        body.extend_from_slice(&data);
    }
    Ok(Request { method: head.method.to_string(), path, range, body })
}

/// Only `bytes=FIRST-` and `bytes=FIRST-LAST`.
fn parse_range(range: &HeaderValue) -> Option<(u64, Option<u64>)> {
    let (first, last) = range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    let first = first.parse().ok()?;
    if last.is_empty() {
        return Some((first, None));
    }
    last.parse().ok().filter(|last| *last >= first).map(|last| (first, Some(last)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::{Shutdown, TcpStream};

    /// Returns the response, and the body that reached the repository. `~` stands for the secret, and `|` for a line's end.
    fn exchange(request: &str) -> (String, Option<Vec<u8>>) {
        let mut received = None;
        let response = serve(
            |url, _| {
                let (address, secret) = url.trim_start_matches("http://").split_once('/').expect("a path");
                let mut stream = TcpStream::connect(address)?;
                stream.write_all(request.replace("~/", secret).replace('|', "\r\n").as_bytes())?;
                stream.shutdown(Shutdown::Write)?;
                io::read_to_string(stream)
            },
            |request| {
                received = Some(request.body);
                let size = (request.method == "HEAD").then_some(155);
                Ok(Response { status: 200, size, body: if size.is_some() { Vec::new() } else { b"abc".into() } })
            },
        );
        (response.expect("served").expect("a response"), received)
    }

    #[test]
    fn only_a_whole_request_with_the_secret_is_passed_on_in_any_framing() {
        for (request, expected, body) in [
            ("POST /~/?create=true HTTP/1.1|Transfer-Encoding: chunked||0||", "200 OK", Some("")),
            ("POST /~/data/a HTTP/1.1|Transfer-Encoding: chunked||1;x=y|a|2|bc|0|Sum: 1||", "200 OK", Some("abc")),
            ("POST /~/data/a HTTP/1.1|Expect: 100-continue|Content-Length: 1||a", "100 Continue", Some("a")),
            ("HEAD /~/config HTTP/1.1||", "content-length: 155", Some("")),
            ("GET /~/keys/ HTTP/1.1||", LISTING_TYPE, Some("")),
            ("GET /~/data/a HTTP/1.1|Range: bytes=0-||", "200 OK", Some("")),
            ("GET /~/data/a HTTP/1.1|Range: bytes=5-||", "content-range: bytes 5-7/*", Some("")),
            ("GET /~/data/a HTTP/1.1|Range: bytes=5-4||", "416 Range", None),
            ("GET /guess/config HTTP/1.1||", "403 Forbidden", None),
            ("POST /~/data/a HTTP/1.1|Content-Length: 999999999||", "1.1 413", None),
            ("POST /~/data/a HTTP/1.1|Content-Length: 2||a", "400 Bad", None),
            ("POST /~/data/a HTTP/1.1|Transfer-Encoding: chunked||1|a|", "400 Bad", None),
        ] {
            let (response, received) = exchange(request);
            assert!(response.contains(expected), "{request}: {response}");
            assert_eq!(received.as_deref(), body.map(str::as_bytes), "{request}");
        }
    }
}
