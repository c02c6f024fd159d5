//! Reads the JSON output of `ip route show`.

use super::kernel::{self, KernelError};
use ipnet::IpNet;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

/// One of the kernel's routes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// `None` for the default route.
    pub destination: Option<IpNet>,
    pub gateway: Option<Ipv4Addr>,
    /// The host to which its packets are tunnelled.
    pub tunnel_end: Option<Ipv4Addr>,
    pub metric: Option<u32>,
    /// Empty if the listing selects by protocol.
    pub protocol: String,
    /// Such as `unreachable`; empty for an ordinary route.
    pub kind: String,
}

/// The routes of both IP families that match `selector`.
pub async fn read(selector: &[&str]) -> Result<Vec<Route>, KernelError> {
    let mut routes = read_family("-4", selector).await?;
    routes.extend(read_family("-6", selector).await?);
    Ok(routes)
}

/// The same for the family that `flag` selects.
pub async fn read_family(flag: &str, selector: &[&str]) -> Result<Vec<Route>, KernelError> {
    let arguments = [&["-json", flag, "route", "show"][..], selector].concat();
    // The host may have no IPv6.
    let json = kernel::list("ip", &arguments).await?;
    if json.trim().is_empty() {
        return Ok(Vec::new());
    }
    Ok(serde_json::from_str(&json)?)
}

/// Not derived: iproute2 6.1 prints the fields of `encap` among the route's own, so that `dst` occurs twice.
impl<'de> Deserialize<'de> for Route {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(RouteVisitor)
    }
}

struct RouteVisitor;

impl<'de> Visitor<'de> for RouteVisitor {
    type Value = Route;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a route")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Route, A::Error> {
        let mut route = Route::default();
        let mut is_after_encap = false;
        while let Some((name, value)) = fields.next_entry::<String, Value>()? {
            let text = value.as_str().unwrap_or_default();
            match name.as_str() {
                "encap" => {
                    is_after_encap = true;
                    route.tunnel_end = value["dst"].as_str().and_then(|host| host.parse().ok());
                }
                "dst" if is_after_encap => route.tunnel_end = text.parse().ok(),
                "dst" => route.destination = destination(text),
                "gateway" => route.gateway = text.parse().ok(),
                "metric" => route.metric = value.as_u64().and_then(|metric| u32::try_from(metric).ok()),
                "protocol" => route.protocol = text.to_owned(),
                "type" => route.kind = text.to_owned(),
                _ => {}
            }
        }
        Ok(route)
    }
}

/// `ip` prints a single address without its prefix length.
fn destination(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnel_end_is_read_from_flat_and_from_nested_output() {
        let expected = Route {
            destination: "fd00::/64".parse().ok(),
            tunnel_end: Some(Ipv4Addr::new(192, 0, 2, 2)),
            metric: Some(4_000_000_007),
            ..Route::default()
        };
        for encap in [r#""ip", "id": 75, "dst": "192.0.2.2""#, r#"{"encap_type": "ip", "id": 75, "dst": "192.0.2.2"}"#]
        {
            let json = format!(r#"{{"dst": "fd00::/64", "encap": {encap}, "metric": 4000000007, "flags": []}}"#);
            assert_eq!(serde_json::from_str::<Route>(&json).expect("a route"), expected);
        }
    }
}
