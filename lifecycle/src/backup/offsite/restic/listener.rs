//! The HTTP listener on loopback for one run of restic. A secret in the path keeps other local processes out.
//! <https://restic.readthedocs.io/en/stable/100_references.html#rest-backend>

use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;

/// The largest file of a repository. restic's packs have 16 MiB, unless one directory's listing is larger.
pub const BODY_LIMIT_BYTES: u64 = 128 << 20;
const HEAD_LIMIT_BYTES: u64 = 8 << 10;
const HEADERS_LIMIT: usize = 32;
const CONNECTIONS_LIMIT: usize = 32;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// restic reads a pack only as fast as it can use it.
const BODY_TIMEOUT: Duration = Duration::from_secs(60 * 60);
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

type Exchange = (Request, mpsc::Sender<Response>);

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
    let connections = &AtomicUsize::new(0);
    let (sender, exchanges) = mpsc::sync_channel::<Exchange>(0);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for stream in listener.incoming().take_while(|_| !is_over.load(Ordering::SeqCst)).flatten() {
                if connections.load(Ordering::SeqCst) < CONNECTIONS_LIMIT {
                    connections.fetch_add(1, Ordering::SeqCst);
                    let sender = sender.clone();
                    scope.spawn(move || {
                        // restic repeats a request whose connection fails.
                        _ = handle(stream, prefix, &sender);
                        connections.fetch_sub(1, Ordering::SeqCst);
                    });
                }
            }
        });
        let client = scope.spawn(move || {
            let check = || if is_over.load(Ordering::SeqCst) { Err(io::Error::other("stopped")) } else { Ok(()) };
            let result = client(&format!("http://{address}{prefix}"), &check);
            is_over.store(true, Ordering::SeqCst);
            // Wakes the loop above.
            _ = TcpStream::connect(address);
            result
        });
        let served = exchanges
            .into_iter()
            .try_for_each(|(request, reply)| respond(request).map(|response| _ = reply.send(response)));
        is_over.store(true, Ordering::SeqCst);
        let result = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        served.map(|()| result)
    })
}

/// Serves the one request of a connection.
fn handle(stream: TcpStream, prefix: &str, exchanges: &mpsc::SyncSender<Exchange>) -> io::Result<()> {
    stream.set_read_timeout(Some(HEAD_TIMEOUT))?;
    let mut input = BufReader::new(&stream);
    let mut head = Vec::new();
    let mut limited = input.by_ref().take(HEAD_LIMIT_BYTES);
    while limited.read_until(b'\n', &mut head)? > "\r\n".len() {}
    let Some((mut request, length)) = parse(&head, prefix) else {
        return (&stream).write_all(b"HTTP/1.1 400 -\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    };
    stream.set_read_timeout(Some(BODY_TIMEOUT))?;
    stream.set_write_timeout(Some(BODY_TIMEOUT))?;
    request.body = vec![0; length];
    input.read_exact(&mut request.body)?;
    let content_type = if request.path.ends_with('/') { LISTING_TYPE } else { "application/octet-stream" };
    let (reply, replies) = mpsc::channel();
    exchanges.send((request, reply)).map_err(|_| io::ErrorKind::BrokenPipe)?;
    let response = replies.recv().map_err(io::Error::other)?;
    let head = format!(
        "HTTP/1.1 {} -\r\nconnection: close\r\ncontent-type: {content_type}\r\ncontent-length: {}\r\n\r\n",
        response.status,
        response.size.unwrap_or(response.body.len() as u64)
    );
    (&stream).write_all(head.as_bytes())?;
    (&stream).write_all(&response.body)
}

/// A request without its body, and the length of that.
fn parse(head: &[u8], prefix: &str) -> Option<(Request, usize)> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_LIMIT];
    let mut parsed = httparse::Request::new(&mut headers);
    parsed.parse(head).ok().filter(httparse::Status::is_complete)?;
    let header = |name: &str| {
        let header = parsed.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        str::from_utf8(header.value).ok()
    };
    let length: u64 = header("content-length").map_or(Some(0), |length| length.parse().ok())?;
    if length > BODY_LIMIT_BYTES || header("transfer-encoding").is_some() {
        return None;
    }
    let range = match header("range") {
        Some(range) => {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            Some((first.parse().ok()?, last.parse().ok()))
        }
        None => None,
    };
    let path = parsed.path?.strip_prefix(prefix)?.split('?').next()?.to_owned();
    Some((Request { method: parsed.method?.to_owned(), path, range, body: Vec::new() }, length as usize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_with_the_secret_and_a_known_length_is_passed_on() {
        let parsed = |head: &str| parse(format!("{head}\r\n\r\n").as_bytes(), "/secret/");
        let (request, length) = parsed("GET /secret/data/ab HTTP/1.1\r\nRange: bytes=5-").expect("valid");
        assert_eq!((request.path.as_str(), request.range, length), ("data/ab", Some((5, None)), 0));
        for head in [
            "GET /guess/config HTTP/1.1",
            "POST /secret/data/ab HTTP/1.1\r\nContent-Length: 999999999",
            "POST /secret/data/ab HTTP/1.1\r\nTransfer-Encoding: chunked",
        ] {
            assert!(parsed(head).is_none(), "{head}");
        }
    }
}
