//! LimitRanger: applies the defaults of a namespace's LimitRanges and enforces their bounds.

use crate::admission::Request;
use crate::admission::plugin::{CREATE, Hook, Output, Plugin, Resource, Step};
use crate::objects::{list, namespace_of};
use crate::webhook::cache::Stop;
use kubus_proto::kinds::{self, persistent_volume_claim, pod};
use kubus_validation::admission::limit_range;
use serde_json::Value;

const LIMITED: &[Resource] = &[(&pod::ROW, ""), (&persistent_volume_claim::ROW, "")];

pub static LIMIT_RANGER: Plugin = Plugin::new(
    "LimitRanger",
    &[Hook::on(CREATE, LIMITED, Step::Mutate(mutate)), Hook::on(CREATE, LIMITED, Step::Validate(validate))],
);

fn mutate(request: &Request<'_>, object: &mut Value, _: &mut Output) -> Result<(), Stop> {
    let ranges = list(&kinds::limit_range::ROW, namespace_of(object), request.state);
    limit_range::fill(request.row(), object, &ranges);
    Ok(())
}

fn validate(request: &Request<'_>, object: &Value, _: &mut Output) -> Result<(), Stop> {
    let ranges = list(&kinds::limit_range::ROW, namespace_of(object), request.state);
    Ok(limit_range::check(request.row(), object, &ranges)?)
}
