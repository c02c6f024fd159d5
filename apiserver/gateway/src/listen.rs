//! The gateway's HTTPS listeners. [`kubus_http`] provides the accept loop, limits and timeouts.

use crate::credentials::Peer;
use crate::frame_batches::FrameBatches;
use crate::revocation::{self, LongRequest, Revocable};
use crate::tls::Tls;
use crate::tls::clients::ClientCertificate;
use crate::{Gateway, leader_path, response};
use futures::FutureExt;
use http::Request;
use hyper::body::Incoming;
use kubus_http::{
    Activity, ConnectionLimit, TimeoutSwitch, WRITE_TIMEOUT_MS, WriteTimeout, serve_connection, tls_handshake,
};
use kubus_os::panics;
use kubus_proto::{ApiError, Reason};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Connections that the kernel queues before they are accepted.
const BACKLOG: u32 = 1_024;

/// Binds a listening socket. If `is_shared`, a second gateway of the same user can bind the address too.
pub fn bind(address: SocketAddr, is_shared: bool) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    listen(socket, address, is_shared)
}

/// Binds an address that the host need not have yet. It is always shared.
pub(crate) fn bind_floating(address: std::net::SocketAddrV4) -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::IpFreebind, &true)?;
    listen(socket, address.into(), true)
}

fn listen(socket: TcpSocket, address: SocketAddr, is_shared: bool) -> std::io::Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(is_shared)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Serves up to `max` concurrent connections until the gateway stops, then drains them.
pub async fn serve(sockets: Vec<TcpListener>, tls: Tls, gateway: Gateway, max: usize) {
    let connections = TaskTracker::new();
    let limit = Arc::new(ConnectionLimit::new(max));
    let mut accepting = tokio::task::JoinSet::new();
    for socket in sockets {
        let (tls, gateway, connections, limit) = (tls.clone(), gateway.clone(), connections.clone(), limit.clone());
        accepting.spawn(panics::fatal(async move {
            let stop = gateway.stopping().clone();
            let serve = |stream, address, permit| {
                let (tls, gateway, limit) = (tls.clone(), gateway.clone(), limit.clone());
                async move {
                    connection(stream, address, &tls, gateway, &limit).await;
                    drop(permit);
                }
            };
            tokio::select! {
                () = stop.cancelled() => {}
                () = kubus_http::accept(&socket, &connections, &limit, serve) => {}
            }
        }));
    }
    while accepting.join_next().await.is_some() {}
    kubus_http::drain(&connections).await;
}

/// Serves one connection: TLS handshake, client certificate verification, then HTTP.
async fn connection(stream: TcpStream, address: SocketAddr, tls: &Tls, gateway: Gateway, limit: &ConnectionLimit) {
    let switch = TimeoutSwitch::default();
    let (metrics, activity) = (gateway.metrics(), Arc::new(Activity::new()));
    let stream = WriteTimeout::new(stream, Duration::from_millis(WRITE_TIMEOUT_MS), switch.clone());
    let revoked = CancellationToken::new();
    let stream = Revocable::new(stream, revoked.clone());
    let stream = match tls_handshake(stream, address, tls.server.clone(), &activity, limit).await {
        Ok(stream) => stream,
        Err(result) => return metrics.record_handshake(result),
    };
    metrics.record_handshake("ok");
    let guard = metrics.track_connection();
    let chain = stream.get_ref().1.peer_certificates();
    let shown = tls.clients.verify(chain);
    if let (ClientCertificate::Subject { .. }, Some([own, ..])) = (&shown, chain) {
        revocation::follow_certificate(tls.clients.clone(), own.clone().into_owned(), revoked.clone());
    }
    let peer = Arc::new(Peer { address, shown, paced: switch });
    let stop = Arc::new(gateway.stopping().child_token());
    let close = stop.clone();
    let handle = move |request: Request<Incoming>| {
        let (gateway, peer) = (gateway.clone(), peer.clone());
        let close = close.clone();
        let revoked = revoked.clone();
        let response = panics::contain(async move {
            let long = LongRequest::from_request(&gateway, &peer, &request);
            let response = gateway.handle_unboxed(&peer, request).await;
            if leader_path::closes_connection(&gateway, response.status()) {
                close.cancel();
            }
            match long {
                Some(long) => long.follow(response, revoked),
                None => response,
            }
        });
        let error = || ApiError::new(Reason::InternalError, "Internal error occurred: the request handler panicked");
        response.map(move |response| response.unwrap_or_else(|| response::from_error(&error())))
    };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    serve_connection(FrameBatches::new(stream, is_http2), address, handle, activity, limit, &stop).await;
    drop(guard);
}
