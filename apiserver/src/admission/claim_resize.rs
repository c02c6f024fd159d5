//! PersistentVolumeClaimResize: only a claim whose StorageClass allows expansion may grow.

use super::amounts;
use crate::state::{Key, State};
use kubus_proto::kinds::{persistent_volume_claim, storage_class};
use kubus_proto::storage::CLASS_ANNOTATION;
use kubus_proto::{ApiError, KindRow};
use serde_json::Value;

/// Checks an update of an object from `old` to `new`.
pub fn check(row: &KindRow, new: &Value, old: &Value, state: &State) -> Result<(), ApiError> {
    let size = |claim: &Value| amounts(&claim["spec"]["resources"]["requests"]).remove("storage");
    if !std::ptr::eq(row, &persistent_volume_claim::ROW) || size(new).zip(size(old)).is_none_or(|(new, old)| new <= old)
    {
        return Ok(());
    }
    let name = old["metadata"]["annotations"][CLASS_ANNOTATION].as_str().or(old["spec"]["storageClassName"].as_str());
    let class = state.get(&Key::new(storage_class::ROW.resource_key(), "", name.unwrap_or_default()));
    if class.and_then(|class| class.decode().ok()).is_some_and(|class| class["allowVolumeExpansion"] == true) {
        return Ok(());
    }
    let why = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize";
    Err(ApiError::forbidden("", row.plural, old["metadata"]["name"].as_str().unwrap_or_default(), why))
}
