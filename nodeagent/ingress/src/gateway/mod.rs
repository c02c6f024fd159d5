//! Gateway API. `listeners`, `sets`, `policies` and `routes` compile its resources into the table that Ingresses use too, and
//! `status` turns the outcome into conditions. Pure; the crate `kubus-gateway-api` watches and writes the objects.

mod addresses;
mod features;
mod filters;
mod listeners;
mod matches;
mod policies;
mod routes;
mod rules;
mod sets;
pub mod status;
#[cfg(test)]
pub mod tests;
mod tls;

use crate::rules::Compiler;
use crate::table::{Entrance, Key};
use kubus_gateway_api::{Cache, Fault, Resources, RouteKind, types};
use listeners::GatewayOutcome;
use policies::Policies;
use routes::RouteOutcome;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Where the controller can be reached.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub addresses: Vec<IpAddr>,
    /// Whether it listens on loopback, where a Gateway can get an address of its own.
    pub has_spare_addresses: bool,
    pub http_port: u16,
    pub https_port: u16,
}

impl Endpoint {
    /// Where Ingresses are served, and whether with TLS.
    pub fn ingress_entrances(&self) -> [(Entrance, bool); 2] {
        [(self.http_port, false), (self.https_port, true)]
            .map(|(port, is_tls)| (Entrance { address: None, port }, is_tls))
    }

    /// The default ports stand for the controller's own, which differ where those are taken or need root.
    fn port(&self, is_tls: bool, written: u16) -> u16 {
        match (is_tls, written) {
            (false, 80) => self.http_port,
            (true, 443) => self.https_port,
            _ => written,
        }
    }
}

/// What became of the Gateways and routes.
pub struct Outcome<'a> {
    gateways: BTreeMap<&'a Key, GatewayOutcome<'a>>,
    routes: Vec<RouteOutcome<'a>>,
    policies: Policies<'a>,
}

impl Outcome<'_> {
    /// The ports to listen on, and whether each uses TLS.
    pub fn ports(&self) -> BTreeMap<Entrance, bool> {
        let listeners = self.gateways.values().flat_map(|gateway| &gateway.listeners);
        listeners.filter(|listener| listener.is_served()).map(|listener| (listener.entrance, listener.is_tls)).collect()
    }
}

/// Adds the Gateways of the built-in controller and their routes to the table.
pub fn add<'a>(compiler: &mut Compiler<'_>, resources: &'a Resources, endpoint: &Endpoint) -> Outcome<'a> {
    let mut gateways = listeners::add(compiler, resources, endpoint);
    let policies = Policies::new(compiler, resources, !gateways.is_empty());
    let routes = routes::add(compiler, resources, endpoint, &policies, &mut gateways);
    listeners::refuse_other_names(compiler, &gateways);
    Outcome { gateways, routes, policies }
}
