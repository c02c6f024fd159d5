//! Follows the requests on an HTTP/1 connection. It gives up on anything unusual, which hyper then judges alone. Pure.

/// The part of a line that is kept: enough for the headers that delimit a request.
const LINE_BYTES: usize = 48;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    RequestLine,
    Query,
    Headers,
    /// This many bytes of a body.
    Body(u64),
    ChunkSize,
    /// This many bytes of a chunk and its line break.
    Chunk(u64),
    Trailers,
    /// HTTP/2, an upgraded connection, or an ambiguous request.
    Opaque,
}

/// The position in a client's bytes.
#[derive(Default)]
pub struct Framing {
    state: State,
    line: Vec<u8>,
    /// The state after the headers, if one of them has set it.
    after_headers: Option<State>,
}

impl Framing {
    /// Whether the client has yet to send the rest of a body.
    pub fn is_in_body(&self) -> bool {
        matches!(self.state, State::Body(_) | State::ChunkSize | State::Chunk(_) | State::Trailers)
    }

    /// Takes the next bytes. Returns a copy if a query in them has characters that hyper accepts only when escaped.
    pub fn escape(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (mut at, mut copied, mut escaped) = (0, 0, Vec::new());
        while at < bytes.len() {
            let rest = &bytes[at..];
            match &mut self.state {
                State::Opaque => break,
                State::Body(left) | State::Chunk(left) => {
                    let taken = rest.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    (*left, at) = (*left - taken as u64, at + taken);
                    self.state = match self.state {
                        State::Body(0) => State::RequestLine,
                        State::Chunk(0) => State::ChunkSize,
                        state => state,
                    };
                }
                state => {
                    let is_stop = |byte: &u8| match state {
                        State::RequestLine => matches!(byte, b'\n' | b'?'),
                        State::Query => matches!(byte, b'\n' | b'"' | b'<' | b'>'),
                        _ => *byte == b'\n',
                    };
                    let length = rest.iter().position(is_stop).unwrap_or(rest.len());
                    self.line.extend_from_slice(&rest[..length.min(LINE_BYTES - self.line.len())]);
                    at += length + 1;
                    match rest.get(length) {
                        None => {}
                        Some(b'\n') => self.end_line(),
                        Some(b'?') => self.state = State::Query,
                        Some(byte) => {
                            escaped.extend_from_slice(&bytes[copied..at - 1]);
                            escaped.extend_from_slice(format!("%{byte:02X}").as_bytes());
                            copied = at;
                        }
                    }
                }
            }
        }
        (copied > 0).then(|| [&escaped, &bytes[copied..]].concat())
    }

    fn end_line(&mut self) {
        self.line.make_ascii_lowercase();
        let (line, is_whole) = (self.line.trim_ascii_end(), self.line.len() < LINE_BYTES);
        let number = |digits: &[u8], radix| u64::from_str_radix(str::from_utf8(digits.trim_ascii()).ok()?, radix).ok();
        self.state = match self.state {
            State::RequestLine if line.is_empty() => State::RequestLine,
            State::RequestLine | State::Query if line.starts_with(b"pri ") || line.starts_with(b"connect ") => {
                State::Opaque
            }
            State::RequestLine | State::Query => State::Headers,
            State::Headers if line.is_empty() => self.after_headers.take().unwrap_or_default(),
            State::Headers => {
                let next = if let Some(length) = line.strip_prefix(b"content-length:") {
                    Some(number(length, 10).map_or(State::Opaque, State::Body))
                } else if let Some(coding) = line.strip_prefix(b"transfer-encoding:") {
                    Some(if coding.trim_ascii() == b"chunked" { State::ChunkSize } else { State::Opaque })
                } else {
                    line.starts_with(b"upgrade:").then_some(State::Opaque)
                };
                if let Some(next) = next {
                    let next = if next == State::Body(0) { State::RequestLine } else { next };
                    self.after_headers =
                        Some(if is_whole && self.after_headers.is_none() { next } else { State::Opaque });
                }
                State::Headers
            }
            State::ChunkSize => match number(line, 16).filter(|_| is_whole) {
                Some(0) => State::Trailers,
                size => size.and_then(|size| size.checked_add(2)).map_or(State::Opaque, State::Chunk),
            },
            State::Trailers if line.is_empty() => State::RequestLine,
            state => state,
        };
        self.line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queries_are_escaped_wherever_the_input_is_cut() {
        // `'` stands for a quote that must stay, and `"` for one that is escaped.
        let (get, decoy) = ("GET /'?a=\"b\" HTTP/1.1\nX: ?'\n\n", "GET /?' HTTP/1.1\n\n");
        let length = decoy.replace('\n', "\r\n").len();
        for input in [
            format!("\n{get}{get}"),
            format!("POST / HTTP/1.1\nContent-Length: 0\n\nPOST / HTTP/1.1\ncontent-length: {length}\n\n{decoy}{get}"),
            format!("POST / HTTP/1.1\nTransfer-Encoding: Chunked\n\n{length:x}\n{decoy}\n0\nX: y\n\n{get}"),
            format!("POST / HTTP/1.1\nContent-Length: 0\nTransfer-Encoding: chunked\n\n{decoy}"),
            format!("POST / HTTP/1.1\nContent-Length: {:040}\n\n{decoy}", length),
            format!("GET /?\" HTTP/1.1\nUpgrade: websocket\n\n{decoy}"),
            format!("PRI * HTTP/2.0\n\nSM\n\n{decoy}"),
        ] {
            let input = input.replace('\n', "\r\n");
            let (sent, expected) = (input.replace('\'', "\""), input.replace('"', "%22").replace('\'', "\""));
            for size in 1..=sent.len() {
                let mut framing = Framing::default();
                let parts = sent.as_bytes().chunks(size).flat_map(|part| framing.escape(part).unwrap_or(part.to_vec()));
                assert_eq!(String::from_utf8_lossy(&parts.collect::<Vec<_>>()), expected, "in parts of {size}");
                assert!(!framing.is_in_body());
            }
        }
    }
}
