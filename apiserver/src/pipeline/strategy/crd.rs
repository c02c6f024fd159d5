//! CustomResourceDefinitions get their status in the write that stores them, so a new one is served at once.

use super::{DEFAULT, StorageStrategy};
use crate::crd::registry;
use crate::pipeline::Api;
use kubus_proto::{ApiError, clock};
use kubus_storage::state::State;
use kubus_validation::custom::definition::hold_for_objects;
use serde_json::Value;

pub const STRATEGY: StorageStrategy = StorageStrategy {
    complete: Some(update_status),
    // An empty patch is how a CRD gets a name that another one has released.
    completes_unchanged: true,
    // Two CRDs must not be granted the same name concurrently.
    has_single_lock: true,
    prepare_delete: hold_for_objects,
    ..DEFAULT
};

fn update_status(_: &Api, state: &State, crd: &Value) -> Result<Option<Value>, ApiError> {
    let mut updated = crd.clone();
    registry::update_status(&mut updated, state, clock::now());
    Ok((updated != *crd).then_some(updated))
}
