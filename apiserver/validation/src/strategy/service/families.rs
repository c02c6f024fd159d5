//! Chooses a Service's IP families: the requested ones that the cluster supports, or else the primary family.
//! <https://kubernetes.io/docs/concepts/services-networking/dual-stack/#services>

use super::{NO_ADDRESS, is_headless, kind, needs_address};
use crate::strategy::path::FieldPath;
use kubus_proto::defaulting::put;
use kubus_proto::json::texts;
use kubus_proto::status::Cause;
use kubus_schema::causes::invalid;
use serde_json::{Value, json};
use std::net::IpAddr;

/// The primary family, which every cluster has.
pub const IPV4: &str = "IPv4";
/// The family that a dual-stack cluster has too.
pub const IPV6: &str = "IPv6";

/// The family of an address.
pub fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { IPV4 } else { IPV6 }
}

/// Whether the Service prefers or requires dual-stack.
fn wants_both(service: &Value) -> bool {
    matches!(service["spec"]["ipFamilyPolicy"].as_str(), Some("PreferDualStack" | "RequireDualStack"))
}

/// Keeps the IP families and policy if an update omits them. A change to `SingleStack` drops the secondary family.
pub fn keep(new: &mut Value, old: &Value) {
    if !needs_address(kind(new)) {
        return;
    }
    let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) else { return };
    for key in ["ipFamilies", "ipFamilyPolicy"] {
        if spec.get(key).is_none_or(Value::is_null) && !old["spec"][key].is_null() {
            spec.insert(key.to_owned(), old["spec"][key].clone());
        }
    }
    if wants_both(old) && new["spec"]["ipFamilyPolicy"] == "SingleStack" {
        for key in ["clusterIPs", "ipFamilies"] {
            if let Some(list) = new["spec"][key].as_array_mut() {
                list.truncate(1);
            }
        }
    }
}

/// Completes a Service's IP families and validates them against the cluster's. An unchanged `PreferDualStack` Service,
/// compared with `old`, keeps its families when the cluster's change.
pub fn settle(service: &mut Value, old: &Value, has_ipv6: bool) -> Vec<Cause> {
    let mut errors = Vec::new();
    let is_same = |key: &str| service["spec"][key] == old["spec"][key];
    let stays = service["spec"]["ipFamilyPolicy"] == "PreferDualStack"
        && ["ipFamilyPolicy", "ipFamilies", "clusterIPs"].into_iter().all(is_same);
    if !needs_address(kind(service)) || stays {
        return errors;
    }
    let path = FieldPath::root("spec");
    let (ips, mut families) = (texts(&service["spec"]["clusterIPs"]), texts(&service["spec"]["ipFamilies"]));
    let has = |family: &str| family == IPV4 || has_ipv6;
    for (i, ip) in ips.iter().enumerate().skip(families.len()).filter(|(_, ip)| *ip != NO_ADDRESS) {
        let Ok(found) = ip.parse().map(family) else { continue };
        if !has(found) {
            errors.push(invalid(
                path.field("clusterIPs").index(i),
                json!(ips),
                format!("{found} is not configured on this cluster"),
            ));
        }
        families.push(found.to_owned());
    }
    let selects = service["spec"]["selector"].as_object().is_some_and(|labels| !labels.is_empty());
    // The endpoints of a headless Service without a selector may be of either family.
    let is_open = is_headless(service) && !selects;
    let policy = service["spec"]["ipFamilyPolicy"].clone();
    let policy_path = || path.field("ipFamilyPolicy");
    if !is_open {
        for (count, what) in [(ips.len(), "cluster IPs"), (families.len(), "IP families")] {
            if count > 1 && !wants_both(service) && errors.is_empty() {
                let detail =
                    format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {what} are specified");
                errors.push(invalid(policy_path(), policy.clone(), detail));
            }
        }
        for (i, family) in texts(&service["spec"]["ipFamilies"]).iter().enumerate().filter(|(_, family)| !has(family)) {
            errors.push(invalid(path.field("ipFamilies").index(i), family.as_str(), "not configured on this cluster"));
        }
        if policy == "RequireDualStack" && !has_ipv6 {
            errors.push(invalid(
                policy_path(),
                policy.clone(),
                "this cluster is not configured for dual-stack services",
            ));
        }
    }
    if !errors.is_empty() {
        return errors;
    }
    if families.is_empty() {
        families.push(IPV4.to_owned());
    }
    let takes_second = if is_open { policy != "SingleStack" } else { wants_both(service) && has_ipv6 };
    if families.len() == 1 && takes_second {
        families.push(if families[0] == IPV4 { IPV6 } else { IPV4 }.to_owned());
    }
    let Some(spec) = service.get_mut("spec").and_then(Value::as_object_mut) else { return errors };
    spec.insert("ipFamilies".to_owned(), json!(families));
    if spec.get("ipFamilyPolicy").is_some_and(Value::is_null) {
        spec.remove("ipFamilyPolicy");
    }
    put(spec, "ipFamilyPolicy", if is_open { "RequireDualStack" } else { "SingleStack" });
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(spec: &Value) -> Value {
        let mut service = json!({"spec": {"type": "ClusterIP", "selector": {"a": "b"}}});
        json_patch::merge(&mut service["spec"], spec);
        service
    }

    #[test]
    fn families_follow_the_service_and_the_cluster() {
        let (one, both) = (json!(["IPv4"]), json!(["IPv4", "IPv6"]));
        let headless = json!({"clusterIP": "None", "clusterIPs": ["None"]});
        let open = json!({"clusterIP": "None", "clusterIPs": ["None"], "selector": null});
        for (spec, has_ipv6, families, policy) in [
            (json!({}), false, &one, "SingleStack"),
            (json!({}), true, &one, "SingleStack"),
            (headless, true, &one, "SingleStack"),
            (open.clone(), false, &both, "RequireDualStack"),
            (json!({"ipFamilyPolicy": "PreferDualStack"}), false, &one, "PreferDualStack"),
            (json!({"ipFamilyPolicy": "PreferDualStack"}), true, &both, "PreferDualStack"),
            (json!({"ipFamilyPolicy": "RequireDualStack"}), true, &both, "RequireDualStack"),
            (json!({"ipFamilies": ["IPv6"]}), true, &json!(["IPv6"]), "SingleStack"),
            (
                json!({"ipFamilies": ["IPv6"], "ipFamilyPolicy": "PreferDualStack"}),
                true,
                &json!(["IPv6", "IPv4"]),
                "PreferDualStack",
            ),
            (json!({"clusterIPs": ["fd00::1"]}), true, &json!(["IPv6"]), "SingleStack"),
        ] {
            let mut service = service(&spec);
            assert_eq!(settle(&mut service, &Value::Null, has_ipv6), [], "{spec}");
            let found = &service["spec"];
            assert_eq!((&found["ipFamilies"], &found["ipFamilyPolicy"]), (families, &json!(policy)), "{spec}");
        }
        let mut single = service(&open);
        single["spec"]["ipFamilyPolicy"] = json!("SingleStack");
        settle(&mut single, &Value::Null, true);
        assert_eq!(single["spec"]["ipFamilies"], one);
        let mut named = json!({"spec": {"type": "ExternalName"}});
        settle(&mut named, &Value::Null, true);
        assert_eq!(named["spec"]["ipFamilies"], Value::Null);
    }

    #[test]
    fn unconfigured_ip_families_are_rejected() {
        for (spec, has_ipv6, expected) in [
            (json!({"clusterIPs": ["fd00::1"]}), false, "spec.clusterIPs[0]"),
            (json!({"ipFamilies": ["IPv6"]}), false, "spec.ipFamilies[0]"),
            (json!({"ipFamilyPolicy": "RequireDualStack"}), false, "spec.ipFamilyPolicy"),
            (json!({"ipFamilies": ["IPv4", "IPv6"]}), true, "spec.ipFamilyPolicy"),
            (json!({"clusterIPs": ["10.96.0.7", "fd00::1"]}), true, "spec.ipFamilyPolicy"),
        ] {
            let errors = settle(&mut service(&spec), &Value::Null, has_ipv6);
            let fields: Vec<&str> = errors.iter().map(|cause| cause.field.as_str()).collect();
            assert_eq!(fields, [expected], "{spec}");
        }
    }

    #[test]
    fn a_change_of_the_cluster_alone_changes_no_service() {
        let old =
            service(&json!({"ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv4"], "clusterIPs": ["10.96.0.7"]}));
        let mut same = old.clone();
        settle(&mut same, &old, true);
        assert_eq!(same, old);
        // The secondary family is added and released on request.
        let mut new = service(&json!({"ipFamilyPolicy": "RequireDualStack", "clusterIPs": ["10.96.0.7"]}));
        keep(&mut new, &old);
        settle(&mut new, &old, true);
        assert_eq!(new["spec"]["ipFamilies"], json!(["IPv4", "IPv6"]));
        new["spec"]["clusterIPs"] = json!(["10.96.0.7", "fd00::1"]);
        let mut single = new.clone();
        single["spec"]["ipFamilyPolicy"] = json!("SingleStack");
        keep(&mut single, &new);
        assert_eq!(
            (&single["spec"]["ipFamilies"], &single["spec"]["clusterIPs"]),
            (&json!(["IPv4"]), &json!(["10.96.0.7"]))
        );
    }
}
