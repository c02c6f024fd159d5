//! The ResourceQuota admission plugin: computes the usage of objects and checks it against a quota.
//! <https://kubernetes.io/docs/concepts/policy/resource-quotas/>
//!
//! These functions decode their arguments for one call. The API server keeps them decoded for a whole request.

pub(crate) mod item;
pub(crate) mod limits;

use super::Amounts;
use item::Item;
use kubus_proto::json::text;
use kubus_proto::{ApiError, KindRow};
use limits::Quota;
use serde_json::{Map, Value, json};

/// The quota usage of one object.
pub fn charge(row: &KindRow, object: &Value) -> Amounts {
    Item::of(row, object).usage()
}

/// Whether an object matches a quota's scopes. `VolumeAttributesClass` applies to claims, and the others to pods.
pub fn covers(quota: &Value, row: &KindRow, object: &Value) -> bool {
    Quota::of(quota).covers(&Item::of(row, object))
}

/// The total usage of the matching objects, for the resources that the quota limits.
pub fn usage<'a>(quota: &Value, objects: impl Iterator<Item = (&'a KindRow, Value)>) -> Amounts {
    Quota::of(quota).usage(objects.map(|(row, object)| Item::of(row, &object)))
}

/// Whether a quota limits any resource that this kind uses.
pub fn is_about(quota: &Value, row: &KindRow) -> bool {
    Quota::of(quota).is_about(row)
}

/// Returns the quota's usage including a new `object`. Fails with 403 if it exceeds the quota or omits a required
/// request or limit.
pub fn admit(quota: &Value, used: &Amounts, row: &KindRow, object: &Value) -> Result<Amounts, ApiError> {
    Quota::of(quota).require_resources(&Item::of(row, object), text(&object["metadata"]["name"]))?;
    take(quota, used, row, object, &added(quota, row, &Value::Null, object))
}

/// The increase in limited usage from `old` to `new`. `old` is null on create.
pub fn added(quota: &Value, row: &KindRow, old: &Value, new: &Value) -> Amounts {
    let old = (!old.is_null()).then(|| Item::of(row, old));
    Quota::of(quota).added(old.as_ref(), &Item::of(row, new))
}

/// Returns the quota's usage plus `added`. Fails with 403 if that exceeds the quota.
pub fn take(
    quota: &Value,
    used: &Amounts,
    row: &KindRow,
    object: &Value,
    added: &Amounts,
) -> Result<Amounts, ApiError> {
    Quota::of(quota).take(used, added, row, text(&object["metadata"]["name"]))
}

/// Returns the quota with its status set to `used`.
pub fn with_status(quota: &Value, used: &Amounts) -> Value {
    let used: Map<String, Value> =
        used.iter().map(|(name, amount)| (name.clone(), json!(amount.to_string()))).collect();
    let mut quota = quota.clone();
    quota["status"] = json!({"hard": quota["spec"]["hard"], "used": used});
    quota
}

#[cfg(test)]
mod tests;
