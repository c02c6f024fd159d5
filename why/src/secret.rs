//! Replaces the values of Secrets as they are read, so that no rule can print one.
//!
//! A mask is `*FLAW*FINGERPRINT`, followed by the hosts that the value names. Rules compare those with other names.

use crate::flaw::Flaw;
use crate::object::Object;
use crate::text::without_login;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_proto::json::{entries, text};
use serde_json::{Map, Value, json};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use x509_parser::pem::Pem;

pub const REGISTRY_LOGINS: &str = ".dockerconfigjson";
/// A shorter private key may lack its public half.
const KEY_PAIR_MINIMUM_BYTES: usize = 100;
/// Bytes of a public key that lie inside an RSA modulus, and inside the first coordinate of a point.
const PUBLIC_KEY_SAMPLE: std::ops::Range<usize> = 9..33;

/// Masks the `data` of a Secret. The certificate is public.
pub fn mask_all(data: &mut Map<String, Value>) {
    let foreign = (has_foreign_key(data) == Some(true)).then_some(Flaw::ForeignKey);
    for (key, value) in data.iter_mut().filter(|(key, value)| *key != "tls.crt" && !text(value).is_empty()) {
        let bytes = STANDARD.decode(text(value)).unwrap_or_default();
        let flaw = json!(Flaw::find(key, &bytes).or(foreign.filter(|_| key == "tls.key")));
        let plain = String::from_utf8_lossy(&bytes);
        *value = json!(format!("*{}*{} {}", text(&flaw), fingerprint(&plain), hosts_in(key, &plain)));
    }
}

fn hosts_in(key: &str, value: &str) -> String {
    if key == REGISTRY_LOGINS {
        let logins: Value = serde_json::from_str(value).unwrap_or_default();
        let hosts = entries(&logins["auths"]).filter_map(|(url, _)| url.rsplit("://").next()?.split('/').next());
        return Vec::from_iter(hosts).join(" ");
    }
    let value = value.trim();
    let is_address = value.contains("://") || key.to_ascii_lowercase().ends_with("host");
    let host = without_login(value).rsplit("://").next().and_then(|rest| rest.split(['/', '?', ';', ',']).next());
    let host = host.filter(|_| is_address && !value.contains(char::is_whitespace));
    host.map(|host| format!("@{}", host.trim_start_matches('@'))).unwrap_or_default()
}

/// Equal for equal passwords, within this process. That of a URL is that of its password.
pub fn fingerprint(value: &str) -> u64 {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let login = value.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@')?.0.split_once(':'));
    KEY.hash_one(login.map_or(value, |(_, password)| password))
}

pub fn masked_fingerprint(mask: &str) -> Option<u64> {
    mask.split(['*', ' ']).nth(2)?.parse().ok()
}

pub fn masked_hosts(mask: &str) -> &str {
    mask.split_once(' ').map_or("", |(_, hosts)| hosts)
}

pub fn masked_flaw(mask: &str) -> Option<Flaw> {
    match mask.split('*').nth(1) {
        Some(flaw) => serde_json::from_value(json!(flaw)).ok(),
        None => Flaw::find("tls.crt", &STANDARD.decode(mask).ok()?),
    }
}

/// Why the `tls.key` of a Secret cannot be used.
pub fn key_flaw(secret: &Object) -> Option<Flaw> {
    let mut data = secret.json["data"].as_object()?.clone();
    // The object that the user asks about has not been masked.
    if !text(data.get("tls.key")?).starts_with('*') {
        mask_all(&mut data);
    }
    masked_flaw(text(data.get("tls.key")?))
}

fn has_foreign_key(data: &Map<String, Value>) -> Option<bool> {
    let block = |key: &str, label: &str| {
        let bytes = STANDARD.decode(text(data.get(key)?)).ok()?;
        Pem::iter_from_buffer(&bytes).map_while(Result::ok).find(|pem| pem.label.contains(label))
    };
    let key = block("tls.key", "PRIVATE").filter(|pem| !pem.label.contains("ENCRYPTED"))?.contents;
    let pem = block("tls.crt", "CERTIFICATE")?;
    let certificate = pem.parse_x509().ok()?;
    let sample = certificate.public_key().subject_public_key.data.get(PUBLIC_KEY_SAMPLE)?;
    Some(key.len() >= KEY_PAIR_MINIMUM_BYTES && !key.windows(sample.len()).any(|window| window == sample))
}
