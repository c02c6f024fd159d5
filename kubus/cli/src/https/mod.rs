//! The API server over HTTPS, as kubectl reaches it. Commands use MessagePack on both transports, so bodies are
//! converted to and from JSON here.

mod connect;
mod credentials;
mod exec_plugin;
mod port_forward;
mod process;
mod streams;
mod watch;

use crate::connection::Endpoint;
use crate::error::{CliError, Result};
use crate::server::{Duplex, Server, Watched, user_agent};
use bytes::Bytes;
use credentials::Credentials;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use kubus_client::transcode;
use kubus_http::Body;
use kubus_http::client::RequestError;
use kubus_proto::request::Method;
use kubus_proto::stream::{STREAM_ACCEPT, StreamTicket};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use streams::Opened;

pub(crate) use credentials::identity_headers;

/// Default timeout of a request. It exceeds the API server's own.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(70);
/// Maximum size of a response. Lists come in pages, far below it.
const RESPONSE_LIMIT_BYTES: usize = 1 << 30;
/// Maximum size of an error response.
const ERROR_LIMIT_BYTES: usize = 1 << 20;
/// How much of an error response that is not a `Status` is shown.
const ERROR_TEXT_CHARS: usize = 2_048;
/// Attempts for a request that the server asks to repeat.
const ATTEMPT_LIMIT: usize = 10;
/// Longest `Retry-After` that is waited for.
const RETRY_AFTER_LIMIT: Duration = Duration::from_secs(10);

/// A client of one API server. Clones share their connections and credentials.
#[derive(Clone)]
pub(crate) struct HttpsServer {
    credentials: Arc<Credentials>,
    opened: Arc<Opened>,
    timeout: Duration,
}

impl HttpsServer {
    /// Creates a client that connects on demand. `timeout` applies to each request, but not to a stream's data.
    pub(crate) fn new(endpoint: Endpoint, timeout: Option<Duration>) -> Self {
        Self {
            credentials: Arc::new(Credentials::new(endpoint)),
            opened: Arc::default(),
            timeout: timeout.unwrap_or(REQUEST_TIMEOUT),
        }
    }

    /// The server's URL.
    pub(crate) fn url(&self) -> &str {
        &self.credentials.endpoint.cluster.server
    }

    /// Sends a request whose URI is a path, and returns as soon as the response begins. The user's credentials are
    /// added unless the request has its own.
    pub(crate) async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>> {
        // Outside the timeout, because a credential plugin may wait for the user.
        let session = self.credentials.session().await?;
        let url = format!("{}{}", self.url(), request.uri().path_and_query().map_or("/", |path| path.as_str()));
        *request.uri_mut() = url.parse().map_err(|error| CliError::message(format!("invalid URL {url:?}: {error}")))?;
        *request.version_mut() = http::Version::HTTP_11;
        add_missing(request.headers_mut(), &session.headers);
        let response = self.within_timeout(session.client.request(request)).await?;
        let response = response.map_err(|error| self.unreachable(&error))?;
        if response.status() == StatusCode::UNAUTHORIZED {
            self.credentials.forget().await;
        }
        Ok(response)
    }

    async fn within_timeout<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        tokio::time::timeout(self.timeout, work).await.map_err(|_| {
            CliError::Connection(format!(
                "Unable to connect to the server: {} did not respond within {:?}; see --request-timeout",
                self.url(),
                self.timeout
            ))
        })
    }

    /// Describes a failed connection by its root cause.
    fn unreachable(&self, error: &(dyn std::error::Error + 'static)) -> CliError {
        let cause = std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
        let (url, text) = (self.url(), cause.to_string());
        CliError::Connection(match cause.downcast_ref() {
            Some(RequestError::Connect(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                let address = url.split('/').nth(2).unwrap_or(url);
                format!("The connection to the server {address} was refused - did you specify the right host or port?")
            }
            _ if text.starts_with("invalid peer certificate") => {
                let usual = "Check the kubeconfig's certificate-authority and server, or pass --tls-server-name.";
                let advice = kubus_client::certificate::clock_advice(&text).unwrap_or_else(|| usual.to_owned());
                format!("Unable to connect to the server: tls: failed to verify certificate of {url}: {text}\n{advice}")
            }
            _ => format!("Unable to connect to the server: {url}: {text}"),
        })
    }

    async fn read(&self, body: Incoming, limit_bytes: usize) -> Result<Bytes> {
        let collected = self.within_timeout(Limited::new(body, limit_bytes).collect()).await?;
        Ok(collected.map_err(|error| self.unreachable(&*error))?.to_bytes())
    }

    /// The error that an unsuccessful response stands for.
    async fn error_of(&self, response: Response<Incoming>) -> CliError {
        let code = response.status();
        match self.read(response.into_body(), ERROR_LIMIT_BYTES).await {
            Ok(body) => CliError::Api(ApiError::from_status(&status(code, &body))),
            Err(error) => error,
        }
    }

    async fn exchange(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let mut response = self.send(to_http(request)?).await?;
        for _ in 1..ATTEMPT_LIMIT {
            let Some(delay) = retry_delay(request, response.status(), response.headers()) else { break };
            tokio::time::sleep(delay).await;
            response = self.send(to_http(request)?).await?;
        }
        let (head, body) = response.into_parts();
        from_http(head.status, &head.headers, self.read(body, RESPONSE_LIMIT_BYTES).await?)
    }
}

impl Server for HttpsServer {
    fn request(&self, request: ApiRequest) -> BoxFuture<'_, Result<ApiResponse>> {
        Box::pin(async move {
            if request.accept == STREAM_ACCEPT { self.ticket(request).await } else { self.exchange(&request).await }
        })
    }

    fn watch(&self, path: String, query: String) -> BoxFuture<'_, Result<Watched>> {
        Box::pin(watch::open(self.clone(), path, query))
    }

    fn stream(&self, ticket: StreamTicket) -> BoxFuture<'_, Result<Duplex>> {
        Box::pin(async move { self.opened.take(&ticket) })
    }
}

/// Adds the headers of `defaults` whose names `headers` lacks.
pub(crate) fn add_missing(headers: &mut HeaderMap, defaults: &HeaderMap) {
    for name in defaults.keys().filter(|name| !headers.contains_key(*name)).cloned().collect::<Vec<_>>() {
        for value in defaults.get_all(&name) {
            headers.append(name.clone(), value.clone());
        }
    }
}

fn to_http(request: &ApiRequest) -> Result<Request<Body>> {
    let or_json = |media_type: &str| match media_type {
        "" | codec::MSGPACK => codec::JSON.to_owned(),
        other => other.to_owned(),
    };
    let separator = if request.query.is_empty() { "" } else { "?" };
    let mut http = Request::builder()
        .method(request.method.verb().to_uppercase().as_str())
        .uri(escape(&format!("{}{separator}{}", request.path, request.query)))
        .header(header::ACCEPT, or_json(&request.accept))
        .header(header::USER_AGENT, user_agent());
    if !request.body.is_empty() {
        http = http.header(header::CONTENT_TYPE, or_json(&request.content_type));
    }
    let body = transcode::msgpack_to_json(&request.body).map_err(|error| CliError::message(error.to_string()))?;
    let invalid = |error| CliError::message(format!("invalid request for {:?}: {error}", request.path));
    http.body(kubus_http::full(body)).map_err(invalid)
}

/// Percent-encodes what a URI cannot contain. `--raw` passes on whatever the user typed.
fn escape(uri: &str) -> String {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>`".contains(&byte);
    uri.bytes().map(|byte| if is_allowed(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

fn from_http(code: StatusCode, headers: &HeaderMap, body: Bytes) -> Result<ApiResponse> {
    let warnings = headers.get_all(header::WARNING).iter().filter_map(warning).collect();
    let undecodable =
        |error: &dyn std::fmt::Display| CliError::message(format!("cannot decode the API server's response: {error}"));
    if !code.is_success() {
        let body = codec::encode(&status(code, &body)).map_err(|error| undecodable(&error))?.into();
        // A redirect is not followed, because it would carry the credentials to another server.
        let code = if code.as_u16() < 400 { StatusCode::BAD_GATEWAY } else { code };
        return Ok(ApiResponse { code: code.as_u16(), warnings, content_type: String::new(), body });
    }
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("text/plain");
    let (content_type, body) = match content_type.split(';').next().map(str::trim) {
        Some(codec::JSON) if body.is_empty() => (String::new(), body),
        Some(codec::JSON) => (String::new(), transcode::json_to_msgpack(&body).map_err(|error| undecodable(&error))?),
        _ => (content_type.to_owned(), body),
    };
    Ok(ApiResponse { code: code.as_u16(), warnings, content_type, body })
}

/// The `Status` in an error response. A proxy or a node may send plain text instead.
fn status(code: StatusCode, body: &[u8]) -> Value {
    if let Some(status) = serde_json::from_slice::<Value>(body).ok().filter(|status| status["kind"] == "Status") {
        return status;
    }
    let known = [Reason::BadRequest, Reason::Unauthorized, Reason::Forbidden, Reason::NotFound];
    let known = known.into_iter().chain([Reason::TooManyRequests, Reason::ServiceUnavailable, Reason::Timeout]);
    let reason = known.into_iter().find(|reason| reason.code() == code.as_u16()).unwrap_or(Reason::Unknown);
    let text: String = String::from_utf8_lossy(body).trim().chars().take(ERROR_TEXT_CHARS).collect();
    let has_text = !text.is_empty() && !code.is_redirection();
    ApiError::new(reason, if has_text { text } else { format!("the server responded with {code}") }).to_status()
}

/// The text of a `Warning: 299 - "text"` header.
fn warning(value: &HeaderValue) -> Option<String> {
    let value = String::from_utf8_lossy(value.as_bytes());
    let mut letters = value.strip_prefix("299 ")?.split_once('"')?.1.chars();
    let mut text = String::new();
    loop {
        match letters.next()? {
            '"' => return Some(text),
            '\\' => text.push(letters.next()?),
            letter => text.push(letter),
        }
    }
}

/// How long to wait before repeating a request. A write is repeated only if it was certainly not applied, and an
/// eviction never: `drain` reports its 429 and retries itself.
fn retry_delay(request: &ApiRequest, code: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    let is_repeatable = match code {
        StatusCode::TOO_MANY_REQUESTS => !request.path.ends_with("/eviction"),
        StatusCode::SERVICE_UNAVAILABLE => request.method == Method::Get,
        _ => false,
    };
    let seconds = headers.get(header::RETRY_AFTER).filter(|_| is_repeatable)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds)).filter(|delay| *delay <= RETRY_AFTER_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(header::HeaderName, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn json_becomes_messagepack_and_warnings_are_unquoted() {
        let sent = headers(&[
            (header::CONTENT_TYPE, "application/json; charset=utf-8"),
            (header::WARNING, r#"299 - "unknown field \"a\\b\"" "date""#),
            (header::WARNING, r#"110 - "stale""#),
        ]);
        let response = from_http(StatusCode::OK, &sent, Bytes::from_static(br#"{"a":[1]}"#)).expect("JSON");
        assert_eq!(codec::decode::<Value>(&response.body).expect("MessagePack"), serde_json::json!({"a": [1]}));
        assert_eq!(response.content_type, "");
        assert_eq!(response.warnings, [r#"unknown field "a\b""#]);
    }

    #[test]
    fn responses_of_proxies_become_errors() {
        for (code, body, expected) in [
            (502, "bad gateway\n", "Error from server: bad gateway"),
            (403, "", "Error from server (Forbidden): the server responded with 403 Forbidden"),
            (302, "<html>", "Error from server: the server responded with 302 Found"),
        ] {
            let code = StatusCode::from_u16(code).expect("a status code");
            let response = from_http(code, &HeaderMap::new(), body.into()).expect("a response");
            let error = ApiError::from_status(&codec::decode(&response.body).expect("a Status"));
            assert!(response.code >= 400);
            assert_eq!(CliError::Api(error).to_string(), expected);
        }
    }

    #[test]
    fn a_write_that_may_have_been_applied_is_not_repeated() {
        let sent = headers(&[(header::RETRY_AFTER, "1")]);
        for (method, path, code, is_repeated) in [
            (Method::Get, "/api", 503, true),
            (Method::Post, "/api/v1/namespaces", 429, true),
            (Method::Post, "/api/v1/namespaces", 503, false),
            (Method::Post, "/api/v1/namespaces", 504, false),
            (Method::Post, "/api/v1/namespaces/a/pods/b/eviction", 429, false),
        ] {
            let delay = retry_delay(&ApiRequest::new(method, path), StatusCode::from_u16(code).expect("a code"), &sent);
            assert_eq!(delay.is_some(), is_repeated, "{method:?} {path} {code}");
        }
    }

    #[test]
    fn raw_paths_are_escaped() {
        assert_eq!(escape("/api?labelSelector=a in (b)&x=%20#ü"), "/api?labelSelector=a%20in%20(b)&x=%20%23%C3%BC");
    }
}
