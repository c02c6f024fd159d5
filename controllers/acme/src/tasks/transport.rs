//! HTTPS to the CA. Unlike instant-acme's own client, it has timeouts and a size limit, and keeps an error's `Retry-After`.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{ACCEPT_ENCODING, HeaderValue};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use jiff::Timestamp;
use kubus_http::client::{ClientBuilder, Redirects, Timeout, status_with_reason};
use kubus_http::retry_after;
use kubus_proto::clock;
use serde::de::DeserializeOwned;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use ureq::Agent;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_LIMIT_BYTES: u64 = 1 << 20;
/// How often a request is repeated while the CA is busy, and after how long. Giving up would cost the whole order.
const BUSY_RETRIES: usize = 3;
const BUSY_DELAY: Duration = Duration::from_secs(2);
const BUSY_DELAY_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error("cannot read acme-ca-file: {0}")]
    CaFile(#[source] io::Error),
    #[error(transparent)]
    Request(#[from] ureq::Error),
    #[error(transparent)]
    Url(#[from] http::Error),
    #[error("the response has the status {0}")]
    Status(String),
    #[error("{url} responded with the status {}", status_with_reason(*.status, .body))]
    NotAcme { url: String, status: StatusCode, body: Bytes },
    #[error("the response is not valid: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Stopped(#[from] tokio::task::JoinError),
}

/// The connections of one task. Cheap to clone.
#[derive(Clone, Default)]
pub struct Transport {
    ca_file: Option<PathBuf>,
    agent: Arc<OnceLock<Agent>>,
    retry_at: Arc<Mutex<Option<Timestamp>>>,
}

impl Transport {
    pub fn new(ca_file: Option<PathBuf>) -> Self {
        Self { ca_file, ..Self::default() }
    }

    /// The latest `Retry-After` of the responses that were errors.
    pub fn retry_at(&self) -> Option<Timestamp> {
        *self.retry_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a JSON document and its `Retry-After`.
    pub async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<(T, Option<Timestamp>), TransportError> {
        let response = self.clone().send(Request::get(url).body(Vec::new())?).await?;
        if !response.status().is_success() {
            return Err(TransportError::Status(status_with_reason(response.status(), response.body())));
        }
        Ok((serde_json::from_slice(response.body())?, retry_time(response.headers())))
    }

    async fn send(self, request: Request<Vec<u8>>) -> Result<Response<Bytes>, TransportError> {
        let mut retries = 0..BUSY_RETRIES;
        loop {
            let transport = self.clone();
            let request = request.clone();
            let response = tokio::task::spawn_blocking(move || transport.send_blocking(request)).await??;
            // If the CA has used up the nonce, it says so, and instant-acme signs the request again.
            if let Some(delay) = busy_delay(&response, clock::now()).filter(|_| retries.next().is_some()) {
                tokio::time::sleep(delay).await;
                continue;
            }
            if !response.status().is_success() {
                let mut retry_at = self.retry_at.lock().unwrap_or_else(PoisonError::into_inner);
                *retry_at = retry_time(response.headers()).max(*retry_at);
            }
            return Ok(response);
        }
    }

    fn send_blocking(&self, mut request: Request<Vec<u8>>) -> Result<Response<Bytes>, TransportError> {
        let agent = self.agent().map_err(TransportError::CaFile)?;
        // The size limit counts compressed bytes.
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let response = if request.body().is_empty() { agent.run(request.map(drop)) } else { agent.run(request) };
        let (head, mut body) = response?.into_parts();
        Ok(Response::from_parts(head, body.with_config().limit(RESPONSE_LIMIT_BYTES).read_to_vec()?.into()))
    }

    fn agent(&self) -> io::Result<&Agent> {
        if let Some(agent) = self.agent.get() {
            return Ok(agent);
        }
        let builder = match &self.ca_file {
            Some(file) => ClientBuilder::external().trusting(&std::fs::read(file)?)?,
            None => ClientBuilder::external(),
        };
        Ok(self.agent.get_or_init(|| builder.blocking(Timeout::Request(REQUEST_TIMEOUT), Redirects::HttpsOnly)))
    }
}

/// The wait before a request is repeated, if the CA has turned it away for only a short time.
fn busy_delay(response: &Response<Bytes>, now: Timestamp) -> Option<Duration> {
    let asked = retry_after(response.headers(), now);
    let delay = match response.status() {
        StatusCode::TOO_MANY_REQUESTS => asked?,
        StatusCode::SERVICE_UNAVAILABLE => asked.unwrap_or(BUSY_DELAY),
        _ => return None,
    };
    (delay <= BUSY_DELAY_LIMIT).then_some(delay)
}

fn retry_time(headers: &HeaderMap) -> Option<Timestamp> {
    let now = clock::now();
    now.checked_add(retry_after(headers, now)?).ok()
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let url = head.uri.to_string();
            let response = transport.send(Request::from_parts(head, body.to_bytes().into())).await;
            // For the error page of a proxy, instant-acme would only report invalid JSON.
            let response = response.and_then(|response| {
                let status = response.status();
                let is_acme = status.is_success() || response.body().trim_ascii_start().starts_with(b"{");
                if is_acme {
                    Ok(response)
                } else {
                    Err(TransportError::NotAcme { url, status, body: response.into_body() })
                }
            });
            Ok(response.map_err(|error| instant_acme::Error::Other(error.into()))?.map(Full::new).into())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_refusal_is_waited_out() {
        for (status, header, seconds) in
            [(429, "5", Some(5)), (429, "3600", None), (429, "", None), (503, "", Some(2)), (200, "5", None)]
        {
            let response = Response::builder().status(status).header("retry-after", header).body(Bytes::new());
            let delay = busy_delay(&response.expect("a response"), Timestamp::UNIX_EPOCH);
            assert_eq!(delay, seconds.map(Duration::from_secs), "{status} {header}");
        }
    }
}
