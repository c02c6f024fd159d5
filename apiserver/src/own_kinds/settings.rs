//! Refuses a duration, size or address in the ClusterSettings that no host could apply, and a user's change that would
//! delete data. The hosts check the rest.

use ipnet::IpNet;
use kubus_api::settings::{HISTORY_BYTES, LIFETIMES_S, SMALLEST_QUOTA_BYTES};
use kubus_proto::address_range::AddressRange;
use kubus_proto::quantity::Quantity;
use kubus_proto::status::Cause;
use kubus_proto::time_span::Unit;
use kubus_schema::causes;
use serde_json::Value;
use std::net::Ipv4Addr;

/// The settings that delete data when they are lowered.
const LIMITS: [&str; 5] =
    ["history-retention", "history-size", "backup-retention", "backup-keep-daily", "backup-keep-weekly"];

/// The limits that a write lowers. Only `kubus up` can ask for consent, and a host then writes the value as a component.
pub(crate) fn lowered_limits(new: &Value, old: &Value) -> Vec<Cause> {
    let mut found = Vec::new();
    for name in LIMITS {
        let amount = |object: &Value| {
            let text = text_of(&object["spec"][name]);
            if name == "history-retention" { seconds(&text).ok() } else { bytes(&text) }
        };
        let Some(wanted) = amount(new) else { continue };
        // A bucket that is turned off still has its recipient.
        if name.starts_with("backup-keep-") && old["spec"]["backup-recipient"] == "" {
            continue;
        }
        // While a field or the object is deleted, the hosts keep a value that is unknown here.
        if amount(old).is_none_or(|current| wanted < current) {
            let value = &new["spec"][name];
            let detail = format!(
                "this may delete data; to accept that, run on a control plane: kubus up --{name} {} --delete-data",
                text_of(value)
            );
            found.push(causes::invalid(format!("spec.{name}"), value.clone(), detail));
        }
    }
    found
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// What is invalid about the changed settings. An invalid one that is stored already must not block the others.
pub(crate) fn validate(new: &Value, old: &Value) -> Vec<Cause> {
    let mut found = Vec::new();
    let settings = new["spec"].as_object().into_iter().flatten();
    for (name, value) in settings.filter(|(name, value)| old["spec"][name] != **value) {
        for item in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            if let Err(detail) = check(name, &text_of(item)) {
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

    #[test]
    fn limit_is_not_lowered_directly_or_after_its_removal() {
        let old = json!({"spec": {"history-retention": "604800s", "history-size": 268_435_456, "backup-retention": 24,
            "backup-keep-daily": 7, "backup-keep-weekly": 4, "backup-recipient": "key"}});
        let raised = json!({"spec": {"history-retention": "7d", "history-size": "1Gi", "backup-retention": 48}});
        let lowered = json!({"spec": {"history-retention": 0, "history-size": "8Mi", "backup-retention": 3,
            "backup-keep-daily": 6, "backup-keep-weekly": 0}});
        assert!(lowered_limits(&raised, &old).is_empty());
        assert_eq!(lowered_limits(&lowered, &old).len(), LIMITS.len());
        assert_eq!(lowered_limits(&lowered, &Value::Null).len(), LIMITS.len());
        let first_bucket = json!({"spec": {"backup-keep-daily": 3}});
        assert!(
            lowered_limits(&first_bucket, &json!({"spec": {"backup-keep-daily": 7, "backup-recipient": ""}}))
                .is_empty()
        );
    }
}
