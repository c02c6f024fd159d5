//! Each AcmeLedger was a ConfigMap, and the AcmeChallengeSet an annotation of the IngressClass.

use super::objects::{self, Stored};
use super::{Commits, Input};
use kubus_api::acme::{AcmeLedgerSpec, NamespaceState};
use kubus_proto::ApiError;
use kubus_proto::json::text;
use kubus_proto::kinds::ingress_class;
use kubus_storage::state::State;
use serde_json::Value;

/// The namespace follows.
const NAME_PREFIX: &str = "kubus-acme-";
/// Its value is the namespace.
const STATE_LABEL: &str = "kubus.io/acme-state";
const CHALLENGES: &str = "kubus.io/acme-challenges";
/// The fields of records and orders, as a ConfigMap and a ledger name them.
const RENAMED: [(&str, &str); 9] = [
    ("failed_checks", "failedChecks"),
    ("failed_names", "failedNames"),
    ("failed_orders", "failedOrders"),
    ("is_issued", "isIssued"),
    ("is_partial", "isPartial"),
    ("is_renewal", "isRenewal"),
    ("not_after", "notAfter"),
    ("not_before", "notBefore"),
    ("retry_at", "retryAt"),
];
/// The fields whose hashes are numbers in a ConfigMap, and text in a ledger.
const HASHED: [&str; 7] = ["ca", "domains", "dropped", "failed_names", "held", "inputs", "names"];

pub(super) fn config_maps(state: &State) -> Result<Vec<Stored>, ApiError> {
    let mut found = objects::config_maps(state, |name| name.starts_with(NAME_PREFIX))?;
    found.retain(|config_map| config_map.label(STATE_LABEL).is_some());
    Ok(found)
}

/// A damaged ConfigMap stays until a user deletes it. Without its orders, the controller could exceed the CA's limits.
pub(super) fn is_damaged(config_map: &Stored) -> bool {
    config_map.key.name.starts_with(NAME_PREFIX) && read(config_map).is_none()
}

pub(super) fn convert_ledgers(input: &Input<'_>) -> Result<Commits, ApiError> {
    let mut commits = Commits::new();
    for config_map in config_maps(input.state)? {
        let Some((namespace, state)) = read(&config_map) else { continue };
        let mut ledger = objects::get_or_new::<AcmeLedgerSpec>(input.state, namespace)?;
        ledger.status = merged(state, ledger.status);
        commits.push(vec![objects::put(input, &ledger)?, config_map.delete()]);
    }
    // Challenges last only as long as the process that published them.
    for class in objects::all(input.state, &ingress_class::ROW)? {
        commits.push(Vec::from_iter(class.remove_annotations(&ingress_class::ROW, |key| key == CHALLENGES)?));
    }
    Ok(commits)
}

/// A namespace has both after 0.5.0 was interrupted or rolled back. The orders of both then count, and the ConfigMap's
/// records are the newer ones.
fn merged(mut state: NamespaceState, mut ledger: NamespaceState) -> NamespaceState {
    for (secret, record) in ledger.certificates {
        let newer = state.certificates.entry(secret).or_insert_with(|| record.clone());
        // After a rollback, 0.4.0 did not know the names that were issued before.
        if newer.held.is_empty() {
            newer.held = record.held;
            newer.dropped = record.dropped;
        }
    }
    ledger.orders.retain(|new| !state.orders.iter().any(|old| old.time == new.time && old.secret == new.secret));
    for order in ledger.orders {
        let position = state.orders.partition_point(|old| old.time <= order.time);
        state.orders.insert(position, order);
    }
    state
}

/// The namespace and its state.
fn read(config_map: &Stored) -> Option<(&str, NamespaceState)> {
    let namespace = config_map.label(STATE_LABEL).filter(|namespace| !namespace.is_empty())?;
    let mut state: Value = text(&config_map.object["data"]["state"]).parse().ok()?;
    if let Some(Value::Object(records)) = state.get_mut("certificates") {
        records.values_mut().for_each(convert_fields);
    }
    if let Some(Value::Array(orders)) = state.get_mut("orders") {
        orders.iter_mut().for_each(convert_fields);
    }
    Some((namespace, serde_json::from_value(state).ok()?))
}

fn convert_fields(object: &mut Value) {
    let Value::Object(fields) = object else { return };
    for (name, mut value) in std::mem::take(fields) {
        if HASHED.contains(&name.as_str()) {
            convert_hashes(&mut value);
        }
        convert_fields(&mut value);
        let renamed = RENAMED.iter().find(|(old, _)| *old == name);
        fields.insert(renamed.map_or(name, |(_, new)| (*new).to_owned()), value);
    }
}

fn convert_hashes(value: &mut Value) {
    match value {
        Value::Array(hashes) => hashes.iter_mut().for_each(convert_hashes),
        Value::Number(hash) => *value = hash.to_string().into(),
        _ => {}
    }
}
