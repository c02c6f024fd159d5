//! proxy of a node: the pages that its agent has for whoever watches over nodes. An agent opens no port, so what it tells
//! comes over the bus. <https://kubernetes.io/docs/reference/instrumentation/node-metrics/>

use super::proxy::failed;
use super::{Opener, nowhere};
use crate::answer::{self, Body};
use crate::gateway::bus_error;
use crate::route::not_allowed;
use http::{Method, Response};
use kubus_client::metrics;
use kubus_proto::ApiError;
use kubus_proto::proxy::{KUBELET_PORT, ProxyPath, ProxyTarget, USAGE_PATHS};
use kubus_proto::subject::node_identity;

/// What the paths of all nodes begin with.
pub(super) const PATH: &str = "/api/v1/nodes/";

/// One page of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Page {
    /// Whether it answers.
    Health,
    /// What it counts.
    Metrics,
    /// The resource usage of its pods.
    Usage,
}

/// Whether a request is for resource usage, which is proxied to the node agent.
pub(super) fn is_streamed(method: &Method, cut: &ProxyPath<'_>) -> bool {
    matches!(wanted(method, cut), Ok((_, Page::Usage)))
}

/// Answers with a page of the node's agent.
pub(super) async fn answer(opener: &Opener, method: &Method, cut: &ProxyPath<'_>) -> Result<Response<Body>, ApiError> {
    // Who may not see a node's pages does not learn which there are.
    opener.check().await.map_err(bus_error)?;
    let (node, page) = wanted(method, cut)?;
    let told = metrics::of(&opener.bus, &node_identity(&node)).await.map_err(bus_error)?;
    let Some(text) = told else { return Err(failed(&"the node's agent does not answer")) };
    let (text, content_type) = match page {
        Page::Health => ("ok".to_owned(), "text/plain; charset=utf-8"),
        Page::Metrics | Page::Usage => (text, metrics::CONTENT_TYPE),
    };
    let mut out = Response::new(answer::full(text));
    answer::set_type(&mut out, content_type);
    Ok(out)
}

/// Name of the node and the page that is meant.
fn wanted(method: &Method, cut: &ProxyPath<'_>) -> Result<(String, Page), ApiError> {
    let target = ProxyTarget::parse(&cut.name).ok_or_else(nowhere)?;
    if !target.port.is_empty() && target.port.parse() != Ok(KUBELET_PORT) {
        return Err(failed(&"nodes open no ports"));
    }
    if !matches!(*method, Method::GET | Method::HEAD) {
        return Err(not_allowed());
    }
    let page = match cut.rest {
        "/healthz" => Page::Health,
        "/metrics" => Page::Metrics,
        path if USAGE_PATHS.contains(&path) => Page::Usage,
        _ => return Err(nowhere()),
    };
    Ok((target.name.to_owned(), page))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_to_pages() {
        for (method, path, expected) in [
            (Method::GET, "n1/proxy/metrics", Ok(Page::Metrics)),
            (Method::GET, "n1:10250/proxy/metrics", Ok(Page::Metrics)),
            (Method::HEAD, "https:n1:10250/proxy/healthz", Ok(Page::Health)),
            (Method::GET, "n1/proxy", Err(404)),
            (Method::GET, "n1/proxy/run/default/web/c", Err(404)),
            (Method::GET, "n1:22/proxy/metrics", Err(503)),
            (Method::POST, "n1/proxy/metrics", Err(405)),
        ] {
            let path = format!("{PATH}{path}");
            let found = wanted(&method, &ProxyPath::cut(&path).expect("a proxy's path"));
            let found = found.map_err(|error| error.reason.code());
            assert_eq!(found, expected.map(|page| ("n1".to_owned(), page)), "{method} {path}");
        }
    }
}
