//! Any Kubernetes API server, over HTTPS. Callers use MessagePack as they do over NATS.

mod messages;
mod watch;

pub use messages::{add_missing, to_http};
pub use watch::Watch;
pub(crate) use watch::resuming;

use crate::BusError;
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use kubus_http::Body;
use kubus_http::client::{Client, RequestError};
use kubus_proto::{ApiError, ApiRequest, ApiResponse};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of a response. Lists come in pages, far below it.
const RESPONSE_LIMIT_BYTES: usize = 1 << 30;
/// Maximum size of an error response.
const ERROR_LIMIT_BYTES: usize = 1 << 20;

/// A request over HTTPS got no usable response.
#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Connection(RequestError),
    /// The request cannot be encoded, or the response cannot be decoded.
    #[error("{0}")]
    Malformed(String),
}

fn malformed(message: String) -> BusError {
    HttpsError::Malformed(message).into()
}

fn broken(error: &(dyn Error + 'static)) -> BusError {
    let cause = std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
    HttpsError::Connection(RequestError::Broken(cause.to_string())).into()
}

/// A client of one API server, with one user's credentials. It repeats no request. Clones share their connections.
#[derive(Clone)]
pub struct Https(Arc<Inner>);

struct Inner {
    url: String,
    client: Client<Body>,
    headers: HeaderMap,
    timeout: Duration,
}

impl Https {
    /// `headers` are added to each request that lacks them. `timeout` does not apply to the data of a stream.
    pub fn new(url: &str, client: Client<Body>, headers: HeaderMap, timeout: Duration) -> Self {
        Self(Arc::new(Inner { url: url.trim_end_matches('/').to_owned(), client, headers, timeout }))
    }

    /// Returns the complete response, whatever its status code.
    pub async fn request(&self, request: ApiRequest) -> Result<ApiResponse, BusError> {
        let request = to_http(&request)?;
        let response = self.send(request).await?;
        self.receive(response).await
    }

    /// Sends a request whose URI is a path, and returns as soon as the response begins.
    pub async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, BusError> {
        let url = format!("{}{}", self.0.url, request.uri().path_and_query().map_or("/", |path| path.as_str()));
        *request.uri_mut() = url.parse().map_err(|error| malformed(format!("invalid URL {url:?}: {error}")))?;
        *request.version_mut() = http::Version::HTTP_11;
        add_missing(request.headers_mut(), &self.0.headers);
        let response = tokio::time::timeout(self.0.timeout, self.0.client.request(request)).await;
        let response = response.map_err(|_| HttpsError::Timeout(self.0.timeout))?;
        Ok(response.map_err(HttpsError::Connection)?)
    }

    /// Reads the rest of a response.
    pub async fn receive(&self, response: Response<Incoming>) -> Result<ApiResponse, BusError> {
        let (head, body) = response.into_parts();
        let body = self.read(body, RESPONSE_LIMIT_BYTES).await?;
        messages::from_http(head.status, &head.headers, body)
    }

    /// The error that an unsuccessful response stands for.
    pub async fn error_of(&self, response: Response<Incoming>) -> BusError {
        let code = response.status();
        match self.read(response.into_body(), ERROR_LIMIT_BYTES).await {
            Ok(body) => ApiError::from_status(&messages::status(code, &body)).into(),
            Err(error) => error,
        }
    }

    async fn read(&self, body: Incoming, limit_bytes: usize) -> Result<Bytes, BusError> {
        let collected = tokio::time::timeout(self.0.timeout, Limited::new(body, limit_bytes).collect()).await;
        let collected = collected.map_err(|_| HttpsError::Timeout(self.0.timeout))?;
        Ok(collected.map_err(|error| broken(&*error))?.to_bytes())
    }
}
