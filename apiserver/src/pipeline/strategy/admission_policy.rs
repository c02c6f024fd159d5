//! ValidatingAdmissionPolicies are type-checked in the write that changes their spec.

use super::{DEFAULT, StorageStrategy};
use crate::crd::registry;
use crate::pipeline::Api;
use kubus_proto::ApiError;
use kubus_storage::state::State;
use kubus_validation::type_checking;
use serde_json::Value;

pub const STRATEGY: StorageStrategy = StorageStrategy { complete: Some(update_status), ..DEFAULT };

fn update_status(_: &Api, state: &State, policy: &Value) -> Result<Option<Value>, ApiError> {
    let generation = &policy["metadata"]["generation"];
    if policy["status"]["observedGeneration"] == *generation {
        return Ok(None);
    }
    let mut checked = policy.clone();
    checked["status"]["observedGeneration"] = generation.clone();
    checked["status"]["typeChecking"] =
        type_checking(policy, |group, version, plural| registry::find(state, group, version, plural));
    Ok(Some(checked))
}
