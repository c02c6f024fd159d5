//! Proxies a request to an aggregated API server.

use super::{Aggregation, Remote};
use crate::webhook::USER_AGENT;
use crate::webhook::exchange::{ExchangeError, Location, Server, collect, send, service_host};
use http::{HeaderName, HeaderValue, Request, Response, header};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use kubus_proto::codec::JSON;
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::user::UserInfo;
use kubus_storage::state::State;
use std::time::Duration;

/// Maximum size of a response body.
const RESPONSE_LIMIT_BYTES: usize = 32 * 1024 * 1024;
/// Timeout of a proxied request; slightly shorter than that of the incoming one.
const TIMEOUT: Duration = Duration::from_secs(25);

/// A request to proxy.
pub struct ProxyRequest<'a> {
    /// The method.
    pub method: Method,
    /// The path.
    pub path: &'a str,
    /// The query string; may be empty.
    pub query: &'a str,
    /// The `Accept` header.
    pub accept: &'a str,
    /// The content type that the client sent.
    pub content_type: &'a str,
    /// The body as JSON; may be empty.
    pub body: Vec<u8>,
    /// The authenticated user.
    pub user: &'a UserInfo,
}

impl Aggregation {
    /// Proxies a request and reads the whole response.
    pub async fn proxy(
        &self,
        remote: &Remote,
        request: ProxyRequest<'_>,
        state: &State,
    ) -> Result<Response<Bytes>, String> {
        self.forward(remote, request, state, |response| self.read(response)).await
    }

    /// Reads a response within its own limit and that of all responses.
    async fn read(&self, response: Response<Incoming>) -> Result<Response<Bytes>, ExchangeError> {
        let mut permits = Vec::new();
        let charge = |bytes: usize| {
            let permit = self.reading_bytes.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
            let busy = |_| ExchangeError::Broken("too many large responses are being read".to_owned());
            permit.map(|permit| permits.push(permit)).map_err(busy)
        };
        collect(response, RESPONSE_LIMIT_BYTES, charge).await
    }

    /// Proxies a watch. Returns its stream, or the whole response if that is an error.
    pub(crate) async fn watch(
        &self,
        remote: &Remote,
        request: ProxyRequest<'_>,
        state: &State,
    ) -> Result<Result<Incoming, Response<Bytes>>, String> {
        let read = |response: Response<Incoming>| async {
            if response.status().is_success() {
                Ok(Ok(response.into_body()))
            } else {
                self.read(response).await.map(Err)
            }
        };
        self.forward(remote, request, state, read).await
    }

    async fn forward<T, F: Future<Output = Result<T, ExchangeError>>>(
        &self,
        remote: &Remote,
        request: ProxyRequest<'_>,
        state: &State,
        read: impl FnOnce(Response<Incoming>) -> F,
    ) -> Result<T, String> {
        let Ok(_permit) = self.in_flight.try_acquire() else {
            return Err("too many requests to aggregated API servers are in flight".to_owned());
        };
        let host = service_host(state, &remote.namespace, &remote.service)?;
        let name = format!("{}.{}.svc", remote.service, remote.namespace);
        let tls = self.tls_configs.of(remote.authorities.as_deref()).map_err(|error| error.to_string())?;
        let server = Server { host, port: remote.port, name };
        let request = request.into_http(&server.name).map_err(|error| error.to_string())?;
        let response = async { read(send(&server, Location::Cluster, tls, request).await?).await };
        let response = tokio::time::timeout(TIMEOUT, response).await;
        response.map_err(|_| "context deadline exceeded".to_owned())?.map_err(|error| error.to_string())
    }
}

impl ProxyRequest<'_> {
    fn into_http(self, host: &str) -> Result<Request<Full<Bytes>>, http::Error> {
        let separator = if self.query.is_empty() { "" } else { "?" };
        let mut request = Request::builder()
            .method(self.method.verb().to_uppercase().as_str())
            .uri(format!("{}{separator}{}", self.path, self.query))
            .header(header::HOST, host)
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::ACCEPT, accepted(self.accept));
        if !self.body.is_empty() {
            request = request.header(header::CONTENT_TYPE, body_content_type(self.content_type));
        }
        let user = self.user;
        request = request.header("x-remote-user", HeaderValue::from_bytes(user.name.as_bytes())?);
        if !user.uid.is_empty() {
            request = request.header("x-remote-uid", HeaderValue::from_bytes(user.uid.as_bytes())?);
        }
        for group in &user.groups {
            request = request.header("x-remote-group", HeaderValue::from_bytes(group.as_bytes())?);
        }
        for (key, values) in &user.extra {
            let name =
                HeaderName::from_bytes(format!("x-remote-extra-{}", encode(key).replace(':', "%3A")).as_bytes())?;
            for value in values {
                request = request.header(&name, HeaderValue::from_bytes(value.as_bytes())?);
            }
        }
        request.body(Full::new(Bytes::from(self.body)))
    }
}

/// The JSON media types that the client accepts. Only JSON can be re-encoded for the bus.
fn accepted(accept: &str) -> String {
    let json: Vec<&str> = accept.split(',').map(str::trim).filter(|form| form.starts_with(JSON)).collect();
    if json.is_empty() { JSON.to_owned() } else { json.join(",") }
}

/// The body has been re-encoded as JSON. Only patches keep their content type.
fn body_content_type(content_type: &str) -> &str {
    if content_type.contains("patch") { content_type } else { JSON }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_its_user_and_what_it_takes() {
        let user = UserInfo {
            name: "jane".into(),
            groups: vec!["dev".into(), "ops".into()],
            extra: [("acme.com/project".to_owned(), vec!["x".to_owned()])].into(),
            ..UserInfo::default()
        };
        let request = ProxyRequest {
            method: Method::Patch,
            path: "/apis/g/v1/things/a",
            query: "dryRun=All",
            accept: "application/json;as=Table;v=v1;g=meta.k8s.io, application/vnd.kubernetes.protobuf",
            content_type: "application/merge-patch+json",
            body: b"{}".to_vec(),
            user: &user,
        };
        let request = request.into_http("things.default.svc").expect("a request");
        assert_eq!(
            (request.method().as_str(), request.uri().to_string()),
            ("PATCH", "/apis/g/v1/things/a?dryRun=All".into())
        );
        let text = |name: &str| {
            let all = request.headers().get_all(name).iter().map(|value| value.to_str().expect("text"));
            all.collect::<Vec<_>>().join("+")
        };
        for (name, expected) in [
            ("host", "things.default.svc"),
            ("accept", "application/json;as=Table;v=v1;g=meta.k8s.io"),
            ("content-type", "application/merge-patch+json"),
            ("x-remote-user", "jane"),
            ("x-remote-group", "dev+ops"),
            ("x-remote-extra-acme.com%2fproject", "x"),
        ] {
            assert_eq!(text(name), expected, "{name}");
        }
        assert_eq!((accepted("*/*").as_str(), body_content_type("application/yaml")), (JSON, JSON));
    }
}
