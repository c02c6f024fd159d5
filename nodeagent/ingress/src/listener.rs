//! The HTTP and HTTPS listeners. A port is open only while an Ingress or a Gateway needs it. If a LoadBalancer
//! Service uses the same port on this host, the first to claim it keeps it.

use crate::client_stream::ClientStream;
use crate::filters::client_certificate::Presented;
use crate::passthrough::Pods;
use crate::proxy::{Connection, HTTPS_PORT, Peer, Proxy};
use crate::proxy_protocol::{self, TrustedProxies};
use crate::{certificates, passthrough};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use k8s_openapi::api::core::v1::Service;
use kubus_http::{
    Activity, ConnectionLimit, TimeoutSwitch, WriteTimeout, accept, serve_connection, tls_handshake_with,
};
use rustls::ServerConfig;
use socket2::{Domain, Socket, Type};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Delay after a failed `bind`.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client may pause a download. The same as in nginx.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Connections that the kernel queues before they are accepted.
const BACKLOG: i32 = 4_096;

/// A listener on one port.
#[derive(Clone)]
pub struct Listener {
    /// The address to bind.
    pub address: SocketAddr,
    /// The TLS configuration, or `None` for plain HTTP.
    pub tls: Option<Arc<ServerConfig>>,
    /// Handles the requests.
    pub proxy: Proxy,
    /// The connection limit, shared by all listeners.
    pub places: Arc<ConnectionLimit>,
    /// Tracks open connections for draining.
    pub connections: TaskTracker,
}

/// Whose requests a listener serves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Those of Ingresses, and of the Gateways that share the port.
    Ingresses,
    Gateways,
    /// Those of the Gateway that has the listener's address to itself.
    OneGateway,
}

/// Whether a LoadBalancer Service uses TCP `port` on an address for which `is_own` is true.
pub fn is_used_by_load_balancer(services: &[Arc<Service>], port: u16, is_own: impl Fn(IpAddr) -> bool) -> bool {
    services.iter().any(|service| {
        let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        let mut addresses = status.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
        ports.into_iter().any(|own| own.port == i32::from(port) && own.protocol.as_deref().unwrap_or("TCP") == "TCP")
            && addresses.any(|at| at.ip.as_ref().and_then(|ip| ip.parse().ok()).is_some_and(&is_own))
    })
}

/// Whether `address` belongs to this host, which is the case if it can be bound.
pub fn is_local_address(address: IpAddr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

pub(crate) fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // `::` is for both families, whatever `net.ipv6.bindv6only` says.
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

impl Listener {
    /// Accepts connections whenever `open` is true.
    pub async fn run(self, mut open: watch::Receiver<bool>) {
        let mut last_error = String::new();
        while open.wait_for(|open| *open).await.is_ok() {
            let socket = match bind(self.address) {
                Ok(socket) => socket,
                Err(error) => {
                    if last_error != error.to_string() {
                        tracing::error!(address = %self.address, %error, "failed to open the Ingress listener; retrying");
                        last_error = error.to_string();
                    }
                    tokio::time::sleep(BIND_RETRY_INTERVAL).await;
                    continue;
                }
            };
            last_error.clear();
            tokio::select! {
                () = self.accept(&socket, Purpose::Ingresses, TrustedProxies::default()) => {}
                _ = open.wait_for(|open| !*open) => {}
            }
            tracing::info!(address = %self.address, "listener closed");
        }
    }

    /// Accepts connections forever.
    pub(crate) async fn accept(&self, socket: &TcpListener, purpose: Purpose, proxies: TrustedProxies) {
        tracing::info!(address = %self.address, "listening");
        let serve =
            |stream, address, place| self.clone().hand_over(stream, address, place, purpose, proxies.contains(address));
        accept(socket, &self.connections, &self.places, serve).await;
    }

    /// Serves a connection on one of the proxy's workers, or here if it has none.
    async fn hand_over(
        self,
        mut stream: TcpStream,
        mut address: SocketAddr,
        place: Option<OwnedSemaphorePermit>,
        purpose: Purpose,
        is_proxied: bool,
    ) {
        let mut came_to_https_port = false;
        if is_proxied {
            match Box::pin(proxy_protocol::read_client(&mut stream)).await {
                Ok(Some(client)) => {
                    address = client.address;
                    came_to_https_port = client.port == HTTPS_PORT;
                }
                Ok(None) => {}
                Err(error) if error.kind() == std::io::ErrorKind::Other => {
                    return tracing::warn!(%address, %error, "refused a connection that must use the PROXY protocol");
                }
                // A TCP health check sends nothing.
                Err(_) => return,
            }
        }
        let (port, is_tls) = (self.address.port(), self.tls.is_some());
        let mut connection =
            Connection::new(Arc::new(Peer { address: address.ip().to_canonical(), port, is_tls, place }));
        connection.has_tls_in_front = came_to_https_port && !is_tls;
        connection.serves_ingresses = purpose == Purpose::Ingresses;
        connection.own_address = (purpose == Purpose::OneGateway).then_some(self.address.ip());
        let proxy = self.proxy.clone();
        let Some(worker) = proxy.workers().choose() else {
            return Box::pin(self.serve(stream, address, connection)).await;
        };
        connection.pool = Some(worker.pool.clone());
        let (stream, connections) = (stream.into_std(), self.connections.clone());
        let serve = async move {
            match stream.and_then(TcpStream::from_std) {
                Ok(stream) => self.serve(stream, address, connection).await,
                Err(error) => tracing::warn!(%address, %error, "failed to hand a connection to a worker"),
            }
        };
        connections.spawn_on(serve, &worker.runtime);
    }

    async fn serve(self, stream: TcpStream, address: SocketAddr, mut connection: Connection) {
        let activity = Arc::new(Activity::new());
        if let Some(base) = &self.tls
            && self.proxy.table().has_streams(connection.query("").entrance)
        {
            let name = tokio::select! {
                name = Box::pin(passthrough::server_name(&stream)) => name,
                () = self.places.evicted(&activity) => return,
            };
            let Ok(name) = name else { return };
            let (found, has_https) = {
                let (table, query) = (self.proxy.table(), connection.query(&name));
                let has_ingresses = connection.serves_ingresses && table.ingresses > 0;
                (table.stream(&query).cloned(), has_ingresses || table.termination(&query).is_some())
            };
            if let Some((attachment, rule)) = found {
                let Some(pods) = Pods::of(&rule) else { return };
                let Some(termination) = &attachment.termination else {
                    return Box::pin(pods.forward(stream, &self.proxy)).await;
                };
                let Some(tls) = certificates::for_stream(base, termination, &name) else { return };
                if let Ok(stream) =
                    Box::pin(tls_handshake_with(stream, address, |_| tls, &activity, &self.places)).await
                {
                    Box::pin(pods.forward(stream, &self.proxy)).await;
                }
                return;
            } else if !has_https {
                return;
            }
        }
        let stream = WriteTimeout::new(stream, WRITE_TIMEOUT, TimeoutSwitch::default());
        let Some(base) = &self.tls else { return self.serve_http(stream, address, connection, activity).await };
        let mut asks_for_certificate = false;
        let choose = |name: Option<&str>| {
            connection.server_name = name.map(|name| name.trim_end_matches('.').to_owned());
            let query = connection.query(connection.server_name.as_deref().unwrap_or_default());
            let (configuration, asks) = certificates::choose(base, &self.proxy.table(), &query);
            asks_for_certificate = asks;
            configuration
        };
        if let Ok(stream) = tls_handshake_with(stream, address, choose, &activity, &self.places).await {
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            connection.presented = asks_for_certificate.then(|| Presented::new(chain));
            self.serve_http(stream, address, connection, activity).await;
        }
    }

    async fn serve_http<S>(self, stream: S, address: SocketAddr, connection: Connection, activity: Arc<Activity>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connections = self.proxy.records().metrics.connections.clone();
        connections.inc();
        let stop = self.proxy.stopping().child_token();
        let shared = Arc::new((self.proxy.clone(), connection, stop.clone()));
        let handle = move |request: Request<_>| {
            let shared = shared.clone();
            async move {
                let (proxy, connection, stop) = &*shared;
                let version = request.version();
                let mut response = proxy.serve(connection, request).await;
                if proxy.retired().initialized() {
                    close_after(&mut response, version, stop);
                }
                response
            }
        };
        serve_connection(ClientStream::new(stream), address, handle, activity, &self.places, &stop).await;
        connections.dec();
    }
}

/// Makes the client use a new connection for its next request. An idle connection is left open instead: its client may
/// be sending a request just then, and could not tell whether that was processed.
fn close_after<B>(response: &mut Response<B>, version: Version, stop: &CancellationToken) {
    if version == Version::HTTP_2 {
        // This sends GOAWAY, and lets the open streams finish.
        stop.cancel();
    } else if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_load_balancer_keeps_its_port() {
        let service = |port: u16, protocol: &str, ip: &str| {
            let ports = json!([{"port": port, "protocol": protocol}]);
            let status = json!({"loadBalancer": {"ingress": [{"ip": ip}]}});
            Arc::new(serde_json::from_value(json!({"spec": {"ports": ports}, "status": status})).expect("a service"))
        };
        for (service, expected) in [
            (service(80, "TCP", "192.0.2.1"), true),
            (service(80, "UDP", "192.0.2.1"), false),
            (service(81, "TCP", "192.0.2.1"), false),
            (service(80, "TCP", "192.0.2.2"), false),
        ] {
            let is_own = |address: IpAddr| address.to_string() == "192.0.2.1";
            assert_eq!(is_used_by_load_balancer(std::slice::from_ref(&service), 80, is_own), expected, "{service:?}");
        }
        assert!(is_local_address(IpAddr::from([127, 0, 0, 1])) && !is_local_address(IpAddr::from([192, 0, 2, 1])));
    }
}
