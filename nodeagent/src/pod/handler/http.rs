//! GET requests to pods. Redirects are followed within the same host, as Kubernetes does.

use super::{DEFAULT_PORT, OUTPUT_LIMIT, Target, authority, dial_text};
use crate::pod::probe::Outcome;
use crate::runtime::Connection;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION, USER_AGENT};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::HTTPGetAction;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubus_client::insecure_tls;
use std::time::Duration;

/// Redirects that are followed.
const REDIRECT_LIMIT: usize = 10;
/// How the agent names itself, as servers' logs know it.
const AGENT: &str = "kube-probe/1.36";

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Url {
    tls: bool,
    host: String,
    port: u16,
    /// Path and query.
    path: String,
}

impl Url {
    fn text(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}{}", authority(&self.host, self.port), self.path)
    }

    /// The target of a redirect; `None` if it is on another host.
    fn redirected(&self, location: &str) -> Option<Self> {
        let uri: Uri = location.parse().ok()?;
        let path = uri.path_and_query().map_or("/", |p| p.as_str()).to_owned();
        let Some(host) = uri.host() else {
            let directory = self.path.rsplit_once('/').map_or("", |(directory, _)| directory);
            let path = if path.starts_with('/') { path } else { format!("{directory}/{path}") };
            return Some(Self { path, ..self.clone() });
        };
        let tls = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if tls { 443 } else { 80 });
        (host.trim_matches(['[', ']']) == self.host).then(|| Self { tls, host: self.host.clone(), port, path })
    }
}

/// An HTTP response.
pub(super) struct HttpResponse {
    status: u16,
    body: String,
}

/// Probes by a GET request.
pub(super) async fn probe(target: &Target<'_>, action: &HTTPGetAction, limit: Duration) -> Result<Outcome, String> {
    Ok(match get(target, action, limit).await? {
        Ok(HttpResponse { status: 200..300, .. }) => Outcome::Success,
        Ok(HttpResponse { status: 300..400, body }) => {
            Outcome::Warning(format!("Probe terminated redirects, Response body: {body}"))
        }
        Ok(HttpResponse { status, .. }) => Outcome::Failure(format!("HTTP probe failed with statuscode: {status}")),
        Err(error) => Outcome::Failure(error),
    })
}

/// Sends a GET request. The inner error is a failed request, the outer one an action without a valid target.
pub(super) async fn get(
    target: &Target<'_>,
    action: &HTTPGetAction,
    limit: Duration,
) -> Result<Result<HttpResponse, String>, String> {
    let path = action.path.as_deref().unwrap_or_default();
    let url = Url {
        tls: action.scheme.as_deref().is_some_and(|s| s.eq_ignore_ascii_case("https")),
        host: target.host(action.host.as_ref())?,
        port: match &action.port {
            IntOrString::String(name) if name.is_empty() => DEFAULT_PORT,
            port => target.port(port)?,
        },
        path: if path.starts_with('/') { path.to_owned() } else { format!("/{path}") },
    };
    let headers = headers(action, &url)?;
    let first = url.text();
    let late = || format!("Get {first:?}: context deadline exceeded (Client.Timeout exceeded while awaiting headers)");
    Ok(tokio::time::timeout(limit, follow(target, url, headers)).await.unwrap_or_else(|_| Err(late())))
}

fn headers(action: &HTTPGetAction, url: &Url) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for header in action.http_headers.iter().flatten() {
        let name: HeaderName = header.name.parse().map_err(|_| format!("invalid header name {:?}", header.name))?;
        let value = HeaderValue::from_str(&header.value).map_err(|_| format!("invalid value of header {name}"))?;
        headers.append(name, value);
    }
    let host = HeaderValue::from_str(&authority(&url.host, url.port)).map_err(|e| e.to_string())?;
    headers.entry(HOST).or_insert(host);
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
    headers.entry(ACCEPT).or_insert(HeaderValue::from_static("*/*"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(headers)
}

async fn follow(target: &Target<'_>, mut url: Url, headers: HeaderMap) -> Result<HttpResponse, String> {
    for _ in 0..REDIRECT_LIMIT {
        let (answer, location) =
            send(target, &url, &headers).await.map_err(|error| format!("Get {:?}: {error}", url.text()))?;
        let next = location.filter(|_| (300..400).contains(&answer.status)).and_then(|l| url.redirected(&l));
        match next {
            Some(next) => url = next,
            None => return Ok(answer),
        }
    }
    Err(format!("Get {:?}: stopped after {REDIRECT_LIMIT} redirects", url.text()))
}

async fn send(target: &Target<'_>, url: &Url, headers: &HeaderMap) -> Result<(HttpResponse, Option<String>), String> {
    let address = authority(&url.host, url.port);
    let connection = target.connect(&url.host, url.port).await.map_err(|e| dial_text(&address, &e))?;
    let connection: Box<dyn Connection> = if url.tls {
        Box::new(insecure_tls::connect(connection).await.map_err(|e| e.to_string())?)
    } else {
        connection
    };
    let (mut sender, driver) = http1::handshake(TokioIo::new(connection)).await.map_err(|e| text(&e))?;
    let driver = tokio::spawn(driver);
    let exchange = async {
        let mut request = Request::get(url.path.as_str()).body(Empty::<Bytes>::new()).map_err(|e| e.to_string())?;
        *request.headers_mut() = headers.clone();
        let response = sender.send_request(request).await.map_err(|e| text(&e))?;
        let status = response.status().as_u16();
        let location = response.headers().get(LOCATION).and_then(|l| l.to_str().ok()).map(str::to_owned);
        // A body that is too long or breaks off does not matter: the status says all.
        let body = Limited::new(response.into_body(), OUTPUT_LIMIT).collect().await;
        let body = body.map(|b| String::from_utf8_lossy(&b.to_bytes()).into_owned()).unwrap_or_default();
        Ok((HttpResponse { status, body }, location))
    };
    let answer = exchange.await;
    driver.abort();
    answer
}

/// What went wrong, as Go words it.
fn text(error: &hyper::Error) -> String {
    if error.is_incomplete_message() { "EOF".to_owned() } else { error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_stay_with_their_host() {
        let url = Url { tls: false, host: "10.0.0.1".to_owned(), port: 8080, path: "/a/b?c".to_owned() };
        assert_eq!(url.text(), "http://10.0.0.1:8080/a/b?c");
        for (location, expected) in [
            ("/x?y=1", Some("http://10.0.0.1:8080/x?y=1")),
            ("http://10.0.0.1:81/z", Some("http://10.0.0.1:81/z")),
            ("https://10.0.0.1/", Some("https://10.0.0.1:443/")),
            ("http://example.com/", None),
        ] {
            assert_eq!(url.redirected(location).map(|u| u.text()).as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn headers_are_the_users_where_they_are_given() {
        let url = Url { tls: false, host: "::1".to_owned(), port: 80, path: "/".to_owned() };
        let action = |headers| serde_json::from_value(serde_json::json!({"port": 80, "httpHeaders": headers}));
        let plain = headers(&action(serde_json::json!([])).expect("an action"), &url).expect("headers");
        assert!(plain[HOST] == "[::1]:80" && plain[USER_AGENT] == AGENT, "{plain:?}");
        let given = serde_json::json!([{"name": "host", "value": "shop"}, {"name": "X", "value": "1"}]);
        let given = headers(&action(given).expect("an action"), &url).expect("headers");
        assert!(given.get_all(HOST).iter().eq(["shop"]) && given["x"] == "1", "{given:?}");
        let wrong = headers(&action(serde_json::json!([{"name": "a b", "value": ""}])).expect("an action"), &url);
        assert_eq!(wrong, Err("invalid header name \"a b\"".to_owned()));
    }
}
