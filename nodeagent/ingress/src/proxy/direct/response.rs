//! Decodes an HTTP/1.1 response as its bytes arrive. No I/O.
//! <https://www.rfc-editor.org/rfc/rfc9112#name-message-body-length>

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use httparse::Status;
use hyper::ext::ReasonPhrase;
use std::io;

/// Maximum number of headers, and of trailers.
pub const HEADERS_LIMIT: usize = 500;
/// Maximum size of the head, of the trailers and of a chunk's size line, in bytes.
const HEAD_BYTES: usize = 400 << 10;

/// The head of a final response.
pub(super) struct Head {
    pub response: Response<()>,
    pub framing: Framing,
    /// Whether the connection may carry another request after the body.
    pub is_reusable: bool,
}

/// What is left of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// This many bytes.
    Length(u64),
    /// Everything until the connection closes.
    UntilClose,
    /// A chunk's size line comes next.
    ChunkSize,
    /// This many bytes of a chunk, and its line break.
    Chunk(u64),
    /// The trailers, which are dropped: the client did not ask for them.
    Trailers,
}

/// The next part of a body.
pub(super) enum Step {
    Data(Bytes),
    /// The buffer needs more bytes.
    More,
    End,
}

fn invalid(reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid response: {reason}"))
}

fn check_size(buffer: &[u8]) -> io::Result<()> {
    if buffer.len() > HEAD_BYTES { Err(invalid("its headers are too large")) } else { Ok(()) }
}

/// Removes the head of the final response from `buffer` once it is complete. Informational responses are skipped.
pub(super) fn take_head(buffer: &mut BytesMut, is_head_request: bool) -> io::Result<Option<Head>> {
    loop {
        let mut fields = [const { std::mem::MaybeUninit::uninit() }; HEADERS_LIMIT];
        let mut parsed = httparse::Response::new(&mut []);
        let status =
            httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, buffer, &mut fields);
        let Status::Complete(length) = status.map_err(invalid)? else { return check_size(buffer).map(|()| None) };
        let status = StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(invalid)?;
        if status == StatusCode::SWITCHING_PROTOCOLS {
            return Err(invalid("no upgrade was requested"));
        }
        let head = (!status.is_informational()).then(|| head_of(&parsed, status, is_head_request)).transpose()?;
        buffer.advance(length);
        if head.is_some() {
            return Ok(head);
        }
    }
}

fn head_of(parsed: &httparse::Response<'_, '_>, status: StatusCode, is_head_request: bool) -> io::Result<Head> {
    let mut headers = HeaderMap::with_capacity(parsed.headers.len());
    for field in parsed.headers.iter() {
        let name = HeaderName::from_bytes(field.name.as_bytes()).map_err(invalid)?;
        headers.append(name, HeaderValue::from_bytes(field.value).map_err(invalid)?);
    }
    let is_http11 = parsed.version == Some(1);
    let framing = if is_head_request || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        Framing::Length(0)
    } else if let Some(coding) = list(&headers, header::TRANSFER_ENCODING).last() {
        if !is_http11 {
            return Err(invalid("HTTP/1.0 has no Transfer-Encoding"));
        }
        let framing = if coding.eq_ignore_ascii_case(b"chunked") { Framing::ChunkSize } else { Framing::UntilClose };
        // The client must not read the body by a length that does not apply.
        headers.remove(header::CONTENT_LENGTH);
        framing
    } else {
        content_length(&headers)?.map_or(Framing::UntilClose, Framing::Length)
    };
    let closes = list(&headers, header::CONNECTION).any(|option| option.eq_ignore_ascii_case(b"close"));
    let mut response = Response::new(());
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    let reason = parsed.reason.filter(|reason| Some(*reason) != status.canonical_reason());
    if let Some(reason) = reason.and_then(|reason| ReasonPhrase::try_from(reason.as_bytes()).ok()) {
        response.extensions_mut().insert(reason);
    }
    Ok(Head { response, framing, is_reusable: is_http11 && !closes && framing != Framing::UntilClose })
}

/// The elements of a comma-separated header.
fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn content_length(headers: &HeaderMap) -> io::Result<Option<u64>> {
    let number = |digits: &[u8]| {
        digits.first().filter(|first| first.is_ascii_digit())?;
        std::str::from_utf8(digits).ok()?.parse::<u64>().ok()
    };
    let mut lengths = list(headers, header::CONTENT_LENGTH).map(number);
    match lengths.next() {
        None => Ok(None),
        Some(Some(first)) if lengths.all(|other| other == Some(first)) => Ok(Some(first)),
        Some(_) => Err(invalid("its Content-Length is not one number")),
    }
}

impl Framing {
    /// Removes the next part of the body from `buffer`.
    pub fn step(&mut self, buffer: &mut BytesMut) -> io::Result<Step> {
        loop {
            match self {
                Framing::Length(0) => return Ok(Step::End),
                _ if buffer.is_empty() => return Ok(Step::More),
                Framing::UntilClose => return Ok(Step::Data(buffer.split().freeze())),
                Framing::Chunk(0) => match buffer[..] {
                    [b'\r'] => return Ok(Step::More),
                    [b'\r', b'\n', ..] => {
                        buffer.advance(2);
                        *self = Framing::ChunkSize;
                    }
                    _ => return Err(invalid("a chunk is longer than its size")),
                },
                Framing::Length(left) | Framing::Chunk(left) => {
                    let data = buffer.split_to(buffer.len().min(usize::try_from(*left).unwrap_or(usize::MAX)));
                    *left -= data.len() as u64;
                    return Ok(Step::Data(data.freeze()));
                }
                // httparse would read an empty line as the last chunk.
                Framing::ChunkSize if !buffer[0].is_ascii_hexdigit() => return Err(invalid("a chunk has no size")),
                Framing::ChunkSize => {
                    let status = httparse::parse_chunk_size(buffer).map_err(invalid)?;
                    let Status::Complete((length, size)) = status else {
                        return check_size(buffer).map(|()| Step::More);
                    };
                    buffer.advance(length);
                    *self = if size == 0 { Framing::Trailers } else { Framing::Chunk(size) };
                }
                Framing::Trailers => {
                    let mut fields = [httparse::EMPTY_HEADER; HEADERS_LIMIT];
                    let status = httparse::parse_headers(buffer, &mut fields).map_err(invalid)?;
                    let Status::Complete((length, _)) = status else { return check_size(buffer).map(|()| Step::More) };
                    buffer.advance(length);
                    *self = Framing::Length(0);
                }
            }
        }
    }
}

/// Decodes the response to a GET from `bytes`, as if they arrived `step` at a time and the connection then closed.
pub fn decode_response(bytes: &[u8], step: usize) -> io::Result<Response<Vec<u8>>> {
    let (mut parts, mut buffer, mut body) = (bytes.chunks(step), BytesMut::new(), Vec::new());
    let mut fill = |buffer: &mut BytesMut| parts.next().map(|part| buffer.extend_from_slice(part));
    let mut head = loop {
        fill(&mut buffer).ok_or(io::ErrorKind::UnexpectedEof)?;
        if let Some(head) = take_head(&mut buffer, false)? {
            break head;
        }
    };
    loop {
        match head.framing.step(&mut buffer)? {
            Step::Data(data) => body.extend_from_slice(&data),
            Step::More if fill(&mut buffer).is_some() => {}
            Step::More if head.framing != Framing::UntilClose => return Err(io::ErrorKind::UnexpectedEof.into()),
            Step::More | Step::End => return Ok(head.response.map(|()| body)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt, Empty};
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// What hyper's client makes of the same bytes.
    async fn by_hyper(bytes: Vec<u8>) -> Option<(StatusCode, Vec<u8>)> {
        let (client, mut server) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move {
            _ = server.read(&mut [0; 1_024]).await;
            _ = server.write_all(&bytes).await;
        });
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(client)).await.ok()?;
        tokio::spawn(connection);
        let response = sender.send_request(http::Request::new(Empty::<Bytes>::new())).await.ok()?;
        Some((response.status(), response.into_body().collect().await.ok()?.to_bytes().to_vec()))
    }

    #[tokio::test]
    async fn responses_and_their_truncations_decode_as_in_hyper() {
        for response in [
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello, and more",
            "HTTP/1.1 200 OK\r\nContent-Length: 2, 2\r\ncontent-length: 2\r\n\r\nok",
            "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nok!",
            "HTTP/1.1 200 OK\r\nContent-Length: +2\r\n\r\nok",
            "HTTP/1.1 200 OK\r\nContent-Length: \r\n\r\nok",
            "HTTP/1.1 200 OK\r\nContent-Length: 99999999999999999999\r\n\r\nok",
            "HTTP/1.0 404 Gone Fishing\r\n\r\nuntil the end",
            "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\nx",
            "HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nhe\r\nA\r\n0123456789\r\n0\r\nX: y\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: gzip, Chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked, gzip\r\n\r\n2\r\nok\r\n0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nok\r\n0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\n",
            "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nBad Name: x\r\n\r\n",
            "SSH-2.0-OpenSSH\r\n\r\n",
        ] {
            for end in 0..=response.len() {
                let bytes = &response.as_bytes()[..end];
                let expected = by_hyper(bytes.to_vec()).await;
                for step in [1, 7, usize::MAX] {
                    let found = decode_response(bytes, step).ok().map(|found| (found.status(), found.into_body()));
                    assert_eq!(found, expected, "{:?} in steps of {step}", &response[..end]);
                }
            }
        }
    }

    #[test]
    fn endless_headers_and_unrequested_upgrades_are_refused() {
        let endless = format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(2 * HEAD_BYTES));
        for response in [endless.as_str(), "HTTP/1.1 101 Switching Protocols\r\n\r\n"] {
            let error = decode_response(response.as_bytes(), 64 << 10).expect_err("refused");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }
}
