//! A host's cluster settings in the form that the objects have. No value is a path.

use crate::Home;
use crate::config::field::{Field, Scope};
use crate::config::network::PodBackend;
use crate::config::spec::ClusterSpec;
use crate::config::{FIELDS, HostConfig, effective, oidc};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kubus_api::settings::Values;
use ring::digest::SHA256;
use serde_json::{Value, json};

pub const BUCKET: &str = "backup-bucket";
pub const CREDENTIALS: &str = "backup-credentials";
pub const ISSUER: &str = "oidc-issuer-url";
/// They cannot be changed, so there is nothing to distribute.
const FIXED: [&str; 4] = ["runtime", "dual-stack", "pod-cidr", "service-cidr"];
/// The cluster settings that a worker uses.
pub const OF_WORKERS: [&str; 2] = ["network-backend", "pod-access-from"];
/// Only a worker with an Ingress controller uses these.
pub const OF_INGRESS: [&str; 3] = ["ingress-proxy-protocol-from", "ingress-trusted-proxies", "ingress-https-redirect"];

/// The fields that reach every control plane.
pub fn shared() -> impl Iterator<Item = &'static Field> {
    FIELDS.iter().filter(|field| field.definition.scope == Scope::Cluster && !FIXED.contains(&field.name.as_str()))
}

/// A field's name in the objects, which have a CA file's content instead of its path.
pub fn name_of(field: &Field) -> &str {
    field.name.trim_end_matches("-file")
}

/// The field that a name in the objects stands for.
pub fn field_of(name: &str) -> Option<&'static Field> {
    shared().find(|field| name_of(field) == name && name != CREDENTIALS)
}

/// The setting without which this one has no effect.
pub fn switch_of(name: &str) -> Option<&'static str> {
    match name {
        BUCKET | ISSUER | "backup-interval" | "backup-retention" => None,
        _ if name.starts_with("backup-") => Some(BUCKET),
        _ => name.starts_with("oidc-").then_some(ISSUER),
    }
}

/// The values that `spec` has, with the defaults. A CA file that cannot be read is left out.
pub fn saved(spec: &ClusterSpec, home: &Home) -> Values {
    let mut config = effective::config(spec, home).or(&HostConfig::defaults());
    // A cluster on loopback has none, and the objects need one.
    config.network_backend.get_or_insert(PodBackend::Vxlan);
    let is_used = |name: &str| spec.is_control_plane() || OF_WORKERS.contains(&name) || OF_INGRESS.contains(&name);
    let mut values = Values::new();
    for field in shared().filter(|field| is_used(&field.name)) {
        let value = match (name_of(field), (field.load)(&config)) {
            (CREDENTIALS, _) => None,
            (_, None) => Some(if field.is_list { json!([]) } else { json!("") }),
            ("oidc-ca", _) => spec.settings.oidc_settings().map(|oidc| json!(oidc.ca)),
            ("acme-ca", _) => Some(json!(spec.settings.acme.ca)),
            ("backup-ca", Some(path)) => oidc::read_ca(&field.name, field.word(&path).as_ref()).ok().map(Value::from),
            (_, value) => value,
        };
        values.extend(value.map(|value| (name_of(field).to_owned(), value)));
    }
    values
}

/// The form in which hosts report and compare values: lists are sorted, and certificates and keys are digests.
pub fn reported(values: &Values) -> Values {
    let mut values = values.clone();
    for (name, value) in &mut values {
        match value {
            Value::Array(items) => items.sort_by_key(Value::to_string),
            Value::String(text) if !text.is_empty() && (name.ends_with("-ca") || name == "backup-recipient") => {
                *text = format!("sha256:{}", digest(text));
            }
            _ => {}
        }
    }
    values
}

pub fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(ring::digest::digest(&SHA256, text.as_bytes()))
}
