//! The definitions of the snapshot API that apply while the store has no CRD of the same name.

use kubus_api::snapshot_api::{ANNOTATION, DEFINITION, GROUP, KINDS, VERSION};
use kubus_proto::kinds::custom_resource_definition::ROW;
use kubus_storage::state::{Key, State};
use kubus_validation::custom::CustomKind;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

/// The revision of these definitions, which no stored CRD has.
pub(crate) const REVISION: u64 = 0;

static PARSED: LazyLock<Vec<Arc<CustomKind>>> = LazyLock::new(|| {
    definitions().iter().filter_map(|definition| CustomKind::read(definition, REVISION).ok()).map(Arc::new).collect()
});

/// The uid and revision of the last CRD that had the annotation. This spares most requests from decoding it.
static ENABLED_BY: Mutex<(String, u64)> = Mutex::new((String::new(), 0));

fn definitions() -> [Value; 3] {
    let parts: Value = kubus_manifest::from_str(include_str!("snapshot_api.yaml")).unwrap_or_default();
    KINDS.map(|(kind, plural, is_namespaced)| {
        let part = &parts[kind];
        let names = json!({"kind": kind, "listKind": format!("{kind}List"), "plural": plural,
            "singular": kind.to_lowercase(), "shortNames": part["shortNames"]});
        let version = json!({"name": VERSION, "served": true, "storage": true, "subresources": part["subresources"],
            "additionalPrinterColumns": part["columns"], "schema": {"openAPIV3Schema": part["schema"]}});
        let scope = if is_namespaced { "Namespaced" } else { "Cluster" };
        json!({"metadata": {"name": format!("{plural}.{GROUP}")},
            "spec": {"group": GROUP, "scope": scope, "names": names, "versions": [version]},
            // A deleted CRD of external-snapshotter 4.0 leaves objects of the earlier version.
            "status": {"storedVersions": ["v1beta1", VERSION]}})
    })
}

fn is_enabled(state: &State) -> bool {
    let Some(stored) = state.get(&Key::new(ROW.resource_key(), "", DEFINITION)) else { return false };
    let mut known = ENABLED_BY.lock().unwrap_or_else(PoisonError::into_inner);
    if known.0 == stored.uid && known.1 == stored.revision {
        return true;
    }
    let is_enabled = stored.decode().is_ok_and(|crd| crd["metadata"]["annotations"][ANNOTATION].is_string());
    if is_enabled {
        *known = (stored.uid.clone(), stored.revision);
    }
    is_enabled
}

/// Those that `state` serves.
pub(super) fn served(state: &State) -> impl Iterator<Item = Arc<CustomKind>> {
    let kinds = if is_enabled(state) { PARSED.as_slice() } else { &[] };
    kinds.iter().filter(|kind| state.get(&Key::new(ROW.resource_key(), "", kind.name.as_str())).is_none()).cloned()
}

/// Whether one of them takes over when the CRD with this name is deleted.
pub(crate) fn replaces(state: &State, name: &str) -> bool {
    PARSED.iter().any(|kind| kind.name == name) && is_enabled(state)
}

/// The one that stands in for the CRD with this name.
pub(super) fn named(state: &State, name: &str) -> Option<Arc<CustomKind>> {
    if name.ends_with(GROUP) { served(state).find(|kind| kind.name == name) } else { None }
}
