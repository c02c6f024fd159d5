//! LimitRanger: applies the defaults of a namespace's LimitRanges and enforces their bounds.

use crate::admission::Request;
use crate::admission::plugin::{CREATE, Hook, Output, Plugin, Resource, Step, UPDATE};
use crate::objects::list;
use crate::webhook::cache::Stop;
use kubus_proto::kinds::{self, persistent_volume_claim, pod};
use kubus_validation::admission::limit_range;
use serde_json::Value;

const CREATED: &[Resource] = &[(&pod::ROW, ""), (&persistent_volume_claim::ROW, "")];
/// The updates that can change resources.
const RESIZED: &[Resource] = &[(&pod::ROW, "resize"), (&persistent_volume_claim::ROW, "")];

pub static LIMIT_RANGER: Plugin = Plugin::new(
    "LimitRanger",
    &[
        Hook::on(CREATE, CREATED, Step::Mutate(mutate)),
        Hook::on(UPDATE, RESIZED, Step::Mutate(mutate)),
        Hook::on(CREATE, CREATED, Step::Validate(validate)),
        Hook::on(UPDATE, RESIZED, Step::Validate(validate)),
    ],
);

fn mutate(request: &Request<'_>, object: &mut Value, _: &mut Output) -> Result<(), Stop> {
    Ok(limit_range::fill(request.row(), object, &ranges(request))?)
}

fn validate(request: &Request<'_>, object: &Value, _: &mut Output) -> Result<(), Stop> {
    Ok(limit_range::check(request.row(), object, &ranges(request))?)
}

/// None apply to an object that is being deleted, so that its finalizers can be removed.
fn ranges(request: &Request<'_>) -> Vec<Value> {
    if request.old["metadata"]["deletionTimestamp"].is_string() {
        return Vec::new();
    }
    list(&kinds::limit_range::ROW, &request.path.namespace, request.state)
}
