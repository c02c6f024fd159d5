//! Patches and server-side apply for the built-in kinds, whose schemas come from their strategies.

use kubus_proto::kinds::custom;
use kubus_proto::{ApiError, KindRow};
use kubus_schema::managed_fields::Types;
use kubus_schema::patch::{self, PatchKind};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

type ByKind = HashMap<(&'static str, &'static str), Arc<Types>>;

/// Bounded by the kinds table.
static BUILT_IN: LazyLock<RwLock<ByKind>> = LazyLock::new(RwLock::default);
/// The types of objects without a schema.
static UNTYPED: LazyLock<Arc<Types>> = LazyLock::new(|| Arc::new(Types::untyped()));

/// Returns the merge types of a built-in kind. A custom resource is untyped here, because its schema is in its CRD.
pub fn types_of(row: &'static KindRow) -> Arc<Types> {
    if custom::of(row).is_some() {
        return UNTYPED.clone();
    }
    let kind = (row.group, row.kind);
    if let Some(known) = BUILT_IN.read().unwrap_or_else(PoisonError::into_inner).get(&kind) {
        return known.clone();
    }
    let types = Arc::new(Types::of_schema((super::of(row).schema)()));
    BUILT_IN.write().unwrap_or_else(PoisonError::into_inner).entry(kind).or_insert(types).clone()
}

/// Returns `original` with `patch` applied. The result still has to be decoded, defaulted and validated.
///
/// Fails with 400 for a malformed patch, 422 for one that does not fit the object, and 413 for too many operations.
pub fn apply_patch(kind: PatchKind, row: &KindRow, original: &Value, patch: &Value) -> Result<Value, ApiError> {
    match kind {
        PatchKind::Json => patch::apply_json(original, patch),
        PatchKind::Merge => patch::apply_merge(original, patch),
        PatchKind::Strategic => {
            let mut patched = patch::apply_strategic((super::of(row).schema)(), original, patch)?;
            // The type is that of the path, whatever the patch says. Ansible names the parent's in a patch of a Scale.
            for key in ["apiVersion", "kind"] {
                super::prepare::take_over(&mut patched, original, key);
            }
            Ok(patched)
        }
    }
}
