//! Objects for unit tests.

use crate::secrets::Contents;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use kubus_proto::ingress_annotations::PREFIX;
use serde_json::json;
use std::sync::Arc;

/// An Ingress with one path to the Service `name`. `rule` is a host and a path, followed by ` Exact` or ` Prefix` unless
/// it is `ImplementationSpecific`. `annotations` are `name=value`, separated by ` & `.
pub fn ingress(name: &str, rule: &str, annotations: &str) -> Ingress {
    let (rule, path_type) = rule.split_once(' ').unwrap_or((rule, "ImplementationSpecific"));
    let (host, path) = rule.split_at(rule.find('/').expect("a path"));
    let pairs = annotations.split(" & ").filter_map(|pair| pair.split_once('='));
    let annotations: serde_json::Map<_, _> = pairs
        .map(|(name, value)| {
            (if name.contains('/') { name.to_owned() } else { format!("{PREFIX}{name}") }, json!(value))
        })
        .collect();
    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let rule = json!({"host": host, "http": {"paths": [{"path": path, "pathType": path_type, "backend": backend}]}});
    let metadata = json!({"namespace": "a", "name": name, "annotations": annotations});
    serde_json::from_value(json!({"metadata": metadata, "spec": {"rules": [rule]}})).expect("an Ingress")
}

/// A TLS Secret with a new certificate for `host`.
pub fn certificate(host: &str) -> Arc<Contents> {
    let pair = rcgen::generate_simple_self_signed(vec![host.to_owned()]).expect("a certificate");
    let data = [("tls.crt", pair.cert.pem()), ("tls.key", pair.signing_key.serialize_pem())];
    let data = Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.into()))).into());
    Arc::new(Contents::read(&Secret { data, ..Secret::default() }))
}
