//! The custom resources that a state serves. A parsed CRD is cached for all requests until it changes.

use super::snapshot_api;
use jiff::Timestamp;
use kubus_proto::kinds::custom_resource_definition::ROW;
use kubus_storage::state::{Key, Object, State};
use kubus_validation::custom::definition::{self, is_established};
use kubus_validation::custom::{Custom, CustomKind};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

/// Maximum number of cached CRDs. The cache is cleared when it is full.
const CACHE_LIMIT: usize = 4_096;

/// Parsed CRDs by uid and revision; `None` for one that is not served.
type Cache = HashMap<(String, u64), Option<Arc<CustomKind>>>;

static CACHE: LazyLock<RwLock<Cache>> = LazyLock::new(RwLock::default);

fn read(object: &Object) -> Option<Arc<CustomKind>> {
    let identity = (object.uid.clone(), object.revision);
    if let Some(known) = CACHE.read().unwrap_or_else(PoisonError::into_inner).get(&identity) {
        return known.clone();
    }
    let definition = object.decode().ok().filter(is_established);
    let kind = definition.and_then(|definition| match CustomKind::read(&definition, object.revision) {
        Ok(kind) => Some(Arc::new(kind)),
        Err(error) => {
            tracing::error!(%error, "cannot serve a CRD");
            None
        }
    });
    let mut cache = CACHE.write().unwrap_or_else(PoisonError::into_inner);
    if cache.len() >= CACHE_LIMIT {
        cache.clear();
    }
    // Older revisions of this CRD are no longer needed.
    cache.retain(|(uid, revision), _| *uid != identity.0 || *revision > identity.1);
    cache.insert(identity, kind.clone());
    kind
}

/// The served CRD with that name.
pub fn named(state: &State, definition: &str) -> Option<Arc<CustomKind>> {
    match state.get(&Key::new(ROW.resource_key(), "", definition)) {
        Some(stored) => read(stored),
        None => snapshot_api::named(state, definition),
    }
}

/// The custom resource with that group and plural, if `version` is served.
pub fn find(state: &State, group: &str, version: &str, plural: &str) -> Option<Custom> {
    let kind = named(state, &format!("{plural}.{group}"))?;
    // The remaining objects of a terminating CRD are accessible in every version.
    Custom::new(kind, version).filter(|custom| custom.version().served || custom.kind.terminating)
}

/// All served CRDs, ordered by name.
pub fn all(state: &State) -> Vec<Arc<CustomKind>> {
    let mut kinds: Vec<_> =
        state.list(&ROW.resource_key(), None, None).filter_map(|(_, object)| read(object)).collect();
    kinds.extend(snapshot_api::served(state));
    kinds.sort_by(|first, second| first.name.cmp(&second.name));
    kinds
}

/// Sets the status of a CRD that is about to be stored. Its names are accepted unless another CRD in `state` has them.
pub fn update_status(crd: &mut Value, state: &State, now: Timestamp) {
    let (own, group) = (&crd["metadata"]["name"], crd["spec"]["group"].as_str().unwrap_or_default());
    let taken = state
        .list(&ROW.resource_key(), None, None)
        .filter(|(name, _)| name.name.split_once('.').is_some_and(|(_, other)| other == group) && *own != *name.name)
        .map(|(_, object)| object.decode_field(&["status", "acceptedNames"]))
        .collect();
    definition::update_status(crd, taken, now);
}
