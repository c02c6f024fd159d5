//! The API server over HTTPS, as kubectl reaches it. This adds a kubeconfig's changing credentials, retries and streams
//! to [`Https`].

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
use credentials::Credentials;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use kubus_client::BusError;
use kubus_client::https::{Https, HttpsError};
use kubus_http::Body;
use kubus_http::client::RequestError;
use kubus_proto::request::Method;
use kubus_proto::stream::{STREAM_ACCEPT, StreamTicket};
use kubus_proto::{ApiRequest, ApiResponse};
use std::sync::Arc;
use std::time::Duration;
use streams::Opened;

pub(crate) use credentials::identity_headers;

/// Default timeout of a request. It exceeds the API server's own.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(70);
/// Attempts for a request that the server asks to repeat.
const ATTEMPT_LIMIT: usize = 10;
/// Longest `Retry-After` that is waited for.
const RETRY_AFTER_LIMIT: Duration = Duration::from_secs(10);

/// A client of one API server. Clones share their connections and credentials.
#[derive(Clone)]
pub(crate) struct HttpsServer {
    credentials: Arc<Credentials>,
    opened: Arc<Opened>,
}

impl HttpsServer {
    /// Creates a client that connects on demand. `timeout` applies to each request, but not to a stream's data.
    pub(crate) fn new(endpoint: Endpoint, timeout: Option<Duration>) -> Self {
        Self {
            credentials: Arc::new(Credentials::new(endpoint, timeout.unwrap_or(REQUEST_TIMEOUT))),
            opened: Arc::default(),
        }
    }

    /// The server's URL.
    pub(crate) fn url(&self) -> &str {
        &self.credentials.endpoint.cluster.server
    }

    /// A client with the user's current credentials. It may wait for a credential plugin.
    pub(crate) async fn client(&self) -> Result<Https> {
        Ok(self.credentials.session().await?.client.clone())
    }

    /// Sends a request whose URI is a path, and returns as soon as the response begins. The user's credentials are
    /// added unless the request has its own.
    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        let client = self.client().await?;
        self.send_with(&client, request).await
    }

    async fn send_with(&self, client: &Https, request: Request<Body>) -> Result<Response<Incoming>> {
        let response = client.send(request).await.map_err(|error| self.describe(error))?;
        if response.status() == StatusCode::UNAUTHORIZED {
            self.credentials.forget().await;
        }
        Ok(response)
    }

    fn describe(&self, error: BusError) -> CliError {
        match error {
            BusError::Https(HttpsError::Timeout(timeout)) => CliError::Connection(format!(
                "Unable to connect to the server: {} did not respond within {timeout:?}; see --request-timeout",
                self.url()
            )),
            BusError::Https(HttpsError::Connection(error)) => self.unreachable(&error),
            other => other.into(),
        }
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

    /// Opens a response that is a stream, or fails with the server's error.
    async fn open_body(&self, request: &ApiRequest) -> Result<Incoming> {
        let client = self.client().await?;
        let response = self.send_with(&client, to_http(request)?).await?;
        if !response.status().is_success() {
            return Err(self.describe(client.error_of(response).await));
        }
        Ok(response.into_body())
    }

    async fn exchange(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let client = self.client().await?;
        let mut response = self.send_with(&client, to_http(request)?).await?;
        for _ in 1..ATTEMPT_LIMIT {
            let Some(delay) = retry_delay(request, response.status(), response.headers()) else { break };
            tokio::time::sleep(delay).await;
            response = self.send_with(&client, to_http(request)?).await?;
        }
        client.receive(response).await.map_err(|error| self.describe(error))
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

fn to_http(request: &ApiRequest) -> Result<Request<Body>> {
    Ok(kubus_client::https::to_http(&ApiRequest { user_agent: user_agent(), ..request.clone() })?)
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
    use http::HeaderValue;

    fn headers(pairs: &[(header::HeaderName, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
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
}
