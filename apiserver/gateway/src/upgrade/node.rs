//! The node proxy: the monitoring endpoints of a node agent. The control plane never connects to a node, so these requests
//! go over NATS.
//! <https://kubernetes.io/docs/reference/instrumentation/node-metrics/>

use super::StreamOpener;
use super::proxy::failed;
use crate::gateway::bus_error;
use crate::response;
use http::{Method, Response};
use kubus_client::metrics;
use kubus_http::Body;
use kubus_proto::proxy::{KUBELET_PORT, ProxyPath, ProxyTarget};
use kubus_proto::subject::node_identity;
use kubus_proto::{ApiError, ApiRequest, Reason, codec, request};
use serde_json::{Value, json};

/// The path prefix of all nodes.
pub(super) const PATH: &str = "/api/v1/nodes/";

/// A supported kubelet endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Endpoint {
    /// `/healthz`.
    Health,
    /// `/metrics`.
    Metrics,
    /// Any other path. The node agent decides whether it exists.
    Streamed,
}

/// Whether a request is proxied to the node agent over a stream.
pub(super) fn is_streamed(method: &Method, cut: &ProxyPath<'_>) -> bool {
    matches!(resolve(method, cut), Ok((_, Endpoint::Streamed)))
}

/// Serves a health or metrics request for a node.
pub(super) async fn handle(
    opener: &StreamOpener,
    method: &Method,
    cut: &ProxyPath<'_>,
) -> Result<Response<Body>, ApiError> {
    // Authorize first, so that an unauthorized client cannot probe for endpoints.
    opener.check().await.map_err(bus_error)?;
    let (node, endpoint) = resolve(method, cut)?;
    let reported = metrics::of(&opener.bus, &node_identity(&node)).await.map_err(bus_error)?;
    let Some(text) = reported else { return Err(failed(&"the node agent does not respond")) };
    let (text, content_type) = match endpoint {
        Endpoint::Health => ("ok".to_owned(), "text/plain; charset=utf-8"),
        Endpoint::Metrics | Endpoint::Streamed => (text, metrics::CONTENT_TYPE),
    };
    let mut out = Response::new(kubus_http::full(text));
    response::set_content_type(&mut out, content_type);
    Ok(out)
}

/// Log files also need `nodes/log`, since `nodes/proxy` is granted for monitoring and reaches nothing else of pods' output.
pub(super) async fn authorize_logs(opener: &StreamOpener, node: &str) -> Result<(), ApiError> {
    let attributes = json!({"verb": "get", "resource": "nodes", "subresource": "log", "name": node});
    let mut review = ApiRequest::new(request::Method::Post, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");
    review.on_behalf.clone_from(&opener.request.on_behalf);
    review.body =
        codec::encode(&json!({"spec": {"resourceAttributes": attributes}})).map_err(|error| failed(&error))?.into();
    let verdict = opener.bus.request_ok(review).await.map_err(bus_error)?;
    if codec::decode::<Value>(&verdict).is_ok_and(|verdict| verdict["status"]["allowed"] == true) {
        return Ok(());
    }
    Err(ApiError::new(
        Reason::Forbidden,
        format!("the log files of node {node:?} need the permission to get nodes/log"),
    ))
}

/// Returns the node name and the requested endpoint.
fn resolve(method: &Method, cut: &ProxyPath<'_>) -> Result<(String, Endpoint), ApiError> {
    let target = ProxyTarget::parse(&cut.name).ok_or_else(ApiError::unknown_path)?;
    if !target.port.is_empty() && target.port.parse() != Ok(KUBELET_PORT) {
        return Err(failed(&"only the kubelet port of a node can be proxied"));
    }
    if !matches!(*method, Method::GET | Method::HEAD) {
        return Err(ApiError::not_allowed());
    }
    let endpoint = match cut.rest {
        "/healthz" => Endpoint::Health,
        "/metrics" => Endpoint::Metrics,
        "" => return Err(ApiError::unknown_path()),
        _ => Endpoint::Streamed,
    };
    Ok((target.name.to_owned(), endpoint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_to_endpoints() {
        for (method, path, expected) in [
            (Method::GET, "n1/proxy/metrics", Ok(Endpoint::Metrics)),
            (Method::GET, "n1:10250/proxy/metrics", Ok(Endpoint::Metrics)),
            (Method::HEAD, "https:n1:10250/proxy/healthz", Ok(Endpoint::Health)),
            (Method::GET, "n1/proxy", Err(404)),
            (Method::GET, "n1/proxy/pods", Ok(Endpoint::Streamed)),
            (Method::POST, "n1/proxy/run/default/web/c", Err(405)),
            (Method::GET, "n1:22/proxy/metrics", Err(503)),
            (Method::POST, "n1/proxy/metrics", Err(405)),
        ] {
            let path = format!("{PATH}{path}");
            let found = resolve(&method, &ProxyPath::cut(&path).expect("a proxy's path"));
            let found = found.map_err(|error| error.reason.code());
            assert_eq!(found, expected.map(|endpoint| ("n1".to_owned(), endpoint)), "{method} {path}");
        }
    }
}
