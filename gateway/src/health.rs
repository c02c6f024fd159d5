//! `/livez`, `/readyz` and `/healthz` in the Kubernetes format. They need no authentication and respond without NATS.
//! <https://kubernetes.io/docs/reference/using-api/health-checks/>

use crate::Gateway;
use crate::response;
use http::{Response, StatusCode};
use kubus_http::Body;
use kubus_proto::path::query_pairs;
use kubus_proto::request::Method;
use kubus_proto::server_status::{STATUS_PATH, ServerStatus};
use kubus_proto::{ApiRequest, codec};
use std::fmt::Write;
use std::time::Duration;

#[doc(hidden)]
pub use crate::compat::health::*;

/// Timeout of the API server status request.
const STATUS_TIMEOUT_MS: u64 = 2_000;
/// Content type of the responses.
const TEXT: &str = "text/plain; charset=utf-8";

/// One health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// This process responds.
    Ping,
    /// The serving certificate is valid.
    Certificate,
    /// The gateway is connected to NATS.
    Bus,
    /// An API server responds and knows the leader.
    Apiserver,
    /// The gateway is not shutting down.
    Shutdown,
}

/// A health endpoint and its checks.
struct Group {
    name: &'static str,
    checks: &'static [Check],
}

/// Liveness covers only this process. Readiness also needs NATS and an API server.
const GROUPS: [Group; 3] = [
    Group { name: "livez", checks: &[Check::Ping, Check::Certificate] },
    Group { name: "readyz", checks: &[Check::Ping, Check::Certificate, Check::Bus, Check::Apiserver, Check::Shutdown] },
    Group { name: "healthz", checks: &[Check::Ping, Check::Certificate, Check::Bus, Check::Apiserver] },
];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::Ping => "ping",
            Check::Certificate => "certificate",
            Check::Bus => "bus",
            Check::Apiserver => "apiserver",
            Check::Shutdown => "shutdown",
        }
    }

    async fn passes(self, gateway: &Gateway) -> bool {
        match self {
            Check::Ping => true,
            Check::Certificate => gateway.certificate_is_valid(),
            Check::Bus => gateway.bus().is_ok_and(|bus| bus.is_connected()),
            Check::Apiserver => apiserver(gateway).await,
            Check::Shutdown => !gateway.stopping().is_cancelled(),
        }
    }
}

async fn apiserver(gateway: &Gateway) -> bool {
    let Ok(bus) = gateway.bus() else { return false };
    let bus = bus.with_deadline(Duration::from_millis(STATUS_TIMEOUT_MS));
    match bus.request_ok(ApiRequest::new(Method::Get, STATUS_PATH)).await {
        Ok(body) => codec::decode::<ServerStatus>(&body).is_ok_and(|status| status.leader.is_some()),
        Err(error) => {
            tracing::debug!(%error, "API server status request failed");
            false
        }
    }
}

/// Handles a health request. Returns `None` if `path` is not a health endpoint.
pub async fn handle(gateway: &Gateway, path: &str, query: &str) -> Option<Response<Body>> {
    let (name, one) = path.trim_matches('/').split_once('/').unwrap_or((path.trim_matches('/'), ""));
    let group = GROUPS.iter().find(|group| group.name == name)?;
    let pairs = query_pairs(query);
    let excluded = |check: &Check| pairs.iter().any(|(key, value)| key == "exclude" && value == check.name());
    let selected: Vec<Check> = match one {
        "" => group.checks.iter().copied().filter(|check| !excluded(check)).collect(),
        one => group.checks.iter().copied().filter(|check| check.name() == one).collect(),
    };
    if selected.is_empty() && !one.is_empty() {
        return Some(text(StatusCode::NOT_FOUND, "404 page not found\n".to_owned()));
    }
    let mut results = Vec::with_capacity(selected.len());
    for check in selected {
        results.push((check, check.passes(gateway).await));
    }
    let verbose = pairs.iter().any(|(key, _)| key == "verbose");
    let name = if one.is_empty() { name.to_owned() } else { format!("{name}/{one}") };
    let (code, body) = report(&name, &results, verbose);
    Some(text(code, body))
}

/// Formats check results as a status code and body.
fn report(name: &str, results: &[(Check, bool)], verbose: bool) -> (StatusCode, String) {
    let good = results.iter().all(|(_, good)| *good);
    if good && !verbose {
        return (StatusCode::OK, "ok".to_owned());
    }
    let mut body = String::new();
    for (check, good) in results {
        // Writing to a string cannot fail.
        let _ = match good {
            true => writeln!(body, "[+]{} ok", check.name()),
            false => writeln!(body, "[-]{} failed: reason withheld", check.name()),
        };
    }
    if good {
        body.push_str(&format!("{name} check passed\n"));
        (StatusCode::OK, body)
    } else {
        body.push_str(&format!("{name} check failed\n"));
        (StatusCode::INTERNAL_SERVER_ERROR, body)
    }
}

fn text(code: StatusCode, body: String) -> Response<Body> {
    let mut out = Response::new(kubus_http::full(body));
    *out.status_mut() = code;
    response::set_content_type(&mut out, TEXT);
    out.headers_mut().insert(http::header::X_CONTENT_TYPE_OPTIONS, http::HeaderValue::from_static("nosniff"));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_read_like_kubernetes() {
        let (good, bad) = ((Check::Ping, true), (Check::Bus, false));
        for (results, verbose, code, body) in [
            (vec![good], false, 200, "ok"),
            (vec![good], true, 200, "[+]ping ok\nreadyz check passed\n"),
            (vec![], true, 200, "readyz check passed\n"),
            (vec![good, bad], false, 500, "[+]ping ok\n[-]bus failed: reason withheld\nreadyz check failed\n"),
            (vec![good, bad], true, 500, "[+]ping ok\n[-]bus failed: reason withheld\nreadyz check failed\n"),
        ] {
            let got = report("readyz", &results, verbose);
            assert_eq!((got.0.as_u16(), got.1.as_str()), (code, body), "{results:?}");
        }
    }

    #[tokio::test]
    async fn paths_and_parameters_choose_checks() {
        let gateway = Gateway::new(tokio_util::sync::CancellationToken::new());
        for (path, query, code) in [
            ("/livez", "", Some(200)),
            ("/livez/", "verbose", Some(200)),
            ("/livez/ping", "", Some(200)),
            ("/livez/bus", "", Some(404)),
            ("/readyz", "", Some(500)),
            ("/readyz/bus", "", Some(500)),
            ("/readyz/ping", "", Some(200)),
            ("/readyz", "exclude=bus&exclude=apiserver", Some(200)),
            ("/healthz", "exclude=bus", Some(500)),
            ("/version", "", None),
            ("/livezz", "", None),
        ] {
            let got = handle(&gateway, path, query).await.map(|response| response.status().as_u16());
            assert_eq!(got, code, "{path}?{query}");
        }
    }
}
