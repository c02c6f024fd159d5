//! PersistentVolumeClaimResize: only a claim whose StorageClass allows expansion may grow.

use crate::admission::Request;
use crate::admission::plugin::{Hook, Output, Plugin, Step, UPDATE};
use crate::objects::name_of;
use crate::webhook::cache::Stop;
use kubus_proto::ApiError;
use kubus_proto::kinds::{persistent_volume_claim, storage_class};
use kubus_proto::pod_resources::amounts;
use kubus_proto::storage::CLASS_ANNOTATION;
use kubus_storage::state::Key;
use serde_json::Value;

pub static PERSISTENT_VOLUME_CLAIM_RESIZE: Plugin = Plugin::new(
    "PersistentVolumeClaimResize",
    &[Hook::on(UPDATE, &[(&persistent_volume_claim::ROW, "")], Step::Validate(validate))],
);

fn validate(request: &Request<'_>, new: &Value, _: &mut Output) -> Result<(), Stop> {
    let old = request.old;
    let size = |claim: &Value| amounts(&claim["spec"]["resources"]["requests"]).remove("storage");
    if size(new).zip(size(old)).is_none_or(|(new, old)| new <= old) {
        return Ok(());
    }
    let name = old["metadata"]["annotations"][CLASS_ANNOTATION].as_str().or(old["spec"]["storageClassName"].as_str());
    let class = request.state.get(&Key::new(storage_class::ROW.resource_key(), "", name.unwrap_or_default()));
    if class.and_then(|class| class.decode().ok()).is_some_and(|class| class["allowVolumeExpansion"] == true) {
        return Ok(());
    }
    let why = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize";
    Err(ApiError::forbidden("", request.row().plural, name_of(old), why).into())
}
