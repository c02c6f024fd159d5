//! Rewrites headers for forwarding: removes hop-by-hop headers and adds `X-Forwarded-*`. No I/O.
//! <https://www.rfc-editor.org/rfc/rfc9110#name-message-forwarding>

use http::StatusCode;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use std::net::IpAddr;

/// Hop-by-hop headers, in addition to those that `Connection` lists.
static HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];
/// The header that correlates the log entries of one request.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// Maximum length of a client-supplied request ID. A longer one is replaced.
const REQUEST_ID_BYTES: usize = 128;

/// Removes hop-by-hop headers. Returns the upgrade protocol, if any.
pub fn strip(headers: &mut HeaderMap) -> Option<HeaderValue> {
    if !headers.keys().any(|name| HOP_BY_HOP.contains(name)) {
        return None;
    }
    let options = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let options = options.flat_map(|value| value.split(',')).map(str::trim);
    let others = options.filter(|name| !name.eq_ignore_ascii_case("keep-alive"));
    let named: Vec<HeaderName> = others.filter_map(|name| HeaderName::from_bytes(name.as_bytes()).ok()).collect();
    let takes_trailers = headers.get(header::TE).is_some_and(|value| value.as_bytes().starts_with(b"trailers"));
    let protocol = headers.remove(header::UPGRADE).filter(|_| named.contains(&header::UPGRADE));
    for name in named.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
    if takes_trailers {
        // gRPC requires this header.
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    protocol
}

pub(crate) fn remove_where(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let unwanted: Vec<HeaderName> = headers.keys().filter(|name| is_unwanted(name.as_str())).cloned().collect();
    unwanted.into_iter().for_each(|name| drop(headers.remove(name)));
}

/// Removes the headers that a CGI-style server would take for `HTTP_PROXY` or for one that the proxy sets. Like
/// ingress-nginx, an Ingress by default `drops_underscores` in any name.
pub(crate) fn drop_ambiguous(headers: &mut HeaderMap, drops_underscores: bool) {
    let is_reserved =
        |name: String| name.starts_with("x-forwarded-") || name.starts_with("ssl-client-") || name == "x-real-ip";
    remove_where(headers, |name| {
        name == "proxy" || name.contains('_') && (drops_underscores || is_reserved(name.replace('_', "-")))
    });
}

/// Leaves at most one `Content-Length`, since an HTTP/2 client resets the stream otherwise.
pub(crate) fn normalize_length(headers: &mut HeaderMap, status: StatusCode) {
    let header::Entry::Occupied(mut entry) = headers.entry(header::CONTENT_LENGTH) else { return };
    let first = entry.get().as_bytes().split(|byte| *byte == b',').next().unwrap_or_default();
    if status == StatusCode::NO_CONTENT {
        entry.remove();
    } else if (first.len() < entry.get().len() || entry.iter().count() > 1)
        && let Ok(first) = HeaderValue::from_bytes(first.trim_ascii())
    {
        entry.insert(first);
    }
}

/// Adds the headers that request or confirm an upgrade to `protocol`.
pub fn upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

/// The forwarding headers that all requests of a connection share.
pub(crate) struct Forwarding(Vec<(HeaderName, HeaderValue)>);

impl Forwarding {
    pub fn new(address: IpAddr, port: u16, is_tls: bool) -> Self {
        let (scheme, address, port) = (if is_tls { "https" } else { "http" }, address.to_string(), port.to_string());
        let all = [
            ("x-forwarded-for", address.as_str()),
            ("x-real-ip", &address),
            ("x-forwarded-port", &port),
            ("x-forwarded-proto", scheme),
            ("x-forwarded-scheme", scheme),
        ];
        let header = |(name, value)| Some((HeaderName::from_static(name), HeaderValue::from_str(value).ok()?));
        Self(all.into_iter().filter_map(header).collect())
    }

    /// Prepares request headers for the backend. Forwarding headers from the client are not trusted and are replaced.
    pub fn apply(&self, headers: &mut HeaderMap, host: &str) {
        // hyper sends `100 Continue` itself when the body is read.
        headers.remove(header::EXPECT);
        // HTTP/2 clients may split cookies across headers, but HTTP/1.1 allows only one.
        let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if cookies.len() > 1
            && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
        {
            headers.insert(header::COOKIE, joined);
        }
        headers.remove(header::FORWARDED);
        // Failing to reserve is harmless, unlike the panic of `reserve`.
        _ = headers.try_reserve(self.0.len() + 3);
        if let Ok(host) = HeaderValue::from_str(host) {
            headers.insert(header::HOST, host.clone());
            headers.insert(FORWARDED_HOST, host);
        }
        for (name, value) in &self.0 {
            headers.insert(name, value.clone());
        }
        if headers.get(REQUEST_ID).is_none_or(|id| id.is_empty() || id.len() > REQUEST_ID_BYTES) {
            let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid().simple();
            if let Ok(id) = HeaderValue::from_str(id.encode_lower(&mut uuid::Uuid::encode_buffer())) {
                headers.insert(REQUEST_ID, id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
    }

    fn text(headers: &HeaderMap) -> Vec<String> {
        let mut lines: Vec<String> =
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().expect("text"))).collect();
        lines.sort();
        lines
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let mut plain = HeaderMap::new();
        for (name, value) in [
            ("connection", "close, X-Own"),
            ("x-own", "1"),
            ("keep-alive", "5"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
            ("te", "trailers"),
            ("accept", "*/*"),
        ] {
            plain.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        assert_eq!(strip(&mut plain), None, "an upgrade that the connection does not name is none");
        assert_eq!(text(&plain), ["accept: */*", "te: trailers"]);
        let mut socket = headers(&[("connection", "keep-alive, Upgrade"), ("upgrade", "websocket")]);
        let protocol = strip(&mut socket).expect("a protocol");
        assert!(socket.is_empty());
        upgrade(&mut socket, protocol);
        assert_eq!(text(&socket), ["connection: upgrade", "upgrade: websocket"]);
    }

    #[test]
    fn a_response_keeps_one_length_unless_it_has_no_content() {
        for (lengths, status, expected) in
            [(&["2"][..], 200, "2"), (&["2, 2"], 200, "2"), (&["2", "2"], 200, "2"), (&["4"], 204, "")]
        {
            let mut all = headers(&lengths.iter().map(|length| ("content-length", *length)).collect::<Vec<_>>());
            normalize_length(&mut all, StatusCode::from_u16(status).expect("a status"));
            assert_eq!(text(&all).concat().replace("content-length: ", ""), expected);
        }
    }

    #[test]
    fn passed_underscores_forge_no_header_of_the_proxy() {
        for (drops_underscores, expected) in [(true, ""), (false, "api_key: 1")] {
            let mut all = headers(&[("api_key", "1"), ("x_real_ip", "1"), ("ssl_client_verify", "1"), ("proxy", "1")]);
            drop_ambiguous(&mut all, drops_underscores);
            assert_eq!(text(&all).concat(), expected);
        }
    }

    #[test]
    fn forwarding_headers_are_set() {
        let mut all = headers(&[("x-forwarded-for", "1.1.1.1"), ("forwarded", "for=1.1.1.1"), ("x-request-id", "7")]);
        all.append("cookie", HeaderValue::from_static("a=1"));
        all.append("cookie", HeaderValue::from_static("b=2"));
        let address = "192.0.2.1".parse().expect("an address");
        Forwarding::new(address, 443, true).apply(&mut all, "foo.com");
        let expected = [
            "cookie: a=1; b=2",
            "host: foo.com",
            "x-forwarded-for: 192.0.2.1",
            "x-forwarded-host: foo.com",
            "x-forwarded-port: 443",
            "x-forwarded-proto: https",
            "x-forwarded-scheme: https",
            "x-real-ip: 192.0.2.1",
            "x-request-id: 7",
        ];
        assert_eq!(text(&all), expected);
    }
}
