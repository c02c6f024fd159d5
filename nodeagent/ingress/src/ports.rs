//! Opens and closes ports as Ingresses and Gateways need them.

use crate::listener::{Listener, Purpose, bind, is_local_address, is_used_by_load_balancer};
use crate::proxy_protocol::TrustedProxies;
use crate::table::Entrance;
use k8s_openapi::api::core::v1::Service;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// The open ports. Dropping it closes them; their connections stay open.
pub struct Ports {
    /// The listeners for Ingresses, from which those of other ports are derived.
    pub http: Listener,
    pub https: Listener,
    proxies: TrustedProxies,
    open: BTreeMap<Entrance, OpenPort>,
    /// The wanted ports that are not open, with the cause.
    pub unavailable: BTreeMap<Entrance, String>,
}

struct OpenPort {
    is_tls: bool,
    socket: Arc<TcpListener>,
    accepting: JoinHandle<()>,
}

impl Ports {
    pub fn new(http: Listener, https: Listener, proxies: TrustedProxies) -> Self {
        Self { http, https, proxies, open: BTreeMap::new(), unavailable: BTreeMap::new() }
    }

    /// Listens on the `wanted` ports, each with or without TLS, and on no others.
    pub async fn update(&mut self, wanted: &BTreeMap<Entrance, bool>, services: &[Arc<Service>]) {
        let is_unwanted = |entrance: &Entrance, port: &mut OpenPort| wanted.get(entrance) != Some(&port.is_tls);
        for (entrance, port) in self.open.extract_if(.., is_unwanted).collect::<Vec<_>>() {
            port.accepting.abort();
            // The port may be needed again with another protocol.
            _ = port.accepting.await;
            tracing::info!(entrance.port, "listener closed");
        }
        let previous = std::mem::take(&mut self.unavailable);
        for (&entrance, &is_tls) in wanted {
            // An open listener keeps its port.
            if !self.open.contains_key(&entrance)
                && let Err(error) = self.listen(entrance, is_tls, services)
            {
                if previous.get(&entrance) != Some(&error) {
                    tracing::error!(entrance.port, error, "failed to open the Ingress listener; retrying");
                }
                self.unavailable.insert(entrance, error);
            }
        }
    }

    pub async fn close(&mut self) {
        self.update(&BTreeMap::new(), &[]).await;
    }

    pub fn sockets(&self) -> impl Iterator<Item = &TcpListener> {
        self.open.values().map(|port| &*port.socket)
    }

    /// Accepts on those of a predecessor's `sockets` that are `wanted`, and closes the others.
    pub fn adopt(&mut self, sockets: Vec<std::net::TcpListener>, wanted: &BTreeMap<Entrance, bool>) {
        let mut by_address: BTreeMap<SocketAddr, _> =
            sockets.into_iter().filter_map(|socket| Some((socket.local_addr().ok()?, socket))).collect();
        for (&entrance, &is_tls) in wanted {
            // After an error, `update` opens the port anew.
            if let Some(Ok(socket)) = by_address.remove(&self.address(entrance)).map(TcpListener::from_std) {
                self.accept(entrance, is_tls, socket);
            }
        }
    }

    fn address(&self, entrance: Entrance) -> SocketAddr {
        SocketAddr::new(entrance.address.unwrap_or(self.http.address.ip()), entrance.port)
    }

    fn listen(&mut self, entrance: Entrance, is_tls: bool, services: &[Arc<Service>]) -> Result<(), String> {
        if is_used_by_load_balancer(services, entrance.port, is_local_address) {
            return Err("a LoadBalancer Service uses it".to_owned());
        }
        let socket = bind(self.address(entrance)).map_err(|error| error.to_string())?;
        self.accept(entrance, is_tls, socket);
        Ok(())
    }

    fn accept(&mut self, entrance: Entrance, is_tls: bool, socket: TcpListener) {
        let base = if is_tls { &self.https } else { &self.http };
        let listener = Listener { address: self.address(entrance), ..base.clone() };
        let purpose = match entrance.address {
            Some(_) => Purpose::OneGateway,
            None if entrance.port == base.address.port() => Purpose::Ingresses,
            None => Purpose::Gateways,
        };
        let proxies = self.proxies.clone();
        let socket = Arc::new(socket);
        let accepting = tokio::spawn(kubus_os::panics::fatal({
            let socket = socket.clone();
            async move { listener.accept(&socket, purpose, proxies).await }
        }));
        self.open.insert(entrance, OpenPort { is_tls, socket, accepting });
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        self.open.values().for_each(|port| port.accepting.abort());
    }
}
