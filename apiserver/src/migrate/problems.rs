//! Problems were in a ConfigMap for each namespace, and the receivers' status in another. An object that exists already
//! is newer than its entry.

use super::objects::{self, Stored};
use super::{Commits, Input};
use kubus_api::problems::{Problem, ProblemReceiver, ProblemReceiverSpec, ProblemSpec, ReceiverStatus};
use kubus_proto::ApiError;
use kubus_storage::state::State;

pub(super) const STATUSES: &str = "kubus-receiver-status";
/// A dot and the namespace follow, if the problems are in one.
const HISTORY_PREFIX: &str = "kubus-problems";
const HISTORY_LABEL: &str = "kubus.io/problems";

pub(super) fn histories(state: &State) -> Result<Vec<Stored>, ApiError> {
    let mut found = objects::config_maps(state, |name| name.starts_with(HISTORY_PREFIX))?;
    found.retain(|config_map| config_map.label(HISTORY_LABEL).is_some());
    Ok(found)
}

pub(super) fn convert_problems(input: &Input<'_>) -> Result<Commits, ApiError> {
    let mut commits = Commits::new();
    for config_map in histories(input.state)? {
        let mut ops = vec![config_map.delete()];
        for (_, problem) in config_map.entries::<Problem>() {
            if objects::get::<ProblemSpec>(input.state, &problem.id)?.is_none() {
                ops.push(objects::put(input, &problem.to_object())?);
            }
        }
        commits.push(ops);
    }
    Ok(commits)
}

pub(super) fn convert_receivers(input: &Input<'_>) -> Result<Commits, ApiError> {
    let mut ops = Vec::new();
    for config_map in objects::config_maps(input.state, |name| name == STATUSES)? {
        ops.push(config_map.delete());
        for (name, status) in config_map.entries::<ReceiverStatus>() {
            if objects::get::<ProblemReceiverSpec>(input.state, &name)?.is_none() {
                let receiver = ProblemReceiver { status, ..ProblemReceiver::new("", &name, ProblemReceiverSpec {}) };
                ops.push(objects::put(input, &receiver)?);
            }
        }
    }
    Ok(vec![ops])
}
