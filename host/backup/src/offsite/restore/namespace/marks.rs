//! The annotations of a namespace or a claim from which a repeated restore continues. They go with their object.
//! They are changed with the controllers' identity, so that an undo does not take that for a user's last change.

use crate::mapping::hold::HELD;
use kubus_proto::json::text;
use serde_json::Value;

/// `BACKUP/NAMESPACE`, and on a claim `BACKUP/NAMESPACE/CLAIM`.
pub const RESTORED_FROM: &str = "kubus.io/restored-from";
/// Takes the place of `BACKUP` after `kubus import`, and is followed by the UID in the source.
pub const IMPORT: &str = "import";
/// [`STARTED`] or [`DATA_REPLACED`], until the restore has finished.
pub const RESTORING: &str = "kubus.io/restoring";
pub const STARTED: &str = "started";
/// `--overwrite` has replaced all data, and pods may have written to it since.
pub const DATA_REPLACED: &str = "data-replaced";

pub fn stage(object: &Value) -> &str {
    text(&object["metadata"]["annotations"][RESTORING])
}

pub fn is_unfinished(object: &Value) -> bool {
    !stage(object).is_empty()
}

pub fn is_held(namespace: &Value) -> bool {
    namespace["metadata"]["annotations"][HELD] == "true"
}

pub fn is_activated(namespace: &Value) -> bool {
    namespace["metadata"]["annotations"][HELD] == "false"
}

/// The backup that it was restored from, and its name there. Both are empty if it was not restored.
pub fn origin(object: &Value) -> (&str, &str) {
    text(&object["metadata"]["annotations"][RESTORED_FROM]).split_once('/').unwrap_or_default()
}
