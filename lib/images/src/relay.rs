//! Serves one repository to the Docker daemon on loopback, for the time of one pull.

use crate::upstream::Upstream;
use http::header::{ACCEPT, ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, HeaderName, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use kubus_http::{Body, BoxError, full};
use sha2::{Digest, Sha256};
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Docker opens at most one for each layer, and an image has at most 127.
const CONNECTIONS_LIMIT: usize = 256;
/// As in the distribution specification.
const MANIFEST_LIMIT_BYTES: usize = 4 << 20;
const PATH_PREFIX: &str = "kubus-pull-";

/// It stops when it is dropped.
pub struct Relay {
    /// The repository's name for Docker. Its path is random, because every local user can connect to the port.
    pub repository: String,
    forwarder: Arc<Forwarder>,
    _server: JoinSet<()>,
}

impl Relay {
    /// Listens on a free port.
    pub async fn start(upstream: Upstream) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let path = format!("{PATH_PREFIX}{}", uuid::Uuid::new_v4().simple());
        let repository = format!("{}/{path}", listener.local_addr()?);
        let mut server = JoinSet::new();
        let forwarder = Arc::new(Forwarder { upstream, prefix: format!("/v2/{path}/"), failure: OnceLock::new() });
        server.spawn(serve(listener, forwarder.clone()));
        Ok(Self { repository, forwarder, _server: server })
    }

    /// The source's first failure. Docker's error may lack the reason.
    pub fn failure(&self) -> Option<&str> {
        self.forwarder.failure.get().map(String::as_str)
    }

    /// The relay's address, if `name` is the temporary name of an image that came through one.
    pub fn address_in(name: &str) -> Option<SocketAddr> {
        let (host, path) = name.split_once('/')?;
        host.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback() && path.starts_with(PATH_PREFIX))
    }
}

async fn serve(listener: TcpListener, forwarder: Arc<Forwarder>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_LIMIT {
            let forwarder = forwarder.clone();
            let service = hyper::service::service_fn(move |request| forwarder.clone().respond(request));
            connections
                .spawn(http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service));
        }
    }
}

struct Forwarder {
    upstream: Upstream,
    prefix: String,
    failure: OnceLock<String>,
}

impl Forwarder {
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        if request.uri().path() == "/v2/" {
            return Ok(Response::new(full("{}")));
        }
        let path = request.uri().path().strip_prefix(&self.prefix).filter(|path| is_content(path));
        let Some(path) = path.filter(|_| [Method::GET, Method::HEAD].contains(request.method())) else {
            return Ok(failure(StatusCode::NOT_FOUND, "not found"));
        };
        let headers = selected(request.headers(), &[ACCEPT, RANGE]);
        // Docker would repeat a request that got a 5xx for a minute, while another source may have the image.
        let mut status = StatusCode::FAILED_DEPENDENCY;
        let result = match self.upstream.read(request.method().clone(), path, &headers).await {
            Ok(fetched) => {
                status = fetched.response.status();
                fetched.into_success().await
            }
            Err(error) => Err(error),
        };
        Ok(match result {
            Ok(mut response) => {
                let digest = HeaderName::from_static("docker-content-digest");
                let names = [CONTENT_TYPE, CONTENT_LENGTH, CONTENT_RANGE, ACCEPT_RANGES, digest];
                *response.headers_mut() = selected(response.headers(), &names);
                let has_content = request.method() == Method::GET && response.status() == StatusCode::OK;
                match path.strip_prefix("manifests/sha256:").filter(|_| has_content) {
                    Some(digest) => verified(response, digest).await,
                    None => response.map(|body| body.map_err(BoxError::from).boxed_unsync()),
                }
            }
            Err(error) => {
                self.failure.get_or_init(|| error.to_string());
                failure(status, &error.to_string())
            }
        })
    }
}

/// Docker verifies a manifest too. But its containerd image store keeps a wrong one, and then fails with every other source.
async fn verified(response: Response<Incoming>, digest: &str) -> Response<Body> {
    let (head, body) = response.into_parts();
    match Limited::new(body, MANIFEST_LIMIT_BYTES).collect().await.map(|body| body.to_bytes()) {
        Ok(manifest) if hex::encode(Sha256::digest(&manifest)) == digest => Response::from_parts(head, full(manifest)),
        Ok(_) => failure(StatusCode::FAILED_DEPENDENCY, "the manifest does not match its digest"),
        Err(error) => failure(StatusCode::FAILED_DEPENDENCY, &error.to_string()),
    }
}

/// Whether `path` names a manifest or a blob, and cannot lead out of the repository.
fn is_content(path: &str) -> bool {
    let name = path.strip_prefix("manifests/").or(path.strip_prefix("blobs/"));
    name.is_some_and(|name| {
        !name.starts_with('.') && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-:".contains(c))
    })
}

fn selected(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| names.contains(name));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn failure(status: StatusCode, message: &str) -> Response<Body> {
    let body = serde_json::json!({"errors": [{"code": "UNAVAILABLE", "message": message}]}).to_string();
    Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "application/json")
        .body(full(body))
        .expect("a valid header")
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_manifests_and_blobs_of_the_repository_are_forwarded() {
        assert!(["manifests/v1.2_a-b", "blobs/sha256:00"].into_iter().all(super::is_content));
        assert!(!["tags/list", "blobs/..", "blobs/../../other", "manifests/%2e%2e"].into_iter().any(super::is_content));
    }
}
