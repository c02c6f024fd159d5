//! The HTTPS client for webhooks.

use super::exchange::{ExchangeError, Location, Server, collect, service_host};
use super::pool::Pool;
use super::tls::TlsConfigs;
use super::{Address, USER_AGENT, WebhookError, WebhookRequest, WebhookResult};
use http::{Request, StatusCode, Uri, header};
use http_body_util::Full;
use hyper::body::Bytes;
use kubus_storage::state::State;
use rustls::ClientConfig;
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of concurrent calls.
const IN_FLIGHT_LIMIT: usize = 512;
/// Maximum size of a response, enough for an object and its patch.
const RESPONSE_LIMIT_BYTES: usize = 4 * 1024 * 1024;
/// How much of an error response is quoted.
const ERROR_BODY_LIMIT_CHARS: usize = 1_024;

/// Calls webhooks. Clones share the connections and the concurrency limit.
#[derive(Clone)]
pub struct Webhooks {
    tls_configs: Arc<TlsConfigs>,
    pool: Arc<Pool>,
    in_flight: Arc<Semaphore>,
}

impl Default for Webhooks {
    fn default() -> Self {
        Self { tls_configs: Arc::default(), pool: Arc::default(), in_flight: Arc::new(Semaphore::new(IN_FLIGHT_LIMIT)) }
    }
}

/// The resolved address of a webhook.
#[derive(Debug, PartialEq)]
struct Target {
    /// The server to connect to.
    server: Server,
    location: Location,
    /// Path and query.
    path: String,
    /// The URL for error messages.
    url: String,
}

impl Webhooks {
    /// Calls a webhook. Services are resolved in `state`.
    pub async fn call(&self, request: &WebhookRequest, state: &State) -> WebhookResult {
        let seconds = request.timeout.as_secs();
        let target = target(&request.endpoint.place, seconds, state)?;
        let Ok(_permit) = self.in_flight.try_acquire() else { return Err(WebhookError::Busy(IN_FLIGHT_LIMIT)) };
        let tls = self.tls_configs.of(Some(&request.endpoint.ca_bundle))?;
        let body = serde_json::to_vec(&request.body).map_err(|e| WebhookError::Unreadable(e.to_string()))?;
        let timed_out = || WebhookError::Timeout { url: target.url.clone() };
        tokio::time::timeout(request.timeout, post(&self.pool, &target, tls, body)).await.map_err(|_| timed_out())?
    }
}

/// Resolves an address and, as Kubernetes does, adds the timeout as a query parameter.
fn target(place: &Address, seconds: u64, state: &State) -> Result<Target, WebhookError> {
    match place {
        Address::Url(url) => {
            let wrong = || WebhookError::Address(format!("unable to parse webhook url {url:?}"));
            let uri: Uri = url.parse().map_err(|_| wrong())?;
            let host = uri.host().ok_or_else(wrong)?.trim_matches(['[', ']']).to_owned();
            if uri.scheme_str() != Some("https") {
                return Err(wrong());
            }
            let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
            let path = format!("{}?timeout={seconds}s", uri.path());
            let url = format!("https://{authority}{path}");
            let server = Server { host: host.clone(), port: uri.port_u16().unwrap_or(443), name: host };
            Ok(Target { server, location: Location::External, path, url })
        }
        Address::Service { namespace, name, path, port } => {
            let name_inside = format!("{name}.{namespace}.svc");
            let path = format!("/{}?timeout={seconds}s", path.trim_start_matches('/'));
            let url = format!("https://{name_inside}:{port}{path}");
            let host = service_host(state, namespace, name);
            let host = host.map_err(|why| WebhookError::Service { url: url.clone(), why })?;
            Ok(Target {
                server: Server { host, port: *port, name: name_inside },
                location: Location::Cluster,
                path,
                url,
            })
        }
    }
}

async fn post(pool: &Pool, target: &Target, tls: Arc<ClientConfig>, body: Vec<u8>) -> WebhookResult {
    let broken = |why: String| WebhookError::Connection { url: target.url.clone(), why };
    let request = Request::post(target.path.as_str())
        .header(header::HOST, target.server.name.as_str())
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json")
        .header(header::USER_AGENT, USER_AGENT)
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| broken(error.to_string()))?;
    let exchange = async {
        collect(pool.send(&target.server, target.location, tls, request).await?, RESPONSE_LIMIT_BYTES, |_| Ok(())).await
    };
    let response = exchange.await.map_err(|error| match error {
        ExchangeError::Broken(why) => broken(why),
        ExchangeError::TooLarge(limit) => WebhookError::TooLarge(limit),
    })?;
    read(response.status(), response.body())
}

/// Parses a response as JSON. An error status gets the message that Kubernetes' client would report.
fn read(status: StatusCode, body: &[u8]) -> WebhookResult {
    if status.is_success() {
        return serde_json::from_slice::<Value>(body).map_err(|error| WebhookError::Unreadable(error.to_string()));
    }
    let text = || String::from_utf8_lossy(body).chars().take(ERROR_BODY_LIMIT_CHARS).collect::<String>();
    Err(WebhookError::Refused(match status.as_u16() {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        500.. => format!("an error on the server ({:?}) has prevented the request from succeeding", text().trim()),
        code => format!("the server responded with the status code {code} but did not return more information"),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_with_their_time() {
        let state = State::default();
        for (url, address, path) in [
            ("https://hooks.example.com/validate", ("hooks.example.com", 443), "/validate?timeout=10s"),
            ("https://127.0.0.1:8443", ("127.0.0.1", 8443), "/?timeout=10s"),
            ("https://[::1]:8443/x", ("::1", 8443), "/x?timeout=10s"),
        ] {
            let target = target(&Address::Url(url.to_owned()), 10, &state).expect(url);
            assert_eq!((target.server.host.as_str(), target.server.port), address);
            assert_eq!(target.path, path);
        }
        for url in ["http://hooks.example.com", "hooks", ""] {
            assert!(
                matches!(target(&Address::Url(url.to_owned()), 10, &state), Err(WebhookError::Address(_))),
                "{url}"
            );
        }
        let service = Address::Service { namespace: "ns".into(), name: "hook".into(), path: "p".into(), port: 443 };
        let error = target(&service, 3, &state).expect_err("no service");
        assert_eq!(error.to_string(), "Post \"https://hook.ns.svc:443/p?timeout=3s\": service \"hook\" not found");
    }

    #[test]
    fn refusals_are_told_as_clients_tell_them() {
        for (status, body, expected) in [
            (200, "{\"a\": 1}", Ok(serde_json::json!({"a": 1}))),
            (404, "", Err("the server could not find the requested resource")),
            (500, "boom\n", Err("an error on the server (\"boom\") has prevented the request from succeeding")),
            (302, "", Err("the server responded with the status code 302 but did not return more information")),
        ] {
            let result = read(StatusCode::from_u16(status).expect("status"), body.as_bytes());
            assert_eq!(result.map_err(|e| e.to_string()), expected.map_err(str::to_owned), "{status}");
        }
        assert!(matches!(read(StatusCode::OK, b"<html>"), Err(WebhookError::Unreadable(_))));
    }
}
