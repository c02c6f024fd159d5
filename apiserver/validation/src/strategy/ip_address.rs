//! The IPAddress strategy.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/ip-address-v1/>

use super::at::{At, immutable};
use super::names::dns_subdomain;
use super::{NameRule, PLAIN, Strategy, schema_of};
use k8s_openapi::api::networking::v1::IPAddress;
use kubus_schema::causes::Causes;
use serde_json::Value;

/// Strategy of IPAddress.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::ip_address::ROW,
    schema: schema_of!(IPAddress),
    name: NameRule::PathSegment,
    rules,
    create_rules: |address, causes| {
        let metadata = At::root(address, "metadata");
        metadata.field("name").follow(canonical, causes);
    },
    update_rules: |new, old, causes| immutable(&At::root(new, "spec"), &old["spec"], &["parentRef"], causes),
    ..PLAIN
};

/// The name is the IP address, so it must be in canonical form.
fn canonical(name: &str) -> Vec<String> {
    match name.parse::<std::net::IpAddr>() {
        Ok(address) if address.to_string() == name => Vec::new(),
        _ => vec!["must be a valid IP address in canonical form".to_owned()],
    }
}

fn rules(address: &Value, causes: &mut Causes) {
    let spec = At::root(address, "spec");
    let parent = spec.field("parentRef");
    if parent.is_null() {
        parent.missing("", causes);
        return;
    }
    let segment = |text: &str| NameRule::PathSegment.problems(text);
    parent.field("group").follow(dns_subdomain, causes);
    parent.field("resource").require_text(segment, causes);
    parent.field("name").require_text(segment, causes);
    parent.field("namespace").follow(segment, causes);
}
