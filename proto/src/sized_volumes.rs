//! Local volumes with an enforced size: the parameters of their classes, and what the components tell each other of them.

use crate::local_data::annotation;
use crate::quantity::Quantity;
use crate::storage::{LOCAL_PROVISIONER, directory_of};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use serde::{Deserialize, Serialize};

/// The class parameter that gives each claim a disk image of its size.
pub const ENFORCE_SIZE: &str = "enforceSize";
/// The value of [`ENFORCE_SIZE`] for thin Btrfs volumes, and for directories on the nodes that cannot have those.
pub const AUTOMATIC: &str = "auto";
/// The class parameter that chooses the file system in the image.
pub const FS_TYPE: &str = "fsType";
/// The ending of the name of a directory that was created as a sized volume. That of any other volume ends with a uid.
pub const SIZED_SUFFIX: &str = ".sized";

/// The annotation of a sized volume with its [`Format::name`].
pub const FORMAT: &str = "kubus.io/format";
/// The annotation `true` of a Btrfs volume that takes its node's disk as it fills, instead of reserving its size.
pub const THIN: &str = "kubus.io/thin";
/// The annotation of a sized volume with the bytes that its node is to expand it to. The controller manager sets it.
pub const EXPAND_TO: &str = "kubus.io/expand-to";
/// The annotation of a sized volume whose restored files lie beside its image. A restore sets it to [`UNPACK_PENDING`].
/// The node removes it once the files are in the image, or replaces its value by the error.
pub const UNPACK: &str = "kubus.io/unpack";
/// See [`UNPACK`].
pub const UNPACK_PENDING: &str = "pending";
/// The annotation of a sized volume with its node's [`Expansion`], as JSON.
pub const EXPANSION: &str = "kubus.io/expansion";
/// The annotation of a Node with its [`Capacity`], as JSON. A node without it has no sized volumes and no snapshots.
pub const CAPACITY: &str = "kubus.io/local-capacity";
/// The annotation of a Node that tells, from its registration on, whether it reports [`CAPACITY`]: `true` or `false`.
pub const REPORTS_CAPACITY: &str = "kubus.io/reports-local-capacity";

/// Sizes are multiples of this.
const ALIGNMENT_BYTES: u64 = 1 << 20;
/// In a smaller image, Btrfs' metadata leaves almost no room.
const MINIMUM_BTRFS_BYTES: u64 = 256 << 20;
const MINIMUM_EXT4_BYTES: u64 = 16 << 20;

/// What a sized volume's image holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Btrfs, which can take a snapshot while pods write.
    Btrfs,
    /// ext4.
    Ext4,
    /// Whatever the pod writes to it: `volumeMode: Block`.
    Block,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 3] = [Self::Btrfs, Self::Ext4, Self::Block];

    /// Its name in annotations.
    pub fn name(self) -> &'static str {
        match self {
            Self::Btrfs => "btrfs",
            Self::Ext4 => "ext4",
            Self::Block => "block",
        }
    }

    /// The format with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }

    /// The format of a volume; `None` if it is not a sized one, or if a later release wrote it.
    pub fn from_volume(volume: &PersistentVolume) -> Option<Self> {
        Self::from_name(annotation(&volume.metadata, FORMAT).filter(|_| is_sized(volume))?)
    }

    /// The size of the image for a request of `bytes`.
    pub fn image_bytes(self, bytes: u64) -> u64 {
        let minimum = match self {
            Self::Btrfs => MINIMUM_BTRFS_BYTES,
            Self::Ext4 => MINIMUM_EXT4_BYTES,
            Self::Block => ALIGNMENT_BYTES,
        };
        bytes.max(minimum).div_ceil(ALIGNMENT_BYTES).saturating_mul(ALIGNMENT_BYTES)
    }
}

/// What a sized volume is to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// What its image holds.
    pub format: Format,
    /// What its pods may store.
    pub bytes: u64,
    /// See [`THIN`].
    pub is_thin: bool,
}

impl Size {
    /// That of a volume; `None` as for [`Format::from_volume`].
    pub fn from_volume(volume: &PersistentVolume) -> Option<Self> {
        let format = Format::from_volume(volume)?;
        Some(Self { format, bytes: format.image_bytes(capacity_bytes(volume)), is_thin: is_thin(volume) })
    }

    /// What a directory with a capacity of `bytes` is converted to.
    pub fn converted(bytes: u64) -> Self {
        Self { format: Format::Btrfs, bytes: Format::Btrfs.image_bytes(bytes), is_thin: true }
    }
}

/// The parameters of a class of the local provisioner are wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParameterError {
    /// A value that the parameter cannot have.
    #[error("the StorageClass parameter {name} is {value:?}; it must be {expected}")]
    Value {
        /// The parameter.
        name: &'static str,
        /// What it is.
        value: String,
        /// What it can be.
        expected: &'static str,
    },
    /// A parameter of a sized class that does not exist.
    #[error("{LOCAL_PROVISIONER} has no parameter {0:?}; it has {ENFORCE_SIZE} and {FS_TYPE}")]
    Unknown(String),
}

/// The format of the volume that `class` gives to `claim` on a node that supports it; `None` for a plain directory or
/// another provisioner.
pub fn format_for(class: &StorageClass, claim: &PersistentVolumeClaim) -> Result<Option<Format>, ParameterError> {
    let parameters = class.parameters.as_ref().filter(|_| class.provisioner == LOCAL_PROVISIONER);
    let Some(parameters) = parameters else { return Ok(None) };
    let invalid = |name, value: &str, expected| ParameterError::Value { name, value: value.to_owned(), expected };
    let is_misspelled = |name: &&String| *name != ENFORCE_SIZE && name.eq_ignore_ascii_case(ENFORCE_SIZE);
    if let Some(name) = parameters.keys().find(is_misspelled) {
        return Err(ParameterError::Unknown(name.clone()));
    }
    match parameters.get(ENFORCE_SIZE).map(String::as_str) {
        None | Some("false") => return Ok(None),
        Some("true" | AUTOMATIC) => {}
        Some(other) => return Err(invalid(ENFORCE_SIZE, other, "\"auto\", \"true\" or \"false\"")),
    }
    if let Some(name) = parameters.keys().find(|name| ![ENFORCE_SIZE, FS_TYPE].contains(&name.as_str())) {
        return Err(ParameterError::Unknown(name.clone()));
    }
    let file_system = match parameters.get(FS_TYPE).map(String::as_str) {
        None | Some("btrfs") => Format::Btrfs,
        Some(other) if gives_thin(class, Format::Btrfs) => {
            return Err(invalid(FS_TYPE, other, "btrfs, unless enforceSize is \"true\""));
        }
        Some("ext4") => Format::Ext4,
        Some(other) => return Err(invalid(FS_TYPE, other, "btrfs or ext4")),
    };
    let is_block = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block");
    Ok(Some(if is_block { Format::Block } else { file_system }))
}

/// Whether the volumes of this format that `class` gives are thin. A node that cannot have them gives a directory.
pub fn gives_thin(class: &StorageClass, format: Format) -> bool {
    let value = class.parameters.as_ref().and_then(|parameters| parameters.get(ENFORCE_SIZE));
    format == Format::Btrfs && value.is_some_and(|value| value == AUTOMATIC)
}

/// Whether a node can have thin volumes; `None` if it has yet to report that.
pub fn supports_thin(node: &Node) -> Option<bool> {
    match (annotation(&node.metadata, REPORTS_CAPACITY), Capacity::from_node(node)) {
        (Some("true"), None) => None,
        (Some("false"), _) | (_, None) => Some(false),
        (_, Some(capacity)) => Some(capacity.supports(Format::Btrfs)),
    }
}

/// Whether a volume's directory holds an image instead of its files.
pub fn is_sized(volume: &PersistentVolume) -> bool {
    // A converted volume keeps the name of its directory.
    annotation(&volume.metadata, FORMAT).is_some()
        && directory_of(volume).is_some_and(|path| path.ends_with(SIZED_SUFFIX) || is_thin(volume))
}

/// The value of [`THIN`].
pub fn is_thin(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, THIN) == Some("true")
}

/// Whether a volume's whole size counts against the [`Capacity`] of its node.
pub fn is_reserved(volume: &PersistentVolume) -> bool {
    is_sized(volume) && !is_thin(volume)
}

/// The size that a volume has, or is being expanded to.
pub fn capacity_bytes(volume: &PersistentVolume) -> u64 {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let capacity = capacity.and_then(|amount| Quantity::parse(&amount.0).ok()).map_or(0, Quantity::value);
    u64::try_from(capacity).unwrap_or(0).max(expand_to(volume).unwrap_or(0))
}

/// The value of [`EXPAND_TO`].
pub fn expand_to(volume: &PersistentVolume) -> Option<u64> {
    annotation(&volume.metadata, EXPAND_TO)?.parse().ok()
}

/// A node's response to [`EXPAND_TO`]. After an error, the node retries for as long as the request stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expansion {
    /// The request that it responds to.
    pub bytes: u64,
    /// Why the volume does not have that size; `None` if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Expansion {
    /// The value of [`EXPANSION`].
    pub fn from_volume(volume: &PersistentVolume) -> Option<Self> {
        serde_json::from_str(annotation(&volume.metadata, EXPANSION)?).ok()
    }
}

/// What a node can give to sized volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Capacity {
    /// For all its reserved volumes together, those that exist included. So it does not change when the node creates one.
    pub bytes: u64,
    /// What a purge of its deleted sized volumes would add.
    pub deleted_bytes: u64,
    /// The [`Format::name`] of each format that the host has the tools and the kernel support for.
    pub formats: Vec<String>,
}

impl Capacity {
    /// The value of [`CAPACITY`].
    pub fn from_node(node: &Node) -> Option<Self> {
        serde_json::from_str(annotation(&node.metadata, CAPACITY)?).ok()
    }

    /// Whether the node can create a volume of this format.
    pub fn supports(&self, format: Format) -> bool {
        self.formats.iter().any(|name| name == format.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn class_parameters_select_a_format_or_are_refused() {
        for (parameters, mode, expected) in [
            (json!({}), "Filesystem", Ok(None)),
            (json!({"other": "x", FS_TYPE: "xfs"}), "Filesystem", Ok(None)),
            (json!({ENFORCE_SIZE: "true"}), "Filesystem", Ok(Some(Format::Btrfs))),
            (json!({ENFORCE_SIZE: "true", FS_TYPE: "ext4"}), "Filesystem", Ok(Some(Format::Ext4))),
            (json!({ENFORCE_SIZE: "true", FS_TYPE: "ext4"}), "Block", Ok(Some(Format::Block))),
            (json!({ENFORCE_SIZE: AUTOMATIC}), "Filesystem", Ok(Some(Format::Btrfs))),
            (json!({ENFORCE_SIZE: AUTOMATIC}), "Block", Ok(Some(Format::Block))),
            (json!({ENFORCE_SIZE: AUTOMATIC, FS_TYPE: "ext4"}), "Filesystem", Err(())),
            (json!({ENFORCE_SIZE: "yes"}), "Filesystem", Err(())),
            (json!({"enforcesize": "true"}), "Filesystem", Err(())),
            (json!({ENFORCE_SIZE: "true", FS_TYPE: "xfs"}), "Filesystem", Err(())),
            (json!({ENFORCE_SIZE: "true", "fstype": "ext4"}), "Filesystem", Err(())),
        ] {
            let class = from_value(json!({"provisioner": LOCAL_PROVISIONER, "parameters": parameters}));
            let claim = from_value(json!({"spec": {"volumeMode": mode}}));
            let format = format_for(&class.expect("a class"), &claim.expect("a claim"));
            assert_eq!(format.map_err(drop), expected, "{parameters}");
        }
    }
}
