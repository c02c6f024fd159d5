//! Opens and closes ports as Ingresses and Gateways need them.

use crate::listener::{Listener, bind, is_local_address, is_used_by_load_balancer};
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
    /// Each with whether it uses TLS.
    open: BTreeMap<u16, (bool, JoinHandle<()>)>,
    /// The wanted ports that are not open, with the cause.
    pub unavailable: BTreeMap<u16, String>,
}

impl Ports {
    pub fn new(http: Listener, https: Listener) -> Self {
        Self { http, https, open: BTreeMap::new(), unavailable: BTreeMap::new() }
    }

    /// Listens on the `wanted` ports, each with or without TLS, and on no others.
    pub async fn update(&mut self, wanted: &BTreeMap<u16, bool>, services: &[Arc<Service>]) {
        for (port, (_, task)) in
            self.open.extract_if(.., |port, (is_tls, _)| wanted.get(port).copied() != Some(*is_tls)).collect::<Vec<_>>()
        {
            task.abort();
            // The port may be needed again with another protocol.
            _ = task.await;
            tracing::info!(port, "listener closed");
        }
        let previous = std::mem::take(&mut self.unavailable);
        for (&port, &is_tls) in wanted {
            // An open listener keeps its port.
            if !self.open.contains_key(&port)
                && let Err(error) = self.listen(port, is_tls, services)
            {
                if previous.get(&port) != Some(&error) {
                    tracing::error!(port, error, "failed to open the Ingress listener; retrying");
                }
                self.unavailable.insert(port, error);
            }
        }
    }

    fn listen(&mut self, port: u16, is_tls: bool, services: &[Arc<Service>]) -> Result<(), String> {
        if is_used_by_load_balancer(services, port, is_local_address) {
            return Err("a LoadBalancer Service uses it".to_owned());
        }
        let base = if is_tls { &self.https } else { &self.http };
        let listener = Listener { address: SocketAddr::new(base.address.ip(), port), ..base.clone() };
        let (socket, serves_ingresses) =
            (bind(listener.address).map_err(|error| error.to_string())?, port == base.address.port());
        let task = tokio::spawn(kubus_client::internal::panics::fatal(async move {
            listener.accept(&socket, serves_ingresses).await
        }));
        self.open.insert(port, (is_tls, task));
        Ok(())
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        self.open.values().for_each(|(_, task)| task.abort());
    }
}
