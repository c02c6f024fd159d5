//! Refuses a duration, size or address in the ClusterSettings that no host could apply. The hosts check the rest.

use ipnet::IpNet;
use kubus_api::internal::settings::{HISTORY_BYTES, LIFETIMES_S, SMALLEST_QUOTA_BYTES};
use kubus_proto::internal::address_range::AddressRange;
use kubus_proto::internal::time_span::Unit;
use kubus_proto::quantity::Quantity;
use kubus_proto::status::Cause;
use kubus_schema::causes;
use serde_json::Value;
use std::net::Ipv4Addr;

/// What is invalid about the changed settings. An invalid one that is stored already must not block the others.
pub(crate) fn validate(new: &Value, old: &Value) -> Vec<Cause> {
    let mut found = Vec::new();
    let settings = new["spec"].as_object().into_iter().flatten();
    for (name, value) in settings.filter(|(name, value)| old["spec"][name] != **value) {
        for item in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            let text = item.as_str().map_or_else(|| item.to_string(), str::to_owned);
            if let Err(detail) = check(name, &text) {
                found.push(causes::invalid(format!("spec.{name}"), item.clone(), detail));
            }
        }
    }
    found
}

fn check(name: &str, text: &str) -> Result<(), String> {
    match name {
        "node-grace-ms" => Unit::MILLISECONDS.count::<u64>(text).map(drop).map_err(|error| error.to_string()),
        "history-retention" | "backup-interval" => seconds(text).map(drop),
        "credential-lifetime" => require(LIFETIMES_S.contains(&seconds(text)?), "must be between 20s and 87600h"),
        "history-size" => {
            require(bytes(text).is_some_and(|size| HISTORY_BYTES.contains(&size)), "must be between 1Mi and 1Gi")
        }
        "store-quota" => {
            let is_large_enough = bytes(text).is_some_and(|size| size >= SMALLEST_QUOTA_BYTES);
            require(text == "auto" || is_large_enough, "must be auto or at least 1Mi")
        }
        _ if text.is_empty() => Ok(()),
        "api-address" => require(text.parse::<Ipv4Addr>().is_ok(), "must be an IPv4 address"),
        "pod-access-from" | "ingress-proxy-protocol-from" | "ingress-trusted-proxies" => {
            require(text.parse::<IpNet>().is_ok(), "must be a CIDR, such as 192.0.2.7/32")
        }
        "load-balancer-pool" => {
            require(text.parse::<AddressRange>().is_ok(), "must be a CIDR, or a range such as 192.0.2.200-192.0.2.250")
        }
        _ => Ok(()),
    }
}

fn require(holds: bool, detail: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(detail.to_owned()) }
}

fn seconds(text: &str) -> Result<u64, String> {
    require(Unit::SECONDS.warning("", text).is_none(), "needs a unit, such as s, m, h or d")?;
    Unit::SECONDS.count(text).map_err(|error| error.to_string())
}

fn bytes(text: &str) -> Option<u64> {
    u64::try_from(Quantity::parse(text).ok()?.value()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn changed_durations_sizes_and_addresses_are_parsed() {
        let valid = json!({"spec": {"node-grace-ms": 10_000, "history-retention": 0, "backup-interval": "1h30m",
            "credential-lifetime": "31536000s", "history-size": 268_435_456, "store-quota": "auto", "api-address": "",
            "pod-access-from": ["10.0.0.0/8"], "load-balancer-pool": ["192.0.2.200-192.0.2.250"]}});
        assert!(validate(&valid, &Value::Null).is_empty());
        let invalid = json!({"spec": {"node-grace-ms": "soon", "history-retention": 30, "backup-interval": "hourly",
            "credential-lifetime": "1s", "history-size": "2Gi", "store-quota": "1Ki", "api-address": "host",
            "pod-access-from": ["10.0.0.0/8", "10.0.0.0/80"], "load-balancer-pool": ["lan"]}});
        assert_eq!(validate(&invalid, &valid).len(), 9);
        assert!(validate(&invalid, &invalid).is_empty());
    }
}
