//! The tags of a snapshot that show whether its restore is whole. One has the volume's outline. The other names the file
//! whose extended attributes are largest, since restic 0.14 reports none that a disk refuses.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use kubus_proto::json::{items, text};
use kubus_volumes::{Inspection, extended_bytes_at};
use serde_json::Value;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

const PREFIX: &str = "largest-attributes:";
const OUTLINE_PREFIX: &str = "outline:";

/// The argument of `restic backup`, if the volume's outline is known.
pub fn outline_tag(inspection: &Inspection) -> Option<String> {
    inspection.outline.map(|outline| format!("--tag={OUTLINE_PREFIX}{outline}"))
}

/// The outline in the tag of `snapshot`.
pub fn outline(snapshot: &Value) -> Option<&str> {
    items(&snapshot["tags"]).find_map(|tag| text(tag).strip_prefix(OUTLINE_PREFIX))
}

/// The argument of `restic backup`, if any file has attributes.
pub fn tag(inspection: &Inspection) -> Option<String> {
    let (bytes, path) = inspection.largest_attributes.as_ref()?;
    Some(format!("--tag={PREFIX}{bytes}:{}", BASE64_URL_SAFE_NO_PAD.encode(path.as_os_str().as_bytes())))
}

/// The path in the tag of `snapshot`, if its copy in `files` has less than the tag states.
pub fn incomplete_file(snapshot: &Value, files: &Path) -> Option<PathBuf> {
    let (bytes, path) = items(&snapshot["tags"]).find_map(|tag| text(tag).strip_prefix(PREFIX))?.split_once(':')?;
    let path = PathBuf::from(OsString::from_vec(BASE64_URL_SAFE_NO_PAD.decode(path).ok()?));
    let is_inside = path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
        && !path.ancestors().any(|ancestor| files.join(ancestor).is_symlink());
    (is_inside && extended_bytes_at(&files.join(&path)).ok()? < bytes.parse::<usize>().ok()?).then_some(path)
}
