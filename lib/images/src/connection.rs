//! Sends single requests to a registry or its token service, and words their failures.

use crate::settings::Tls;
use crate::tls;
use bytes::Bytes;
use http::header::{LOCATION, USER_AGENT};
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use kubus_http::client::{Client, ClientBuilder, Idle, RequestError, excerpt};
use serde_json::Value;
use std::time::Duration;
use url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REASON_TIMEOUT: Duration = Duration::from_secs(5);
const REASON_LIMIT_BYTES: usize = 64 << 10;
/// Go's ten redirects, each with a login.
pub(crate) const HOPS_LIMIT: usize = 20;

/// Why a source does not serve an image.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    /// It is unknown whether it has the image.
    #[error("{0}")]
    Unreachable(String),
    /// It lacks the image, refuses the credentials or is not trusted.
    #[error("{0}")]
    Refused(String),
}

pub(crate) type Result<T> = std::result::Result<T, UpstreamError>;

pub(crate) fn refused(cause: impl ToString) -> UpstreamError {
    UpstreamError::Refused(cause.to_string())
}

pub(crate) struct Connections(Client<Full<Bytes>>);

impl Connections {
    pub fn new(settings: &Tls) -> Result<Self> {
        let tls = tls::client_config(settings).map_err(refused)?;
        Ok(Self(ClientBuilder::external().tls(tls).connect_timeout(CONNECT_TIMEOUT).pooled(Idle::default())))
    }

    pub async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: HeaderMap,
        body: String,
    ) -> Result<Response<Incoming>> {
        let agent = concat!("kubus/", env!("CARGO_PKG_VERSION"));
        let request = Request::builder().method(method).uri(url.as_str()).header(USER_AGENT, agent);
        let mut request = request.body(body.into()).map_err(refused)?;
        request.headers_mut().extend(headers);
        self.0.request(request).await.map_err(|error| {
            let text = error.to_string();
            if matches!(error, RequestError::Proxy(_)) {
                UpstreamError::Unreachable(text)
            } else if text.contains("InvalidContentType") {
                // Docker's words for it.
                refused("server gave HTTP response to HTTPS client")
            } else if text.to_lowercase().contains("certificate") {
                refused(text)
            } else {
                UpstreamError::Unreachable(text)
            }
        })
    }
}

/// Where the response to a request for `url` redirects to.
pub(crate) fn redirect(url: &Url, response: &Response<Incoming>) -> Option<Url> {
    let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?;
    url.join(&String::from_utf8_lossy(location.as_bytes())).ok()
}

/// Whether the credentials for `from` may go to `to`. As in Go, that is the same host or a subdomain, but only over TLS.
pub(crate) fn keeps_credentials(from: &Url, to: &Url) -> bool {
    let is_subdomain = from.domain().zip(to.domain()).is_some_and(|(from, to)| to.ends_with(&format!(".{from}")));
    from.origin() == to.origin() || to.scheme() == "https" && (from.host() == to.host() || is_subdomain)
}

/// The error for an unsuccessful response, with the server's own reason.
pub(crate) async fn rejection(response: Response<Incoming>, has_credentials: bool) -> UpstreamError {
    let status = response.status();
    let body = tokio::time::timeout(REASON_TIMEOUT, Limited::new(response.into_body(), REASON_LIMIT_BYTES).collect());
    let reason = match body.await {
        Ok(Ok(body)) => reason(&body.to_bytes()),
        _ => String::new(),
    };
    let suffix = if reason.is_empty() { reason } else { format!(": {reason}") };
    match status.as_u16() {
        401 | 403 if has_credentials => refused(format!("{status} with the credentials for it{suffix}")),
        401 | 403 => refused(format!("{status}, and there are no credentials for it{suffix}")),
        408 | 429 | 500.. => UpstreamError::Unreachable(format!("{status}{suffix}")),
        _ => refused(format!("{status}{suffix}")),
    }
}

fn reason(body: &[u8]) -> String {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    let errors = document["errors"].as_array().into_iter().flatten();
    let messages: Vec<&str> =
        errors.flat_map(|error| [&error["message"], &error["detail"]]).filter_map(Value::as_str).collect();
    if messages.is_empty() { excerpt(&String::from_utf8_lossy(body)) } else { excerpt(&messages.join(": ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_follow_a_redirect_only_within_the_domain_and_never_to_plain_http() {
        for (from, to, expected) in [
            ("http://a.test", "http://a.test/other", true),
            ("http://a.test", "https://a.test:8443", true),
            ("https://a.test", "https://eu.a.test", true),
            ("https://a.test", "http://a.test", false),
            ("https://a.test", "https://nota.test", false),
            ("https://eu.a.test", "https://a.test", false),
        ] {
            let [from, to] = [from, to].map(|url| Url::parse(url).expect("a URL"));
            assert_eq!(keeps_credentials(&from, &to), expected, "{from} to {to}");
        }
    }
}
