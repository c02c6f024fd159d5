//! What a driver is asked for, from the pod, the PersistentVolume and the CSIDriver. Pure.

use super::Driver;
use super::error::CsiError;
use super::messages::{AccessMode, BlockVolume, MountVolume, Strings, VolumeCapability, capability};
use super::records::PodIdentity;
use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, CSIVolumeSource, PersistentVolumeSpec, Pod, SecretReference,
};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use sha2::{Digest, Sha256};

/// An inline volume as the PersistentVolume that would describe it.
pub fn inline(pod: &Pod, name: &str, source: &CSIVolumeSource) -> PersistentVolumeSpec {
    let secret = source.node_publish_secret_ref.as_ref();
    let csi = CSIPersistentVolumeSource {
        driver: source.driver.clone(),
        volume_handle: format!(
            "csi-{}",
            hex::encode(Sha256::digest(format!("{}{name}", pod.metadata.uid.as_deref().unwrap_or_default())))
        ),
        fs_type: source.fs_type.clone(),
        read_only: source.read_only,
        volume_attributes: source.volume_attributes.clone(),
        node_publish_secret_ref: secret.map(|secret| SecretReference {
            name: Some(secret.name.clone()),
            namespace: pod.metadata.namespace.clone(),
        }),
        ..CSIPersistentVolumeSource::default()
    };
    PersistentVolumeSpec {
        csi: Some(csi),
        access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
        ..PersistentVolumeSpec::default()
    }
}

/// Refuses a use that the driver has not declared. Any pod may name an inline volume, with any attributes.
pub fn check_mode(policy: &CSIDriverSpec, is_inline: bool) -> Result<(), CsiError> {
    let wanted = if is_inline { "Ephemeral" } else { "Persistent" };
    match policy.volume_lifecycle_modes.as_deref().unwrap_or_default() {
        [] if !is_inline => Ok(()),
        modes if modes.iter().any(|mode| mode == wanted) => Ok(()),
        _ => Err(CsiError::LifecycleMode(wanted)),
    }
}

pub(super) fn volume_capability(
    volume: &PersistentVolumeSpec,
    driver: &Driver,
    group: Option<u32>,
) -> VolumeCapability {
    let counts_writers = driver.can(capability::SINGLE_NODE_MULTI_WRITER);
    let mode = match volume.access_modes.iter().flatten().next().map(String::as_str) {
        Some("ReadOnlyMany") => 3,
        Some("ReadWriteMany") => 5,
        Some("ReadWriteOncePod") if counts_writers => 6,
        _ if counts_writers => 7,
        _ => 1,
    };
    let access_mode = Some(AccessMode { mode });
    if is_block(volume) {
        return VolumeCapability { block: Some(BlockVolume {}), mount: None, access_mode };
    }
    let mount = MountVolume {
        fs_type: volume.csi.as_ref().and_then(|csi| csi.fs_type.clone()).unwrap_or_default(),
        mount_flags: volume.mount_options.clone().unwrap_or_default(),
        volume_mount_group: group
            .filter(|_| driver.can(capability::MOUNT_GROUP))
            .map(|group| group.to_string())
            .unwrap_or_default(),
    };
    VolumeCapability { block: None, mount: Some(mount), access_mode }
}

/// Whether pods get the volume as a device instead of a file system.
pub fn is_block(volume: &PersistentVolumeSpec) -> bool {
    volume.volume_mode.as_deref() == Some("Block")
}

/// The entries that `podInfoOnMount` adds to the volume's attributes.
pub fn pod_info(pod: &PodIdentity, is_inline: bool) -> Strings {
    let rows = [
        ("pod.name", pod.name.clone()),
        ("pod.namespace", pod.namespace.clone()),
        ("pod.uid", pod.uid.clone()),
        ("serviceAccount.name", pod.service_account.clone().unwrap_or_default()),
        ("ephemeral", is_inline.to_string()),
    ];
    rows.into_iter().map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value)).collect()
}

/// Whether the node applies a pod's fsGroup to the writable volume.
pub fn applies_group(policy: &CSIDriverSpec, volume: &PersistentVolumeSpec) -> bool {
    let has_type = volume.csi.iter().flat_map(|csi| &csi.fs_type).any(|fs_type| !fs_type.is_empty());
    match policy.fs_group_policy.as_deref() {
        _ if is_block(volume) => false,
        Some("File") => true,
        Some("None") => false,
        _ => has_type && volume.access_modes.iter().flatten().any(|mode| mode.starts_with("ReadWriteOnce")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_driver_must_declare_inline_volumes() {
        let policy = |modes| from_value(json!({"volumeLifecycleModes": modes})).expect("a spec");
        let allowed =
            |modes: &[&str]| [false, true].map(|is_inline| check_mode(&policy(json!(modes)), is_inline).is_ok());
        assert_eq!([allowed(&[]), allowed(&["Ephemeral"])], [[true, false], [false, true]]);
    }

    #[test]
    fn by_default_only_a_disk_gets_the_fs_group() {
        for (policy, mode, fs_type, expected) in [
            (None, "ReadWriteOnce", "ext4", true),
            (None, "ReadWriteOnce", "", false),
            (None, "ReadWriteMany", "nfs", false),
            (Some("File"), "ReadWriteMany", "", true),
            (Some("None"), "ReadWriteOnce", "ext4", false),
        ] {
            let volume = json!({"accessModes": [mode], "csi": {"driver": "d", "volumeHandle": "h", "fsType": fs_type}});
            let policy = from_value(json!({"fsGroupPolicy": policy})).expect("a spec");
            assert_eq!(applies_group(&policy, &from_value(volume).expect("a spec")), expected, "{mode} {fs_type}");
        }
    }
}
