//! Shared storage rules: the class of claims and volumes, local-path volumes and CSI names.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/>

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use sha2::{Digest, Sha256};

/// The legacy annotation for the class of a claim or volume. It overrides `storageClassName`.
pub const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// The provisioner of volumes on a node's local disk.
pub const LOCAL_PROVISIONER: &str = "kubus.io/local-path";
/// The node annotation with the parent directory of its local volumes.
pub const LOCAL_DIRECTORY: &str = "kubus.io/local-volumes";
/// The finalizer that keeps a local volume until its node has removed the directory.
pub const LOCAL_FINALIZER: &str = "kubus.io/local-volume";
/// The finalizer that keeps a volume while it is bound to a claim.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// The node label that a local volume's node affinity uses.
pub const HOSTNAME: &str = "kubernetes.io/hostname";

/// Annotation of a local volume: the directory that its node copies into it before its first use.
pub const CLONE_SOURCE: &str = "kubus.io/clone-source";

/// The node annotation, set to `local`, of an agent that can create and remove the directory of a `local` volume.
pub const LOCAL_SOURCE: &str = "kubus.io/local-volume-source";
/// Annotation of a `local` volume: its node creates the directory if it is missing.
pub const CREATE_DIRECTORY: &str = "kubus.io/create-directory";

/// The directory of a `local` or `hostPath` volume on its node.
pub fn directory_of(volume: &PersistentVolume) -> Option<&str> {
    let spec = volume.spec.as_ref()?;
    let path = spec.local.as_ref().map(|local| &local.path).or(spec.host_path.as_ref().map(|host| &host.path));
    path.map(String::as_str)
}

/// The name of the claim that `claim` is a clone of, if its data source is a claim in its own namespace.
pub fn cloned_claim(claim: &PersistentVolumeClaim) -> Option<&str> {
    let spec = claim.spec.as_ref()?;
    let is_local = |namespace: &Option<String>| namespace.is_none() || *namespace == claim.metadata.namespace;
    let (group, kind, name) = match (&spec.data_source_ref, &spec.data_source) {
        (Some(source), _) if is_local(&source.namespace) => (&source.api_group, &source.kind, &source.name),
        (None, Some(source)) => (&source.api_group, &source.kind, &source.name),
        _ => return None,
    };
    (group.as_deref().unwrap_or_default().is_empty() && kind == "PersistentVolumeClaim").then_some(name)
}

/// The name of a CSI volume in a node's `status.volumesInUse`.
pub fn unique_volume_name(driver: &str, handle: &str) -> String {
    format!("kubernetes.io/csi/{driver}^{handle}")
}

/// The name of the VolumeAttachment of a CSI volume on a node, as Kubernetes computes it.
pub fn attachment_name(driver: &str, handle: &str, node: &str) -> String {
    format!("csi-{}", hex::encode(Sha256::digest(format!("{handle}{driver}{node}"))))
}

fn class<'a>(metadata: &'a ObjectMeta, field: Option<&'a String>) -> &'a str {
    let older = metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION));
    older.or(field).map(String::as_str).unwrap_or_default()
}

/// Name of a claim's class, empty for none.
pub fn class_of_claim(claim: &PersistentVolumeClaim) -> &str {
    class(&claim.metadata, claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref()))
}

/// Name of a volume's class, empty for none.
pub fn class_of_volume(volume: &PersistentVolume) -> &str {
    class(&volume.metadata, volume.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_older_name_of_a_class_wins() {
        for (annotations, spec, expected) in [
            (json!({}), json!({}), ""),
            (json!({}), json!({"storageClassName": "new"}), "new"),
            (json!({CLASS_ANNOTATION: "old"}), json!({"storageClassName": "new"}), "old"),
            (json!({CLASS_ANNOTATION: ""}), json!({"storageClassName": "new"}), ""),
        ] {
            let object = json!({"metadata": {"annotations": annotations}, "spec": spec});
            let claim = serde_json::from_value(object.clone()).expect("a claim");
            let volume = serde_json::from_value(object.clone()).expect("a volume");
            assert_eq!((class_of_claim(&claim), class_of_volume(&volume)), (expected, expected), "{object}");
        }
    }
}
