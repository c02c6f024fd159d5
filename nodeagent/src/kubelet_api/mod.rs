//! The kubelet's HTTPS API for monitoring software. It only reads, and no Kubus component uses it.
//! <https://kubernetes.io/docs/reference/access-authn-authz/kubelet-authn-authz/>

mod access;
mod cache;
mod listeners;
mod tls;

pub use listeners::{Listeners, is_local};

use crate::pod::context::Context;
use crate::stats::{self, Endpoint, Stats};
use access::{Access, Credential, Refusal};
use futures::future::join_all;
use http::request::Parts;
use http::{Response, StatusCode, header};
use kubus_http::{Activity, Body, ConnectionLimit, TimeoutSwitch, WRITE_TIMEOUT_MS, WriteTimeout};
use kubus_os::panics::contain;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tls::{CertifiedUser, Tls};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The most open connections. A new one displaces the one that has been idle longest.
const CONNECTIONS_LIMIT: usize = 128;

struct Server {
    tls: Tls,
    access: Access,
    stats: Arc<Stats>,
    limit: ConnectionLimit,
}

/// Serves the API on `listeners`, and reports why any is missing. Clients' certificates are verified with `authority`.
pub async fn serve(listeners: Listeners, authority: String, context: Arc<Context>, stats: Arc<Stats>) {
    let node = &context.node;
    let report = |problem: String| {
        tracing::warn!("{problem}");
        context.recorder.record_node(&node.name, true, "KubeletPortUnavailable", problem);
    };
    listeners.problem().into_iter().for_each(report);
    if listeners.port() == 0 {
        return;
    }
    let tls = match Tls::new(&node.name, &node.host_ip, &authority) {
        Ok(tls) => tls,
        Err(error) => return report(format!("the kubelet API is off: {error}")),
    };
    let access = Access::new(context.api.clone(), &node.name);
    let server = Arc::new(Server { tls, access, stats, limit: ConnectionLimit::new(CONNECTIONS_LIMIT) });
    let connections = TaskTracker::new();
    let accepting = listeners.sockets().iter().map(|socket| {
        kubus_http::accept(socket, &connections, &server.limit, |stream, address, permit| {
            let server = server.clone();
            async move {
                contain(server.connection(stream, address)).await;
                drop(permit);
            }
        })
    });
    tracing::info!(port = listeners.port(), "serving the kubelet API");
    tokio::join!(join_all(accepting), listeners.follow_interfaces());
}

impl Server {
    async fn connection(self: Arc<Self>, stream: TcpStream, address: SocketAddr) {
        let activity = Arc::new(Activity::new());
        let stream = WriteTimeout::new(stream, Duration::from_millis(WRITE_TIMEOUT_MS), TimeoutSwitch::default());
        let handshake = kubus_http::tls_handshake(stream, address, self.tls.server.clone(), &activity, &self.limit);
        let Ok(stream) = handshake.await else { return };
        let (server, certified) = (self.clone(), self.tls.verify(stream.get_ref().1.peer_certificates()));
        let handle = move |request: http::Request<_>| {
            let (server, certified, (head, _)) = (server.clone(), certified.clone(), request.into_parts());
            async move {
                let failed = || stats::text(StatusCode::INTERNAL_SERVER_ERROR, "the request's handler panicked\n");
                contain(server.respond(certified, head)).await.unwrap_or_else(failed)
            }
        };
        kubus_http::serve_connection(stream, address, handle, activity, &self.limit, &CancellationToken::new()).await;
    }

    async fn respond(&self, certified: Option<CertifiedUser>, request: Parts) -> Response<Body> {
        let Some(endpoint) = Endpoint::of(request.uri.path()) else { return stats::not_found() };
        // A connection may outlive its certificate.
        let certified = certified.filter(|user| jiff::Timestamp::now().as_second() <= user.not_after_s);
        let checked = match certified.map(Credential::Certificate).or_else(|| bearer(&request).map(Credential::Token)) {
            Some(credential) => self.access.check(&credential, &request.method, endpoint.subresources()).await,
            None => Err(Refusal::Unauthorized),
        };
        match checked {
            Ok(()) => self.stats.respond(endpoint, &request.method, &request.uri).await,
            Err(refusal) => stats::text(refusal.status(), refusal.to_string()),
        }
    }
}

fn bearer(request: &Parts) -> Option<String> {
    let (scheme, token) = request.headers.get(header::AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
}
