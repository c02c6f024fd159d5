//! 0.4.0's forms, which are in use until every host is upgraded: a ConfigMap for each AcmeLedger, and an annotation of the
//! IngressClass `kubus` for the AcmeChallengeSet.

use crate::acme::challenge::Challenge;
use crate::acme::state::NamespaceState;
use k8s_openapi::api::networking::v1::IngressClass;
use kubus_proto::ingress::OWN_CLASS;
use kubus_proto::json::text;
use serde_json::{Value, json};

/// The collection that has the ConfigMaps.
pub const STATE_PATH: &str = "/api/v1/namespaces/kube-system/configmaps";
/// Selects them.
pub const STATE_QUERY: &str = "labelSelector=kubus.io/acme-state";
/// Its value is the namespace.
const STATE_LABEL: &str = "kubus.io/acme-state";
const CHALLENGES_ANNOTATION: &str = "kubus.io/acme-challenges";
/// The fields of records and orders that have another name in a ConfigMap than in a ledger.
const RENAMED: [[&str; 2]; 9] = [
    ["failed_checks", "failedChecks"],
    ["failed_names", "failedNames"],
    ["failed_orders", "failedOrders"],
    ["is_issued", "isIssued"],
    ["is_partial", "isPartial"],
    ["is_renewal", "isRenewal"],
    ["not_after", "notAfter"],
    ["not_before", "notBefore"],
    ["retry_at", "retryAt"],
];
/// The fields whose hashes are numbers in a ConfigMap, and text in a ledger.
const HASHED: [&str; 8] = ["ca", "domains", "dropped", "failed_names", "failedNames", "held", "inputs", "names"];

/// The name of the ConfigMap with the state of `namespace`.
pub fn config_map_name(namespace: &str) -> String {
    format!("kubus-acme-{namespace}")
}

/// The ConfigMap that 0.4.0 would write.
pub fn to_config_map(namespace: &str, state: &NamespaceState) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"state": other_form(json!(state)).to_string()},
        "metadata": {"name": config_map_name(namespace), "labels": {STATE_LABEL: namespace}}})
}

/// Returns the namespace and its state.
pub(crate) fn from_config_map(config_map: &Value) -> (&str, serde_json::Result<NamespaceState>) {
    let state = serde_json::from_str(text(&config_map["data"]["state"]));
    (text(&config_map["metadata"]["labels"][STATE_LABEL]), state.map(other_form).and_then(serde_json::from_value))
}

/// Converts a state from either form to the other.
fn other_form(mut state: Value) -> Value {
    if let Some(Value::Object(records)) = state.get_mut("certificates") {
        records.values_mut().for_each(convert_fields);
    }
    if let Some(Value::Array(orders)) = state.get_mut("orders") {
        orders.iter_mut().for_each(convert_fields);
    }
    state
}

fn convert_fields(object: &mut Value) {
    let Value::Object(fields) = object else { return };
    for (name, mut value) in std::mem::take(fields) {
        if HASHED.contains(&name.as_str()) {
            convert_hashes(&mut value);
        }
        convert_fields(&mut value);
        let pair = RENAMED.iter().find(|pair| pair.contains(&name.as_str()));
        let other = pair.and_then(|pair| pair.iter().find(|other| **other != name));
        fields.insert(other.map_or(name, |other| (*other).to_owned()), value);
    }
}

fn convert_hashes(value: &mut Value) {
    match value {
        Value::Array(hashes) => hashes.iter_mut().for_each(convert_hashes),
        Value::Number(hash) => *value = hash.to_string().into(),
        Value::String(hash) => *value = hash.parse::<u64>().ok().into(),
        _ => {}
    }
}

/// The challenges in `class`; none unless it is Kubus' own.
pub fn challenges_in(class: &IngressClass) -> Vec<Challenge> {
    let is_built_in = class.metadata.name.as_deref() == Some(OWN_CLASS);
    let annotations = class.metadata.annotations.as_ref().filter(|_| is_built_in);
    annotations.and_then(|all| serde_json::from_str(all.get(CHALLENGES_ANNOTATION)?).ok()).unwrap_or_default()
}

/// The merge patch that replaces the challenges of the IngressClass.
pub fn challenges_patch(challenges: &[Challenge]) -> Value {
    let value = (!challenges.is_empty()).then(|| json!(challenges).to_string());
    json!({"metadata": {"annotations": {CHALLENGES_ANNOTATION: value}}})
}
