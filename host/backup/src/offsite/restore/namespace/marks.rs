//! The annotations of a namespace or a claim from which a repeated restore continues. They go with their object.

use crate::mapping::Object;
use crate::mapping::hold::HELD;
use kubus_client::HasMetadata;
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

#[derive(Clone, Copy, Default)]
pub struct Marks<'a> {
    /// The backup that it was restored from, and its name there. Both are empty if it was not restored.
    pub origin: (&'a str, &'a str),
    /// The value of [`RESTORING`], or empty.
    pub stage: &'a str,
    hold: Option<&'a str>,
}

impl<'a> Marks<'a> {
    pub fn of(object: &'a impl HasMetadata) -> Self {
        let annotation = |key: &str| object.meta().annotations.as_ref()?.get(key).map(String::as_str);
        Self {
            origin: annotation(RESTORED_FROM).and_then(|origin| origin.split_once('/')).unwrap_or_default(),
            stage: annotation(RESTORING).unwrap_or_default(),
            hold: annotation(HELD),
        }
    }

    pub fn is_unfinished(&self) -> bool {
        !self.stage.is_empty()
    }

    pub fn is_held(&self) -> bool {
        self.hold == Some("true")
    }

    pub fn is_activated(&self) -> bool {
        self.hold == Some("false")
    }
}

/// Whether a restore or an import of the claim is unfinished.
pub fn is_being_restored(claim: &Value) -> bool {
    Marks::of(&Object::from(claim.clone())).is_unfinished()
}
