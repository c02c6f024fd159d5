//! An HTTP/1.1 client for the most common request: a body that is small and has arrived, no upgrade, no TLS. It runs in
//! the request's own task, where hyper's client passes each request and response through channels to a task per connection.

mod body;
mod pool;
mod response;

pub use pool::Pool;
pub use response::{HEADERS_LIMIT, decode_response};

use body::ResponseBody;
use http::{Method, Response, header, request};
use http_body_util::BodyExt;
use kubus_http::{Body, full};
use pool::Link;
use response::Framing;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

/// Initial size of a request's buffer, in bytes.
const REQUEST_BYTES: usize = 1_024;
/// The largest body. It fits into a socket's buffer, so a backend that responds without reading it blocks nothing.
pub const BODY_LIMIT_BYTES: usize = 12 << 10;

/// An attempt failed.
pub struct Failure {
    /// Whether no connection could be opened, so that the backend has not seen the request.
    pub is_connect: bool,
    pub error: kubus_http::BoxError,
}

/// Whether this client can send a request with the whole `body`.
pub fn supports(head: &request::Parts, body: &[u8]) -> bool {
    let special = [header::TRANSFER_ENCODING, header::CONNECTION, header::UPGRADE, header::TE, header::EXPECT];
    // A filter may have changed the header, and a backend would take surplus bytes for another request.
    let mut lengths = head.headers.get_all(header::CONTENT_LENGTH).iter();
    let is_framed = match (lengths.next(), lengths.next()) {
        (None, _) => body.is_empty() && matches!(head.method, Method::GET | Method::HEAD),
        (Some(length), None) => is_decimal(length.as_bytes(), body.len()) && head.method != Method::CONNECT,
        (Some(_), Some(_)) => false,
    };
    is_framed
        && body.len() <= BODY_LIMIT_BYTES
        && head.headers.contains_key(header::HOST)
        && !head.headers.keys().any(|name| special.contains(name))
}

fn is_decimal(text: &[u8], number: usize) -> bool {
    text.iter().all(u8::is_ascii_digit) && str::from_utf8(text).is_ok_and(|digits| digits.parse() == Ok(number))
}

/// Sends a request that [`supports`] accepts.
pub async fn send(
    pool: &Arc<Pool>,
    backend: SocketAddr,
    head: &request::Parts,
    body: &[u8],
) -> Result<Response<Body>, Failure> {
    let request = encode(head, body);
    let is_head = head.method == Method::HEAD;
    let mut pooled = pool.take(backend);
    loop {
        let is_reused = pooled.is_some();
        let mut link = match pooled.take() {
            Some(link) => link,
            // Boxed, so that requests on a pooled connection do not carry its state.
            None => {
                Box::pin(Link::connect(backend)).await.map_err(|e| Failure { is_connect: true, error: e.into() })?
            }
        };
        match exchange(&mut link, &request, is_head).await {
            Ok(head) => return Ok(attach_body(head, link, pool)),
            // The backend closed an idle connection just as it was reused, or it failed after it had acted.
            Err(_) if is_reused && link.buffer.is_empty() && head.method.is_idempotent() => {}
            Err(error) => return Err(Failure { is_connect: false, error: error.into() }),
        }
    }
}

/// The types of the `http` crate cannot hold a line break, so no part can end its line early.
fn encode(head: &request::Parts, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(REQUEST_BYTES + body.len());
    let path = Some(head.uri.path()).filter(|path| !path.is_empty()).unwrap_or("/");
    let query = head.uri.query().map_or(["", ""], |query| ["?", query]);
    for part in [head.method.as_str(), " ", path, query[0], query[1], " HTTP/1.1\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    for (name, value) in &head.headers {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            out.extend_from_slice(part);
        }
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(body);
    out
}

async fn exchange(link: &mut Link, request: &[u8], is_head: bool) -> io::Result<response::Head> {
    link.stream.write_all(request).await?;
    loop {
        if std::future::poll_fn(|context| link.poll_fill(context)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(head) = response::take_head(&mut link.buffer, is_head)? {
            return Ok(head);
        }
    }
}

fn attach_body(head: response::Head, mut link: Link, pool: &Arc<Pool>) -> Response<Body> {
    let pool = head.is_reusable.then_some(pool);
    let body = match head.framing {
        Framing::Length(length) if length == link.buffer.len() as u64 => {
            let body = full(link.buffer.split().freeze());
            pool.into_iter().zip([link]).for_each(|(pool, link)| pool.put(link));
            body
        }
        framing => ResponseBody::new(link, framing, pool.cloned()).boxed_unsync(),
    };
    head.response.map(|()| body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_needs_exactly_one_content_length_of_its_size() {
        let cases: [(&[&str], bool); 6] =
            [(&["3"], true), (&[], false), (&["2"], false), (&["+3"], false), (&["3, 3"], false), (&["3", "0"], false)];
        for (lengths, is_supported) in cases {
            let request = http::Request::post("/").header(header::HOST, "web");
            let request =
                lengths.iter().fold(request, |request, length| request.header(header::CONTENT_LENGTH, *length));
            let (head, ()) = request.body(()).expect("a request").into_parts();
            assert_eq!(supports(&head, b"abc"), is_supported, "{lengths:?}");
        }
    }
}
