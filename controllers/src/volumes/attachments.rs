//! Attach/detach controller: keeps a VolumeAttachment for each node whose pods use a CSI volume. The driver's attacher acts on it.
//! <https://kubernetes.io/docs/reference/kubernetes-api/config-and-storage-resources/volume-attachment-v1/>

use super::annotation;
use super::local_data::{keys_of_claim, keys_of_pod};
use super::protection::claims_of;
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::informer::{Caches, Change};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Found, Lookup, Plan, Severity, Target};
use crate::pods;
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Node, PersistentVolume, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::kinds::{csi_driver, node, persistent_volume, persistent_volume_claim, pod, volume_attachment};
use kubus_proto::storage::{attachment_name, unique_volume_name};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const COMPONENT: &str = "attachdetach-controller";
/// Annotations of an attachment that repeat its spec, since only its metadata is cached.
const VOLUME: &str = "kubus.io/volume";
const NODE: &str = "kubus.io/node";
/// The taint with which an administrator says that a node is off.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How long a node that is not ready may take to unmount a volume before it is detached anyway.
const FORCE_DETACH_AFTER: Duration = Duration::from_secs(6 * 60);

/// Row of the controllers table. Its keys are PersistentVolumes.
pub static CONTROLLER: Controller = Controller {
    name: "attachdetach",
    watches: &[
        Watch { row: Some(&persistent_volume::ROW), keys: own_key },
        Watch { row: Some(&pod::ROW), keys: keys_of_pod },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
        Watch {
            row: Some(&volume_attachment::ROW),
            keys: |_, change| change.states().filter_map(|state| volume_of(state.metadata())).collect(),
        },
    ],
    plan: reconcile,
    workers: 2,
    first_keys: no_first_keys,
};

fn volume_of(attachment: &ObjectMeta) -> Option<Key> {
    annotation(attachment, VOLUME).map(|name| Key::new("", name))
}

fn attachments(caches: &Caches, key: &str, value: &str) -> Vec<ObjectMeta> {
    let all = caches.others.get(volume_attachment::ROW.plural).map(|store| store.all()).unwrap_or_default();
    all.iter().filter(|one| annotation(&one.metadata, key) == Some(value)).map(|one| one.metadata.clone()).collect()
}

fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let name = change.newest().map(|node| object::name(node.metadata())).unwrap_or_default();
    attachments(caches, NODE, name).iter().filter_map(volume_of).collect()
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let volume = o.caches.persistent_volumes.get(key);
    let csi = volume.as_ref().and_then(|volume| volume.spec.as_ref()?.csi.as_ref());
    if !o.in_flight.is_empty() || (volume.is_some() && csi.is_none()) {
        return plan;
    }
    let users = volume.as_ref().map(|volume| users(o.caches, volume)).unwrap_or_default();
    let attached = attachments(o.caches, VOLUME, &key.name);
    for attachment in attached.iter().filter(|attachment| !object::is_deleting(attachment)) {
        let name = annotation(attachment, NODE).unwrap_or_default();
        if users.iter().any(|pod| pods::node_name(pod) == Some(name)) {
            continue;
        }
        let node = o.caches.nodes.get(&Key::new("", name));
        match node.zip(csi).map_or(Some(Duration::ZERO), |(node, csi)| detach_delay(&node, csi, o.now.wall)) {
            Some(Duration::ZERO) => {
                let target = Target::any_version(&volume_attachment::ROW, attachment);
                plan.act(Action::Delete { target, grace_seconds: None, propagation: None });
            }
            Some(delay) => plan.again_after(delay),
            None => {}
        }
    }
    let mut nodes: BTreeSet<&str> = attached.iter().filter_map(|attachment| annotation(attachment, NODE)).collect();
    let Some((volume, csi)) = volume.as_ref().zip(csi) else { return plan };
    let modes = volume.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    let is_shared = modes.into_iter().any(|mode| mode.ends_with("Many"));
    for (pod, node) in users.iter().filter_map(|pod| Some((pod, pods::node_name(pod)?))) {
        if nodes.contains(node) {
            continue;
        }
        let driver = Lookup::Object { row: &csi_driver::ROW, namespace: String::new(), name: csi.driver.clone() };
        match o.live.get(&driver) {
            None => return Plan { lookups: vec![driver], ..Plan::nothing() },
            Some(Found::Object(driver)) if driver["spec"]["attachRequired"] == false => break,
            Some(_) if is_shared || nodes.is_empty() => {
                nodes.insert(node);
                plan.act(attach(&key.name, csi, node));
            }
            Some(_) => {
                let message = format!(
                    "Multi-Attach error for volume {:?} Volume is already exclusively attached to one node and can't be attached to another",
                    key.name
                );
                plan.events.push(EventDraft::new(
                    COMPONENT,
                    (&pod::ROW, &pod.metadata),
                    Severity::Warning,
                    "FailedAttachVolume",
                    message,
                ));
            }
        }
    }
    plan
}

/// The unfinished pods that use the volume's claim.
fn users(caches: &Caches, volume: &PersistentVolume) -> Vec<Arc<Pod>> {
    let Some(claim) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) else { return Vec::new() };
    let key = Key::new(claim.namespace.clone().unwrap_or_default(), claim.name.clone().unwrap_or_default());
    // A later claim with the same name has another volume.
    if caches.persistent_volume_claims.get(&key).is_some_and(|claim| !super::is_kept_for(volume, &claim)) {
        return Vec::new();
    }
    let mut pods = caches.pods.with_claims(&key.namespace);
    pods.retain(|pod| !pods::is_finished(pod) && claims_of(pod).any(|name| name == key.name));
    pods
}

/// How long until an unused volume may be detached from `node`; `None` while a ready node has it mounted.
fn detach_delay(node: &Node, csi: &CSIPersistentVolumeSource, now: jiff::Timestamp) -> Option<Duration> {
    let status = node.status.clone().unwrap_or_default();
    let is_mounted =
        status.volumes_in_use.unwrap_or_default().contains(&unique_volume_name(&csi.driver, &csi.volume_handle));
    let is_off =
        node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == OUT_OF_SERVICE);
    if !is_mounted || is_off {
        return Some(Duration::ZERO);
    }
    let unready = status.conditions?.into_iter().find(|c| c.type_ == "Ready" && c.status != "True")?;
    let elapsed = Duration::try_from(now.duration_since(unready.last_transition_time?.0)).unwrap_or_default();
    Some(FORCE_DETACH_AFTER.saturating_sub(elapsed))
}

fn attach(volume: &str, csi: &CSIPersistentVolumeSource, node: &str) -> Action {
    let name = attachment_name(&csi.driver, &csi.volume_handle, node);
    let object = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment",
        "metadata": {"name": name, "annotations": {VOLUME: volume, NODE: node}},
        "spec": {"attacher": csi.driver, "nodeName": node, "source": {"persistentVolumeName": volume}},
    });
    Action::Create { row: &volume_attachment::ROW, namespace: String::new(), name, object }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mounted_volume_is_detached_only_from_a_node_that_is_down() {
        let csi = CSIPersistentVolumeSource { driver: "d".into(), volume_handle: "h".into(), ..Default::default() };
        let now = "2026-01-01T00:04:00Z".parse().expect("a time");
        for (in_use, ready, taint, seconds) in [
            ("other", "True", "a", Some(0)),
            ("h", "True", "a", None),
            ("h", "Unknown", "a", Some(120)),
            ("h", "Unknown", OUT_OF_SERVICE, Some(0)),
        ] {
            let node = json!({"spec": {"taints": [{"key": taint, "effect": "NoExecute"}]}, "status": {
                "volumesInUse": [unique_volume_name("d", in_use)],
                "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
            let node = kubus_client::stored::from_value(&node).expect("a node");
            assert_eq!(detach_delay(&node, &csi, now), seconds.map(Duration::from_secs), "{in_use} {ready} {taint}");
        }
    }
}
