//! Opens and closes ports as Ingresses and Gateways need them.

use crate::listener::{Listener, Purpose, bind, is_local_address, is_used_by_load_balancer};
use crate::proxy_protocol::TrustedProxies;
use crate::table::Entrance;
use k8s_openapi::api::core::v1::Service;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// The open ports. Dropping it closes them; their connections stay open.
pub struct Ports {
    /// The listeners for Ingresses, from which those of other ports are derived.
    pub http: Listener,
    pub https: Listener,
    proxies: TrustedProxies,
    /// Each with whether it uses TLS.
    open: BTreeMap<Entrance, (bool, JoinHandle<()>)>,
    /// The wanted ports that are not open, with the cause.
    pub unavailable: BTreeMap<Entrance, String>,
}

impl Ports {
    pub fn new(http: Listener, https: Listener, proxies: TrustedProxies) -> Self {
        Self { http, https, proxies, open: BTreeMap::new(), unavailable: BTreeMap::new() }
    }

    /// Listens on the `wanted` ports, each with or without TLS, and on no others.
    pub async fn update(&mut self, wanted: &BTreeMap<Entrance, bool>, services: &[Arc<Service>]) {
        for (entrance, (_, task)) in self
            .open
            .extract_if(.., |entrance, (is_tls, _)| wanted.get(entrance).copied() != Some(*is_tls))
            .collect::<Vec<_>>()
        {
            task.abort();
            // The port may be needed again with another protocol.
            _ = task.await;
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

    fn listen(&mut self, entrance: Entrance, is_tls: bool, services: &[Arc<Service>]) -> Result<(), String> {
        let Entrance { address, port } = entrance;
        if is_used_by_load_balancer(services, port, is_local_address) {
            return Err("a LoadBalancer Service uses it".to_owned());
        }
        let base = if is_tls { &self.https } else { &self.http };
        let listener =
            Listener { address: SocketAddr::new(address.unwrap_or(base.address.ip()), port), ..base.clone() };
        let socket = bind(listener.address).map_err(|error| error.to_string())?;
        let purpose = match address {
            Some(_) => Purpose::OneGateway,
            None if port == base.address.port() => Purpose::Ingresses,
            None => Purpose::Gateways,
        };
        let proxies = self.proxies.clone();
        let task =
            tokio::spawn(kubus_os::panics::fatal(async move { listener.accept(&socket, purpose, proxies).await }));
        self.open.insert(entrance, (is_tls, task));
        Ok(())
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        self.open.values().for_each(|(_, task)| task.abort());
    }
}
