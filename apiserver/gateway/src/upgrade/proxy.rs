//! The `proxy` subresource: forwards an HTTP request to a pod or Service over a connection tunnelled through NATS. The
//! `node` module serves node health and metrics, which need no tunnel.

use super::{StreamOpener, links, node, slot, spawn, stream_error};
use crate::Gateway;
use crate::gateway::api_request;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kubus_client::stream::{Connection, StreamError};
use kubus_http::{Body, BoxError, insecure_tls};
use kubus_proto::proxy::{KUBELET_PORT, ProxyPath, ProxyTarget};
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiError, Reason};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// How long to retry a Service without endpoints. The NATS client treats that error as transient.
const DEADLINE_MS: u64 = 3_000;
/// Hop-by-hop headers and cluster credentials, which must not reach the pod.
const STRIPPED_HEADERS: [HeaderName; 7] = [
    header::CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::AUTHORIZATION,
];

/// Handles a request for the `proxy` subresource.
pub async fn handle(
    gateway: &Gateway,
    on_behalf: OnBehalf,
    request: Request<Incoming>,
) -> Result<Response<Body>, ApiError> {
    let path = request.uri().path().to_owned();
    let cut = ProxyPath::cut(&path).ok_or_else(ApiError::unknown_path)?;
    let mut api = api_request(on_behalf, &request)?;
    (api.path, api.query) = (cut.resource.to_owned(), String::new());
    let mut opener = StreamOpener::new(gateway, api)?;
    opener.bus = opener.bus.with_deadline(Duration::from_millis(DEADLINE_MS));
    if cut.resource.starts_with(node::PATH) {
        let method = request.method().clone();
        if !node::is_streamed(&method, &cut) {
            return node::handle(&opener, &method, &cut).await;
        }
        let target = ProxyTarget::parse(&cut.name).ok_or_else(ApiError::unknown_path)?;
        if cut.rest.contains("logs") {
            node::authorize_logs(&opener, target.name).await?;
        }
        let (sender, receiver) = opener.port(KUBELET_PORT).await.map_err(connect_error)?;
        return exchange(gateway, Connection::new(sender, receiver), request, &cut, &target).await;
    }
    let (sender, receiver) = opener.open().await.map_err(connect_error)?;
    if cut.rest.is_empty() && matches!(*request.method(), http::Method::GET | http::Method::HEAD) {
        return Ok(with_slash(request.uri()));
    }
    let target = ProxyTarget::parse(&cut.name).ok_or_else(ApiError::unknown_path)?;
    let connection = Connection::new(sender, receiver);
    if target.https {
        let connection = insecure_tls::connect(connection).await.map_err(|error| failed(&error))?;
        exchange(gateway, connection, request, &cut, &target).await
    } else {
        exchange(gateway, connection, request, &cut, &target).await
    }
}

/// The 503 error for an unreachable backend.
pub(super) fn failed(error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Reason::ServiceUnavailable, format!("error trying to reach service: {error}"))
}

/// Maps a connection failure to 503, the only code on which clients that wait for a Service retry.
fn connect_error(error: StreamError) -> ApiError {
    match error {
        StreamError::Bus(_) => stream_error(error),
        other => failed(&other),
    }
}

/// Redirects to the path with a trailing slash, so that relative links resolve.
fn with_slash(uri: &Uri) -> Response<Body> {
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut out = Response::new(kubus_http::full(""));
    *out.status_mut() = StatusCode::MOVED_PERMANENTLY;
    if let Ok(location) = HeaderValue::from_str(&format!("{}/{query}", uri.path())) {
        out.headers_mut().insert(header::LOCATION, location);
    }
    out
}

/// Sends one request over a dedicated connection and returns the response.
async fn exchange<C>(
    gateway: &Gateway,
    connection: C,
    mut request: Request<Incoming>,
    cut: &ProxyPath<'_>,
    target: &ProxyTarget<'_>,
) -> Result<Response<Body>, ApiError>
where
    C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let handshake = http1::handshake(TokioIo::new(connection)).await;
    let (mut sender, driver) = handshake.map_err(|error| failed(&error))?;
    // The task ends with the response body, or when the request is dropped.
    tokio::spawn(async move {
        if let Err(error) = driver.with_upgrades().await {
            tracing::debug!(%error, "proxied connection failed");
        }
    });
    let client = hyper::upgrade::on(&mut request);
    let upgrade = request.headers().get(header::UPGRADE).cloned();
    let forwarded = forwarded(request, cut, target, upgrade.as_ref())?;
    let mut upstream = sender.send_request(forwarded).await.map_err(|error| failed(&error))?;
    let server = hyper::upgrade::on(&mut upstream);
    let switches = upstream.status() == StatusCode::SWITCHING_PROTOCOLS;
    let (mut parts, body) = upstream.into_parts();
    strip(&mut parts.headers);
    relocate(&mut parts.headers, cut.resource, target);
    if !switches {
        let response = Response::from_parts(parts, body.map_err(BoxError::from).boxed_unsync());
        return Ok(links::rewrite(response, cut.resource));
    }
    parts.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    spawn(gateway, slot()?, async move {
        if let (Ok(client), Ok(server)) = tokio::join!(client, server) {
            let (mut client, mut server) = (TokioIo::new(client), TokioIo::new(server));
            // Either side may disconnect at any time.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
        }
    });
    Ok(Response::from_parts(parts, kubus_http::full("")))
}

/// Builds the request that the pod receives.
fn forwarded(
    request: Request<Incoming>,
    cut: &ProxyPath<'_>,
    target: &ProxyTarget<'_>,
    upgrade: Option<&HeaderValue>,
) -> Result<Request<Incoming>, ApiError> {
    let (mut parts, body) = request.into_parts();
    let host = parts.headers.get(header::HOST).cloned();
    let host = host.or_else(|| parts.uri.authority().and_then(|all| HeaderValue::from_str(all.as_str()).ok()));
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location: PathAndQuery = format!("/{}{query}", cut.rest.strip_prefix('/').unwrap_or_default())
        .parse()
        .map_err(|error| failed(&error))?;
    parts.uri = Uri::from(location);
    parts.version = http::Version::HTTP_11;
    strip(&mut parts.headers);
    // Links in a compressed page could not be rewritten.
    if crate::gateway::header_text(&parts.headers, header::ACCEPT).contains("text/html") {
        parts.headers.remove(header::ACCEPT_ENCODING);
    }
    let mut set = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            parts.headers.insert(name, value);
        }
    };
    let own_host =
        if target.port.is_empty() { target.name.to_owned() } else { format!("{}:{}", target.name, target.port) };
    set(header::HOST, &own_host);
    set(HeaderName::from_static("x-forwarded-uri"), &format!("{}{}", cut.resource, cut.rest));
    set(HeaderName::from_static("x-forwarded-proto"), "https");
    if let Some(host) = host {
        parts.headers.insert(HeaderName::from_static("x-forwarded-host"), host);
    }
    if let Some(upgrade) = upgrade {
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        parts.headers.insert(header::UPGRADE, upgrade.clone());
    }
    Ok(Request::from_parts(parts, body))
}

/// Removes [`STRIPPED_HEADERS`] and the headers that `Connection` lists.
fn strip(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .filter(|name| name != header::UPGRADE)
        .collect();
    for name in named.iter().chain(&STRIPPED_HEADERS) {
        headers.remove(name);
    }
}

/// Rewrites a redirect to the backend itself, so that it goes through the proxy.
fn relocate(headers: &mut HeaderMap, resource: &str, target: &ProxyTarget<'_>) {
    let Some(location) = headers.get(header::LOCATION).and_then(|location| location.to_str().ok()) else { return };
    let Ok(uri) = location.parse::<Uri>() else { return };
    if uri.host().is_some_and(|host| host != target.name) || !uri.path().starts_with('/') {
        return;
    }
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if let Ok(location) = HeaderValue::from_str(&format!("{resource}{}{query}", uri.path())) {
        headers.insert(header::LOCATION, location);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_client::BusError;

    #[test]
    fn connection_failures_return_503() {
        for (error, code, message) in [
            (StreamError::Remote("refused".into()), 503, "error trying to reach service: refused"),
            (StreamError::Silent, 503, "error trying to reach service: the stream timed out waiting for its peer"),
            (StreamError::Bus(BusError::Api(ApiError::not_found("", "pods", "x"))), 404, "pods \"x\" not found"),
        ] {
            let error = connect_error(error);
            assert_eq!((error.reason.code(), error.message.as_str()), (code, message));
        }
    }
}
