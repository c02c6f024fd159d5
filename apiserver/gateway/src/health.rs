//! `/livez`, `/readyz` and `/healthz` in the Kubernetes format. They need no authentication and respond without NATS.
//! <https://kubernetes.io/docs/reference/using-api/health-checks/>

use crate::{Gateway, response};
use http::{Response, StatusCode};
use kubus_client::connection::has_path;
use kubus_client::{Bus, local_server};
use kubus_http::Body;
use kubus_proto::chunk::Joiner;
use kubus_proto::path::query_pairs;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, ApiResponse, codec, subject};
use std::fmt::Write;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Timeout of the request for the API server's readiness.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Content type of the responses.
const TEXT: &str = "text/plain; charset=utf-8";

/// One health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// This process responds.
    Ping,
    /// The serving certificate is valid.
    Certificate,
    /// The gateway is connected to NATS, and reaches the leader there.
    Bus,
    /// An API server can serve.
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
            Check::Bus => gateway.bus().is_ok_and(|bus| bus.is_connected() && has_path(bus)),
            Check::Apiserver => match gateway.bus() {
                Ok(bus) => gateway.last_probe().share(Box::pin(apiserver(bus))).await,
                Err(_) => false,
            },
            Check::Shutdown => !gateway.stopping().is_cancelled(),
        }
    }
}

/// The last result of [`Check::Apiserver`] and when it arrived. Concurrent probes share one request, since anyone may
/// send them.
#[derive(Default)]
pub(crate) struct LastProbe(Mutex<Option<(Instant, bool)>>);

impl LastProbe {
    async fn share(&self, probe: impl Future<Output = bool>) -> bool {
        let arrived = Instant::now();
        let mut last = self.0.lock().await;
        match *last {
            Some((at, is_ready)) if at > arrived => is_ready,
            _ => {
                let is_ready = probe.await;
                *last = Some((Instant::now(), is_ready));
                is_ready
            }
        }
    }
}

/// On a control plane host of a multi-host cluster, only that host's API server counts. Elsewhere, any one does.
async fn apiserver(bus: &Bus) -> bool {
    let request = ApiRequest::new(Method::Get, "/readyz");
    let local =
        local_server(bus).filter(|server| server.host.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback()));
    let Some((nats, server)) = bus.nats().zip(local) else {
        return bus.with_deadline(PROBE_TIMEOUT).request_ok(request).await.is_ok();
    };
    let response = async {
        let subject = subject::api_local(bus.identity(), &server.server_name);
        let message = nats.request(subject, codec::encode(&request).ok()?.into()).await.ok()?;
        // The response is a single chunk.
        ApiResponse::decode(&Joiner::default().push(&message.payload).ok()??).ok()
    };
    // A request without a connection would be buffered.
    bus.is_connected() && matches!(timeout(PROBE_TIMEOUT, response).await, Ok(Some(response)) if response.code == 200)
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
        let has_passed = check.passes(gateway).await;
        gateway.metrics().record_check(group.name, check.name(), has_passed);
        results.push((check, has_passed));
    }
    let verbose = pairs.iter().any(|(key, _)| key == "verbose");
    let name = if one.is_empty() { name.to_owned() } else { format!("{name}/{one}") };
    let (code, mut body) = report(&name, &results, verbose);
    // `kubus status` finds MTU black holes with a large request and a response of the same size.
    body.extend(pairs.iter().filter(|(key, _)| key == "padding").map(|(_, padding)| " ".repeat(padding.len())));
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
    async fn concurrent_probes_share_one_request_and_a_later_one_sends_its_own() {
        let last = LastProbe::default();
        let probe = |is_ready| async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            is_ready
        };
        assert_eq!(tokio::join!(last.share(probe(true)), last.share(probe(false))), (true, true));
        assert!(!last.share(probe(false)).await);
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
