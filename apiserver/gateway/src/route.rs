//! Classifies a request by its method and URI.

use http::Uri;
use kubus_proto::path::{ResourcePath, asks_to_watch, decoded};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, Reason};

/// Subresources that stream or upgrade the connection.
const STREAMS: [&str; 5] = ["log", "exec", "attach", "portforward", "proxy"];

/// Which handler serves a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// Logs, exec, attach, port-forward or proxy.
    Upgrade,
    /// A watch.
    Watch {
        /// The collection or object, without the legacy `/watch` segment.
        path: String,
        /// The query string as the client sent it.
        query: String,
    },
    /// Any other request, which has a single response.
    Request,
}

/// Converts an HTTP method. Returns 405 for methods that Kubernetes does not use.
pub fn method(method: &http::Method) -> Result<Method, ApiError> {
    Ok(match *method {
        http::Method::GET | http::Method::HEAD => Method::Get,
        http::Method::POST => Method::Post,
        http::Method::PUT => Method::Put,
        http::Method::PATCH => Method::Patch,
        http::Method::DELETE => Method::Delete,
        _ => return Err(ApiError::not_allowed()),
    })
}

/// Like [`method`], for a request to `path`. The proxy also passes on OPTIONS, which is authorized like a GET.
pub(crate) fn method_at(verb: &http::Method, path: &str) -> Result<Method, ApiError> {
    let is_proxied = *verb == http::Method::OPTIONS && stream_of(path) == Some("proxy");
    if is_proxied { Ok(Method::Get) } else { method(verb) }
}

/// Classifies a request. Rejects ambiguous paths.
pub fn route(method: &http::Method, uri: &Uri) -> Result<Route, ApiError> {
    let path = uri.path();
    check(path)?;
    if stream_of(path).is_some() {
        return Ok(Route::Upgrade);
    }
    let query = uri.query().unwrap_or_default();
    if *method == http::Method::GET {
        if let Some(plain) = without_watch(path) {
            return Ok(Route::Watch { path: plain, query: query.to_owned() });
        }
        if asks_to_watch(query) && is_resource(path) {
            return Ok(Route::Watch { path: path.to_owned(), query: query.to_owned() });
        }
    }
    Ok(Route::Request)
}

/// Rejects paths that Kubernetes never uses and that two parsers might read differently: empty or dot segments,
/// percent-encoded dots and slashes, and control characters.
fn check(path: &str) -> Result<(), ApiError> {
    let refuse = |why: &str| Err(ApiError::new(Reason::BadRequest, format!("the path {path:?} {why}")));
    let Some(rest) = path.strip_prefix('/') else { return refuse("does not begin with a slash") };
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    for segment in own_segments(rest) {
        let plain = decoded(segment);
        if segment.is_empty() && !rest.is_empty() {
            return refuse("has an empty segment");
        }
        if plain == "." || plain == ".." {
            return refuse("has a \".\" or \"..\" segment");
        }
        if plain.chars().any(char::is_control) || plain.contains('\u{fffd}') {
            return refuse("contains control characters or invalid UTF-8");
        }
        if plain.contains('/') {
            return refuse("has a slash inside a segment");
        }
    }
    Ok(())
}

/// The segments that address the API. Those after `proxy` belong to the backend. Only the core group has proxy
/// subresources; in other groups `proxy` is an ordinary name.
fn own_segments(path: &str) -> impl Iterator<Item = &str> {
    let (mut proxied, is_core) = (false, path.starts_with("api/"));
    path.split('/').enumerate().map_while(move |(position, segment)| {
        let below = proxied;
        proxied |= is_core && position >= 4 && segment == "proxy";
        (!below).then_some(segment)
    })
}

/// The streaming subresource that `path` names. `proxy` includes anything below it.
fn stream_of(path: &str) -> Option<&str> {
    if !STREAMS.iter().any(|name| path.contains(name)) {
        return None;
    }
    let parts: Vec<&str> = path.trim_start_matches('/').splitn(8, '/').collect();
    let tail = match parts.as_slice() {
        ["api", _, "namespaces", _, "pods" | "services", _, tail @ ..] => tail,
        ["api", _, "nodes", _, tail @ ..] => tail,
        _ => return None,
    };
    match tail {
        [name] if STREAMS.contains(name) => Some(name),
        ["proxy", ..] => Some("proxy"),
        _ => None,
    }
}

fn is_resource(path: &str) -> bool {
    path.starts_with("/api/") || path.starts_with("/apis/")
}

/// Strips the legacy watch segment: `/api/v1/watch/pods` becomes `/api/v1/pods`.
fn without_watch(path: &str) -> Option<String> {
    if !path.contains("/watch/") {
        return None;
    }
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let head = match parts.as_slice() {
        ["api", _, "watch", _, ..] => 2,
        ["apis", _, _, "watch", _, ..] => 3,
        _ => return None,
    };
    let plain: Vec<&str> = parts[..head].iter().chain(&parts[head + 1..]).copied().collect();
    let plain = format!("/{}", plain.join("/"));
    ResourcePath::parse(&plain).is_some_and(|found| found.subresource.is_empty()).then_some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_find_their_way() {
        let watch = |path: &str, query: &str| Route::Watch { path: path.into(), query: query.into() };
        for (method, address, expected) in [
            ("GET", "/api/v1/pods", Route::Request),
            ("GET", "/", Route::Request),
            ("GET", "/apis/", Route::Request),
            ("GET", "/version?watch=true", Route::Request),
            ("GET", "/api/v1/pods?watch=true&limit=5", watch("/api/v1/pods", "watch=true&limit=5")),
            ("GET", "/api/v1/pods?watch=1", watch("/api/v1/pods", "watch=1")),
            ("GET", "/api/v1/pods?watch=0", Route::Request),
            ("GET", "/api/v1/pods?watch=false", Route::Request),
            ("GET", "/api/v1/pods?watch=False", Route::Request),
            ("GET", "/api/v1/watch/pods", watch("/api/v1/pods", "")),
            ("GET", "/api/v1/watch/namespaces/a/pods/b", watch("/api/v1/namespaces/a/pods/b", "")),
            ("GET", "/apis/apps/v1/watch/deployments", watch("/apis/apps/v1/deployments", "")),
            ("GET", "/api/v1/watch", Route::Request),
            ("POST", "/api/v1/pods?watch=true", Route::Request),
            ("GET", "/api/v1/namespaces/a/pods/b/log?follow=true", Route::Upgrade),
            ("POST", "/api/v1/namespaces/a/pods/b/exec?command=sh", Route::Upgrade),
            ("GET", "/api/v1/namespaces/a/pods/b/portforward", Route::Upgrade),
            ("GET", "/api/v1/namespaces/a/pods/b:80/proxy/x/y//z", Route::Upgrade),
            ("GET", "/api/v1/namespaces/a/services/b/proxy", Route::Upgrade),
            ("GET", "/api/v1/nodes/n/proxy/stats/summary", Route::Upgrade),
            ("GET", "/api/v1/namespaces/a/pods/b/status", Route::Request),
            ("GET", "/api/v1/namespaces/log", Route::Request),
            ("GET", "/apis/apps/v1/namespaces/a/deployments/b/log", Route::Request),
        ] {
            let uri: Uri = address.parse().expect(address);
            let method: http::Method = method.parse().expect("method");
            assert_eq!(route(&method, &uri).expect(address), expected, "{method} {address}");
        }
    }

    #[test]
    fn paths_that_can_be_misread_are_refused() {
        for path in [
            "//api/v1/pods",
            "/api//v1/pods",
            "/api/v1/pods//",
            "/api/v1/namespaces/../pods",
            "/api/v1/namespaces/./pods",
            "/api/v1/namespaces/%2e%2e/pods",
            "/api/v1/namespaces/%2E/pods",
            "/api/v1/namespaces/a%2fpods%2fb/secrets",
            "/api/v1/namespaces/a%00/pods",
            "/api/v1/namespaces/a%ff/pods",
            "/api/v1/namespaces/a/pods/b/exec/../log",
            "/apis/example.com/v1/namespaces/proxy/machines/a%2fconsole",
        ] {
            let error = route(&http::Method::GET, &path.parse().expect(path)).expect_err(path);
            assert_eq!(error.reason, Reason::BadRequest, "{path}");
        }
    }

    #[test]
    fn other_methods_are_not_allowed() {
        for name in ["OPTIONS", "TRACE", "CONNECT", "PROPFIND"] {
            assert_eq!(method(&name.parse().expect(name)).expect_err(name).reason, Reason::MethodNotAllowed);
        }
    }

    #[test]
    fn only_the_proxy_takes_options() {
        for (below, is_allowed) in [("/proxy", true), ("/proxy/x", true), ("/exec", false), ("", false)] {
            let path = format!("/api/v1/namespaces/proxy/pods/proxy{below}");
            assert_eq!(method_at(&http::Method::OPTIONS, &path).is_ok(), is_allowed, "{path}");
        }
    }
}
