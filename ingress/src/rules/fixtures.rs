//! Objects for unit tests.

use k8s_openapi::api::networking::v1::Ingress;
use kubus_proto::ingress_annotations::PREFIX;
use serde_json::json;

/// An Ingress with one path to the Service `name`. `rule` is a host and a path, followed by ` Exact` or ` Prefix` unless
/// it is `ImplementationSpecific`. `annotations` are `name=value`, separated by ` & `.
pub fn ingress(name: &str, rule: &str, annotations: &str) -> Ingress {
    let (rule, path_type) = rule.split_once(' ').unwrap_or((rule, "ImplementationSpecific"));
    let (host, path) = rule.split_at(rule.find('/').expect("a path"));
    let pairs = annotations.split(" & ").filter_map(|pair| pair.split_once('='));
    let annotations: serde_json::Map<_, _> =
        pairs.map(|(name, value)| (format!("{PREFIX}{name}"), json!(value))).collect();
    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let rule = json!({"host": host, "http": {"paths": [{"path": path, "pathType": path_type, "backend": backend}]}});
    let metadata = json!({"namespace": "a", "name": name, "annotations": annotations});
    serde_json::from_value(json!({"metadata": metadata, "spec": {"rules": [rule]}})).expect("an Ingress")
}
