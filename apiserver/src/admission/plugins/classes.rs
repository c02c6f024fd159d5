//! The plugins that resolve an object's class: Priority, RuntimeClass, DefaultStorageClass and DefaultIngressClass.

use crate::admission::Request;
use crate::admission::plugin::{CREATE, DELETE, Hook, Output, Plugin, Step, UPDATE};
use crate::objects::{decode_stored, list, name_of};
use crate::webhook::cache::Stop;
use kubus_proto::ApiError;
use kubus_proto::kinds::{self, ingress, persistent_volume_claim, pod};
use kubus_storage::state::Key;
use kubus_validation::admission::{ingress_class, priority, runtime_class, storage_class};
use kubus_validation::strategy::priority_class::SYSTEM_CLASSES;
use serde_json::{Value, json};

pub static PRIORITY: Plugin = Plugin::new(
    "Priority",
    &[
        Hook::on(CREATE, &[(&pod::ROW, "")], Step::Mutate(set_priority)),
        Hook::on(UPDATE, &[(&pod::ROW, "")], Step::Mutate(keep_priority)),
        Hook::on(DELETE, &[(&kinds::priority_class::ROW, "")], Step::Validate(protect_system_classes)),
    ],
);

pub static RUNTIME_CLASS: Plugin =
    Plugin::new("RuntimeClass", &[Hook::on(CREATE, &[(&pod::ROW, "")], Step::Mutate(apply_runtime_class))]);

pub static DEFAULT_STORAGE_CLASS: Plugin = Plugin::new(
    "DefaultStorageClass",
    &[Hook::on(CREATE, &[(&persistent_volume_claim::ROW, "")], Step::Mutate(set_storage_class))],
);

pub static DEFAULT_INGRESS_CLASS: Plugin =
    Plugin::new("DefaultIngressClass", &[Hook::on(CREATE, &[(&ingress::ROW, "")], Step::Mutate(set_ingress_class))]);

fn protect_system_classes(request: &Request<'_>, _: &Value, _: &mut Output) -> Result<(), Stop> {
    let name = name_of(request.old);
    if SYSTEM_CLASSES.iter().any(|(system, _)| *system == name) {
        let reason = "this is a system priority class and cannot be deleted";
        return Err(ApiError::forbidden(request.row().group, request.row().plural, name, reason).into());
    }
    Ok(())
}

fn set_priority(request: &Request<'_>, pod: &mut Value, _: &mut Output) -> Result<(), Stop> {
    Ok(priority::fill(request.row(), pod, &list(&kinds::priority_class::ROW, "", request.state))?)
}

/// Admission set these fields on creation, so a manifest that is written back lacks them.
fn keep_priority(request: &Request<'_>, pod: &mut Value, _: &mut Output) -> Result<(), Stop> {
    let spec = pod.as_object_mut().and_then(|pod| pod.entry("spec").or_insert_with(|| json!({})).as_object_mut());
    let Some(spec) = spec else { return Ok(()) };
    for field in ["priority", "preemptionPolicy"] {
        if let Some(value) = request.old["spec"].get(field) {
            spec.entry(field).or_insert_with(|| value.clone());
        }
    }
    Ok(())
}

fn apply_runtime_class(request: &Request<'_>, pod: &mut Value, _: &mut Output) -> Result<(), Stop> {
    let key = runtime_class::named(pod).map(|name| Key::new(kinds::runtime_class::ROW.resource_key(), "", name));
    let class = key.and_then(|key| request.state.get(&key)).map_or(Ok(Value::Null), |class| decode_stored(class))?;
    Ok(runtime_class::fill(pod, &class)?)
}

fn set_storage_class(request: &Request<'_>, claim: &mut Value, _: &mut Output) -> Result<(), Stop> {
    storage_class::fill(request.row(), claim, &list(&kinds::storage_class::ROW, "", request.state));
    Ok(())
}

fn set_ingress_class(request: &Request<'_>, ingress: &mut Value, _: &mut Output) -> Result<(), Stop> {
    ingress_class::fill(ingress, &list(&kinds::ingress_class::ROW, "", request.state));
    Ok(())
}
