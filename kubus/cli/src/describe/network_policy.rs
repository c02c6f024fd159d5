//! Description of a NetworkPolicy.

use super::writer::{Description, joined, list, or_none, text};
use jiff::Timestamp;
use kubus_proto::selector::Selector;
use serde_json::Value;

/// Adds the policy.
pub(super) fn describe(policy: &Value, out: &mut Description) {
    let (metadata, spec) = (&policy["metadata"], &policy["spec"]);
    out.field(0, "Name", &text(&metadata["name"]));
    out.field(0, "Namespace", &text(&metadata["namespace"]));
    let created = text(&metadata["creationTimestamp"]).parse::<Timestamp>().unwrap_or_default();
    let created = created.to_zoned(out.zone().clone()).strftime("%Y-%m-%d %H:%M:%S %z %Z").to_string();
    out.field(0, "Created on", &created);
    out.labels("Labels", &metadata["labels"]);
    out.annotations("Annotations", &metadata["annotations"]);
    out.line(0, "Spec:");
    let pods = match selector_text(&spec["podSelector"]) {
        text if text == "<none>" => "<none> (Allowing the specific traffic to all pods in this namespace)".to_owned(),
        text => text,
    };
    out.line(1, &format!("PodSelector:     {pods}"));
    let types: Vec<String> = list(&spec["policyTypes"]).iter().map(text).collect();
    for (direction, name, rules, peer, peers, nobody) in [
        ("Ingress", "ingress", &spec["ingress"], "From", "from", "source"),
        ("Egress", "egress", &spec["egress"], "To", "to", "destination"),
    ] {
        if !types.iter().any(|known| known == direction) {
            out.line(1, &format!("Not affecting {name} traffic"));
            continue;
        }
        out.line(1, &format!("Allowing {name} traffic:"));
        if list(rules).is_empty() {
            out.line(2, &format!("<none> (Selected pods are isolated for {name} connectivity)"));
        }
        for (position, rule) in list(rules).iter().enumerate() {
            if position > 0 {
                out.line(2, "----------");
            }
            describe_ports(&rule["ports"], out);
            if list(&rule[peers]).is_empty() {
                out.line(2, &format!("{peer}: <any> (traffic not restricted by {nobody})"));
            }
            for one in list(&rule[peers]) {
                out.line(2, &format!("{peer}:"));
                describe_peer(one, out);
            }
        }
    }
    out.line(1, &format!("Policy Types: {}", types.join(", ")));
}

fn describe_ports(ports: &Value, out: &mut Description) {
    if list(ports).is_empty() {
        out.line(2, "To Port: <any> (traffic allowed to all ports)");
    }
    for port in list(ports) {
        let of = |key: &str| text(&port[key]);
        let protocol = if port["protocol"].is_string() { of("protocol") } else { "TCP".to_owned() };
        if port["endPort"].is_number() {
            out.line(2, &format!("To Port Range: {}-{}/{protocol}", of("port"), of("endPort")));
        } else {
            out.line(2, &format!("To Port: {}/{protocol}", of("port")));
        }
    }
}

fn describe_peer(peer: &Value, out: &mut Description) {
    for (key, name) in [("namespaceSelector", "NamespaceSelector"), ("podSelector", "PodSelector")] {
        if peer[key].is_object() {
            out.line(3, &format!("{name}: {}", selector_text(&peer[key])));
        }
    }
    if peer["ipBlock"].is_object() {
        out.line(3, "IPBlock:");
        out.line(4, &format!("CIDR: {}", text(&peer["ipBlock"]["cidr"])));
        out.line(4, &format!("Except: {}", joined(&peer["ipBlock"]["except"], ", ")));
    }
}

fn selector_text(selector: &Value) -> String {
    let selector = serde_json::from_value(selector.clone()).ok();
    or_none(selector.and_then(|s| Selector::from_label_selector(&s).ok()).map(|s| s.to_string()).unwrap_or_default())
}
