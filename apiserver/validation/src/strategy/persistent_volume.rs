//! The PersistentVolume strategy.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/>

use super::metadata::check;
use super::path::FieldPath;
use super::pod_spec::{differences, one_of, text, validate_node_selector, volume_sources as sources};
use super::storage::{validate_access_modes, validate_class_and_mode, validate_driver, validate_positive};
use super::workload::{immutable, without_empties};
use super::{PLAIN, Strategy, prepare, schema_of};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeSpec};
use kubus_proto::defaulting::{object, object_or_new, put, put_filled};
use kubus_proto::local_data::MOVING_TO;
use kubus_proto::pod_defaults::default_in_tree_sources;
use kubus_proto::storage::VOLUME_PROTECTION;
use kubus_schema::causes::{Causes, forbidden, not_supported, required};
use serde_json::{Value, json};

/// Strategy of PersistentVolume.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::persistent_volume::ROW,
    schema: schema_of!(PersistentVolume),
    defaults,
    prepare_create: |volume| {
        // The volume has been Pending since its creation.
        let since = volume["metadata"]["creationTimestamp"].clone();
        prepare::first_status(volume, json!({"phase": "Pending", "lastPhaseTransitionTime": since}));
        // As the StorageObjectInUseProtection admission plugin does.
        prepare::add_finalizer(volume, VOLUME_PROTECTION);
    },
    prepare_update: prepare::keep_status,
    prepare_status: |new, old| prepare::status_with(new, old, "phase", "Pending"),
    rules: |volume, causes| {
        check(volume, causes, |volume: &PersistentVolume, causes| {
            validate_spec(&volume.spec.clone().unwrap_or_default(), causes);
        });
    },
    create_rules: validate_csi_secrets,
    update_rules,
    warnings: super::warnings::of_persistent_volume,
    ..PLAIN
};

const RECLAIM_POLICIES: &[&str] = &["Delete", "Recycle", "Retain"];
/// The volume source fields.
const SOURCES: [&str; 22] = [
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "csi",
    "fc",
    "flexVolume",
    "flocker",
    "gcePersistentDisk",
    "glusterfs",
    "hostPath",
    "iscsi",
    "local",
    "nfs",
    "photonPersistentDisk",
    "portworxVolume",
    "quobyte",
    "rbd",
    "scaleIO",
    "storageos",
    "vsphereVolume",
];

fn defaults(volume: &mut Value) {
    let Some(spec) = volume.as_object_mut().and_then(|volume| object_or_new(volume, "spec")) else { return };
    put_filled(spec, "persistentVolumeReclaimPolicy", "Retain");
    put(spec, "volumeMode", "Filesystem");
    if let Some(path) = object(spec, "hostPath") {
        put(path, "type", "");
    }
    default_in_tree_sources(spec);
}

fn validate_spec(spec: &PersistentVolumeSpec, causes: &mut Causes) {
    let path = FieldPath::root("spec");
    validate_access_modes(&spec.access_modes, "", &path.field("accessModes"), causes);
    let capacity = spec.capacity.clone().unwrap_or_default();
    let capacity_path = path.field("capacity");
    if capacity.is_empty() {
        causes.push(required(capacity_path, ""));
    }
    if !capacity.contains_key("storage") || capacity.len() > 1 {
        causes.push(not_supported(capacity_path, json!(capacity), &["storage"]));
    }
    for (name, amount) in &capacity {
        validate_positive(amount, &capacity_path.key(name), causes);
    }
    let policy_path = path.field("persistentVolumeReclaimPolicy");
    one_of(&policy_path, &spec.persistent_volume_reclaim_policy, RECLAIM_POLICIES, causes);
    let affinity = spec.node_affinity.as_ref();
    if let Some(affinity) = affinity {
        let path = path.field("nodeAffinity");
        match &affinity.required {
            Some(selector) => validate_node_selector(selector, &path.field("required"), causes),
            None => causes.push(required(path.field("required"), "must specify required node constraints")),
        }
    }
    validate_source(spec, &path, causes);
    if spec.local.is_some() && affinity.is_none() {
        causes.push(required(path.field("nodeAffinity"), "Local volume requires node affinity"));
    }
    let root = spec.host_path.as_ref().is_some_and(|host| host.path.trim_end_matches('/').is_empty());
    if root && text(&spec.persistent_volume_reclaim_policy) == "Recycle" {
        causes.push(forbidden(policy_path, "may not be 'recycle' for a hostPath mount of '/'"));
    }
    if let Some(csi) = spec.csi.as_ref().filter(|csi| !csi.driver.is_empty()) {
        validate_driver(&csi.driver, &path.field("csi").field("driver"), causes);
    }
    validate_class_and_mode(
        &spec.storage_class_name,
        &spec.volume_attributes_class_name,
        &spec.volume_mode,
        &path,
        causes,
    );
}

/// Requires exactly one volume source. Only the first is validated.
fn validate_source(spec: &PersistentVolumeSpec, path: &FieldPath<'_>, causes: &mut Causes) {
    let mut count = 0;
    let mut is_first = |path: &FieldPath<'_>, causes: &mut Causes| {
        count += 1;
        if count > 1 {
            causes.push(forbidden(path, "may not specify more than 1 volume type"));
        }
        count == 1
    };
    // A source is validated either by a function or by a list of required fields.
    macro_rules! source {
        ($given:ident $field:literal by $check:expr) => {
            if let (Some(given), path) = (&spec.$given, path.field($field))
                && is_first(&path, causes)
            {
                $check(given, &path, causes);
            }
        };
        ($given:ident $field:literal needs $($name:literal $part:ident),*) => {
            if let (Some(_given), path) = (&spec.$given, path.field($field))
                && is_first(&path, causes)
            {
                sources::must_have(&path, &[$(($name, &_given.$part)),*], causes);
            }
        };
    }
    source!(host_path "hostPath" by sources::host_path);
    source!(gce_persistent_disk "gcePersistentDisk" needs "pdName" pd_name);
    source!(aws_elastic_block_store "awsElasticBlockStore" needs "volumeID" volume_id);
    source!(glusterfs "glusterfs" needs "endpoints" endpoints, "path" path);
    source!(flocker "flocker" needs);
    source!(nfs "nfs" by sources::nfs);
    source!(rbd "rbd" needs "image" image);
    source!(quobyte "quobyte" needs "registry" registry, "volume" volume);
    source!(cephfs "cephfs" needs);
    source!(iscsi "iscsi" needs "targetPortal" target_portal, "iqn" iqn);
    source!(cinder "cinder" needs "volumeID" volume_id);
    source!(fc "fc" needs);
    source!(flex_volume "flexVolume" needs "driver" driver);
    source!(azure_file "azureFile" needs "secretName" secret_name, "shareName" share_name);
    source!(vsphere_volume "vsphereVolume" needs "volumePath" volume_path);
    source!(photon_persistent_disk "photonPersistentDisk" needs "pdID" pd_id);
    source!(portworx_volume "portworxVolume" needs "volumeID" volume_id);
    source!(azure_disk "azureDisk" needs "diskName" disk_name, "diskURI" disk_uri);
    source!(scale_io "scaleIO" needs "gateway" gateway, "system" system);
    source!(local "local" needs "path" path);
    source!(storageos "storageos" needs);
    source!(csi "csi" needs "driver" driver, "volumeHandle" volume_handle);
    if count == 0 {
        causes.push(required(path, "must specify a volume type"));
    }
}

/// Only on creation: the source is immutable, and stored volumes must stay writable.
fn validate_csi_secrets(volume: &Value, causes: &mut Causes) {
    let spec = super::at::At::root(volume, "spec");
    let csi = spec.field("csi");
    let fields =
        ["controllerPublishSecretRef", "controllerExpandSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"];
    for secret in fields.map(|field| csi.field(field)).iter().filter(|secret| !secret.is_null()) {
        secret.field("name").require("", causes);
        secret.field("namespace").require("", causes);
    }
}

/// Whether this is the last step of `kubus volume move`. It changes the node and the path in one write, so that no
/// interruption leaves the claim without a volume.
fn ends_move(new: &Value, old: &Value) -> bool {
    let is_held = |volume: &Value| volume["metadata"]["annotations"][MOVING_TO].is_string();
    let has_both = |source: &&str| old["spec"][*source].is_object() && new["spec"][*source].is_object();
    is_held(old) && !is_held(new) && ["local", "hostPath"].iter().any(has_both)
}

fn update_rules(new: &Value, old: &Value, causes: &mut Causes) {
    let source = |spec: &Value| -> Value {
        SOURCES.iter().filter(|key| !spec[**key].is_null()).map(|key| (key.to_string(), spec[*key].clone())).collect()
    };
    let (is, was) = (source(&new["spec"]), source(&old["spec"]));
    let is_moved = ends_move(new, old);
    if !is_moved && without_empties(&is) != without_empties(&was) {
        let mut lines = Vec::new();
        differences("spec", &was, &is, &mut lines);
        let detail = format!("spec.persistentvolumesource is immutable after creation\n{}", lines.join("\n"));
        causes.push(forbidden("spec.persistentvolumesource", detail));
    }
    immutable(&new["spec"]["volumeMode"], &old["spec"]["volumeMode"], &FieldPath::root("volumeMode"), causes);
    let affinity = &old["spec"]["nodeAffinity"];
    if !is_moved && !affinity.is_null() {
        let path = FieldPath::root("spec");
        immutable(&new["spec"]["nodeAffinity"], affinity, &path.field("nodeAffinity"), causes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_a_move_changes_the_path() {
        let volume = |path: &str, is_held: bool| {
            let annotations = if is_held { json!({MOVING_TO: "b"}) } else { json!({}) };
            json!({"metadata": {"annotations": annotations}, "spec": {"local": {"path": path}}})
        };
        for (was_held, is_held, is_allowed) in [(true, false, true), (true, true, false), (false, false, false)] {
            let mut causes = Causes::default();
            update_rules(&volume("/b", is_held), &volume("/a", was_held), &mut causes);
            assert_eq!(causes.is_empty(), is_allowed, "{was_held} {is_held}");
        }
    }

    #[test]
    fn a_volume_has_one_immutable_source() {
        let volume = |spec: Value| {
            let mut all = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}});
            json_patch::merge(&mut all, &spec);
            let mut volume = json!({"metadata": {"name": "v"}, "spec": all});
            STRATEGY.default(&mut volume);
            volume
        };
        let host = json!({"hostPath": {"path": "/x"}});
        for (spec, expected) in [
            (host.clone(), vec![]),
            (json!({}), vec!["spec"]),
            (json!({"hostPath": {"path": "/x"}, "nfs": {"server": "s", "path": "/"}}), vec!["spec.nfs"]),
            (json!({"nfs": {"server": "", "path": "x"}}), vec!["spec.nfs.server", "spec.nfs.path"]),
            (json!({"local": {"path": "/x"}}), vec!["spec.nodeAffinity"]),
            (
                json!({"hostPath": {"path": "/"}, "persistentVolumeReclaimPolicy": "Recycle"}),
                vec!["spec.persistentVolumeReclaimPolicy"],
            ),
            (
                json!({"hostPath": {"path": "/x"}, "capacity": {"storage": "0", "x": "1"}}),
                vec!["spec.capacity", "spec.capacity[storage]"],
            ),
        ] {
            let fields: Vec<String> = STRATEGY.validate(&volume(spec.clone())).into_iter().map(|c| c.field).collect();
            assert_eq!(fields, expected, "{spec}");
        }
        let (old, new) = (volume(host), volume(json!({"hostPath": {"path": "/y"}, "storageClassName": "s"})));
        let causes = STRATEGY.validate_update(&new, &old);
        assert_eq!(causes.len(), 1);
        assert!(causes[0].message.ends_with("\n- spec.hostPath.path: \"/x\"\n+ spec.hostPath.path: \"/y\""));
    }
}
