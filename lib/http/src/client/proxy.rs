//! One HTTP, HTTPS or SOCKS5 proxy: its URL, its handshake and its errors.

use super::{host, host_and_port, tcp_url};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::{BoxFuture, TryFutureExt};
use http::{Response, StatusCode, Uri};
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::rt::TokioIo;
use kubus_proto::path::decode;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tower::ServiceExt;

/// The longest response to `CONNECT`.
const HEAD_LIMIT_BYTES: usize = 16 << 10;

/// A request did not get past its proxy. The message has no credentials.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProxyError {
    /// The setting with this name is invalid.
    #[error("{0} is not the URL of an http://, https:// or socks5:// proxy")]
    Invalid(&'static str),
    /// The proxy is unreachable, refuses the request or cannot reach the server.
    #[error("the proxy {proxy} failed: {cause}")]
    Failed {
        /// Its scheme, host and port.
        proxy: String,
        /// What went wrong.
        cause: String,
    },
}

/// The value of an `Authorization` header for basic authentication.
pub fn basic_authorization(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

#[derive(Clone)]
pub(super) struct Proxy {
    /// Without the login.
    pub url: Uri,
    login: Option<(String, String)>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Proxy").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Proxy {
    pub fn parse(setting: &'static str, text: &str) -> Result<Self, ProxyError> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (login, address) = rest.rsplit_once('@').map_or((None, rest), |(login, address)| (Some(login), address));
        let is_valid = |url: &Uri| {
            let has_valid_port = url.port().is_some() || url.authority().map(|all| all.as_str()) == url.host();
            matches!(url.scheme_str(), Some("http" | "https" | "socks5" | "socks5h"))
                && !host(url).is_empty()
                && has_valid_port
        };
        let url = format!("{}://{address}", scheme.to_ascii_lowercase()).parse().ok().filter(is_valid);
        let login = login.map(|login| login.split_once(':').unwrap_or((login, "")));
        Ok(Self {
            url: url.ok_or(ProxyError::Invalid(setting))?,
            login: login.map(|(user, password)| (decode(user), decode(password))),
        })
    }

    pub fn is_socks(&self) -> bool {
        self.url.scheme_str().is_some_and(|scheme| scheme.starts_with("socks"))
    }

    pub fn authorization(&self) -> Option<String> {
        self.login.as_ref().map(|(user, password)| basic_authorization(user, password))
    }

    /// A whole header line, or nothing.
    pub fn authorization_line(&self) -> String {
        self.authorization().map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default()
    }

    pub fn failure(&self, cause: impl fmt::Display) -> ProxyError {
        let proxy = format!("{}://{}", self.url.scheme_str().unwrap_or_default(), host_and_port(&self.url));
        ProxyError::Failed { proxy, cause: cause.to_string() }
    }

    /// Fails if the response to a forwarded request is the proxy's own error.
    pub fn check<B>(&self, response: &Response<B>) -> Result<(), ProxyError> {
        let status = response.status();
        let is_own = matches!(status.as_u16(), 407 | 502 | 504) || response.headers().contains_key("x-squid-error");
        // A caller responds to 413 with a smaller request, whichever hop refused it.
        if is_own && status != StatusCode::PAYLOAD_TOO_LARGE { Err(self.failure(refusal(status))) } else { Ok(()) }
    }

    /// Turns a connection to the proxy into one to the server of `url`. The proxy resolves the server's name.
    pub async fn tunnel<S>(&self, mut stream: S, url: &Uri) -> io::Result<S>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        if self.is_socks() {
            return self.socks_tunnel(stream, tcp_url(url)?).await;
        }
        // hyper's own tunnel does not report the status of a refusal.
        let server = host_and_port(url);
        let request = format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n{}\r\n", self.authorization_line());
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        // Single bytes, because whatever follows the head belongs to the server.
        let mut head = Vec::new();
        while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            if head.len() == HEAD_LIMIT_BYTES {
                return Err(io::Error::other("its response is too long"));
            }
            head.push(stream.read_u8().await?);
        }
        let code = head.strip_prefix(b"HTTP/1.").and_then(|rest| rest.split(u8::is_ascii_whitespace).nth(1));
        match code.and_then(|code| StatusCode::from_bytes(code).ok()) {
            Some(status) if status.is_success() => Ok(stream),
            Some(status) => Err(io::Error::other(refusal(status))),
            None => Err(io::Error::other("its response is not HTTP")),
        }
    }

    fn socks_tunnel<S>(&self, stream: S, server: Uri) -> BoxFuture<'static, io::Result<S>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mut stream = Some(TokioIo::new(stream));
        let connected =
            move |_: Uri| std::future::ready(stream.take().ok_or(io::Error::from(io::ErrorKind::NotConnected)));
        let mut socks = SocksV5::new(self.url.clone(), tower::service_fn(connected));
        if let Some((user, password)) = self.login.clone() {
            socks = socks.with_auth(user, password);
        }
        Box::pin(socks.oneshot(server).map_ok(TokioIo::into_inner).map_err(|error| io::Error::other(error.to_string())))
    }
}

fn refusal(status: StatusCode) -> String {
    let advice = match status {
        StatusCode::PROXY_AUTHENTICATION_REQUIRED => "check the user and the password in its URL",
        _ => "if the server needs no proxy, add it to NO_PROXY",
    };
    format!("it responded with {status}; {advice}")
}
