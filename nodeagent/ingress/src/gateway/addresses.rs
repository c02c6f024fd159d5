//! Decides whether a Gateway shares the controller's addresses or gets one of its own. Pure.

use super::types::{Gateway, Object};
use super::{Endpoint, Fault};
use crate::table::covers;
use kubus_proto::json::items;
use serde_json::Value;
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};

/// The loopback addresses for Gateways are this prefix and 1 to 254.
const SPARE_PREFIX: [u8; 3] = [127, 80, 0];

/// What older Gateways have taken.
pub struct Addresses<'a> {
    endpoint: &'a Endpoint,
    /// The ports and hostnames of the listeners on the controller's addresses.
    shared: Vec<(u16, &'a str)>,
    taken: HashSet<IpAddr>,
    /// The spare addresses in any Gateway's spec or status, which others must not get.
    reserved: HashSet<IpAddr>,
}

fn value(address: &Value) -> Option<IpAddr> {
    address["value"].as_str()?.parse().ok()
}

fn spare() -> impl Iterator<Item = IpAddr> {
    let [a, b, c] = SPARE_PREFIX;
    (1..u8::MAX).map(move |last| Ipv4Addr::new(a, b, c, last).into())
}

fn is_spare(address: &IpAddr) -> bool {
    spare().any(|own| own == *address)
}

impl<'a> Addresses<'a> {
    pub fn new(endpoint: &'a Endpoint, all: impl Iterator<Item = &'a Object<Gateway>>) -> Self {
        let named = all.flat_map(|gateway| gateway.spec.addresses.iter().chain(items(&gateway.status["addresses"])));
        Self { endpoint, shared: Vec::new(), taken: HashSet::new(), reserved: named.filter_map(value).collect() }
    }

    /// Its own address, or `None` for the controller's. An address restricts who can connect, so it is never ignored.
    pub fn assign(&mut self, gateway: &'a Object<Gateway>) -> Result<Option<IpAddr>, Fault> {
        let (endpoint, spec) = (self.endpoint, &gateway.spec);
        if spec.addresses.iter().any(|address| address["type"].as_str().is_some_and(|kind| kind != "IPAddress")) {
            return Err(Fault::new("UnsupportedAddress", "only addresses of the type IPAddress are supported"));
        }
        let requested =
            spec.addresses.iter().filter(|address| address["value"].as_str().is_some_and(|it| !it.is_empty()));
        let requested: Vec<Option<IpAddr>> = requested.map(value).collect();
        let is_free =
            |address: &IpAddr| endpoint.has_spare_addresses && is_spare(address) && !self.taken.contains(address);
        let listeners = spec.listeners.iter().map(|own| (endpoint.port(own.is_tls(), own.port), own.hostname.as_str()));
        let overlaps = |(port, name): (u16, &str)| {
            self.shared.iter().any(|(own, other)| *own == port && (covers(name, other) || covers(other, name)))
        };
        let is_controllers = requested.len() == endpoint.addresses.len()
            && endpoint.addresses.iter().all(|own| requested.contains(&Some(*own)));
        let own = match requested[..] {
            [] => items(&gateway.status["addresses"]).filter_map(value).find(is_free).or_else(|| {
                let is_needed = listeners.clone().any(overlaps);
                spare().take_while(|_| is_needed).find(|own| is_free(own) && !self.reserved.contains(own))
            }),
            _ if is_controllers => None,
            [Some(address)] if is_free(&address) => Some(address),
            _ => {
                let message = "the controller cannot give the Gateway these addresses; remove spec.addresses";
                return Err(Fault::new(NOT_USABLE, message));
            }
        };
        match own {
            Some(address) => _ = self.taken.insert(address),
            None => self.shared.extend(listeners),
        }
        Ok(own)
    }
}

/// The reason for a Gateway that is accepted, but not programmed.
pub const NOT_USABLE: &str = "AddressNotUsable";
